//! `kontiki member`: membership changes and leadership transfer.

mod replace;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Subcommand};
use cli_base::say;

use crate::client::{ClientArgs, committed};

#[derive(Args, Clone, Debug)]
pub(crate) struct MemberArgs {
    #[command(subcommand)]
    change: Change,
}

#[derive(Clone, Debug, Subcommand)]
enum Change {
    /// Add a node as a learner (a non-voting replica). Start it with `serve --node-id ID --join`.
    Add {
        /// An id that no member has.
        id: u64,
        /// `host:port` of the node's gRPC listener.
        address: String,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Promote a learner that has caught up to a voter.
    Promote {
        /// The learner.
        id: u64,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Remove a node. It may come back with an empty data directory.
    Remove {
        /// The node.
        id: u64,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Replace a node that has lost its data, and restore its replicas.
    ///
    /// Takes the node out of every group, adds it again as a learner, and waits until it has caught
    /// up and votes again. Start the node with an empty data directory and its usual arguments,
    /// before or while this runs. If this command is interrupted, run it again.
    Replace(replace::ReplaceArgs),
    /// Transfer leadership to another node.
    Transfer {
        /// The new leader [default: the most up-to-date voter]
        id: Option<u64>,
        #[command(flatten)]
        client: ClientArgs,
    },
}

pub(crate) async fn run(args: MemberArgs) -> Result<ExitCode> {
    match args.change {
        Change::Add { id, address, client } => {
            committed(client.connect()?.add_member(id, &address).await)?;
            say!("node {id} at {address} is a learner now; promote it once it has caught up");
        }
        Change::Promote { id, client } => {
            let client = client.connect()?;
            committed(client.promote(id).await)?;
            let role = match replace::is_standby(&client, id).await {
                true => "a standby now: it votes when a voter has to be replaced",
                false => "a voter now",
            };
            say!("node {id} is {role}");
        }
        Change::Remove { id, client } => {
            committed(client.connect()?.remove_member(id).await)?;
            say!("node {id} is no longer a member; it may rejoin with an empty data directory");
        }
        Change::Replace(args) => replace::run(args).await?,
        Change::Transfer { id, client } => {
            let leader = committed(client.connect()?.transfer_leadership(id).await)?;
            say!("node {leader} leads now");
        }
    }
    Ok(ExitCode::SUCCESS)
}
