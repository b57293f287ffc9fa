//! `kontiki cluster zones`: leader placement and cross-zone commits.

use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Subcommand};
use cli_base::say;

use crate::client::{ClientArgs, committed};
use crate::cluster::newest_status;

#[derive(Args, Clone, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub(super) struct ZonesArgs {
    #[command(subcommand)]
    change: Option<ZonesChange>,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Clone, Debug, Subcommand)]
enum ZonesChange {
    /// Place leaders in these zones, in order of preference. An empty list allows any zone.
    Prefer {
        /// Zone names, as given to the nodes with `--zone`.
        #[arg(value_delimiter = ',', value_name = "NAME,..")]
        zones: Vec<String>,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Acknowledge a write only when it is durable in this many zones.
    ///
    /// Writes wait while fewer zones have reachable voters. With 1, any majority is enough.
    Commit {
        /// The number of zones.
        zones: u32,
        #[command(flatten)]
        client: ClientArgs,
    },
}

pub(super) async fn run(args: ZonesArgs) -> Result<ExitCode> {
    let client = match args.change {
        Some(ZonesChange::Prefer { zones, client }) => {
            committed(client.connect()?.change_zones(Some(zones), None).await)?;
            client
        }
        Some(ZonesChange::Commit { zones, client }) => {
            committed(client.connect()?.change_zones(None, Some(zones)).await)?;
            client
        }
        None => args.client,
    };
    let status = newest_status(&client).await?;
    if status.preferred_zones.is_empty() {
        say!("prefer (none)");
    } else {
        say!("prefer {}", status.preferred_zones.join(","));
    }
    say!("commit {}", status.commit_zones.max(1));
    Ok(ExitCode::SUCCESS)
}
