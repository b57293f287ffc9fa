//! `kontiki verify`: compares the replicas of a running cluster.

use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::Args;
use cli_base::{note, say};
use kv_core::{SLOT_COUNT, SlotSet};
use kv_proto::admin::v1::{VerifiedReplica, VerifyResponse};

use crate::client::{ClientArgs, unanswered};
use crate::counted::counted;
use crate::error::{self, Hint};

/// Check that all replicas hold the same data.
///
/// Every replica of a group hashes its stored data at the same log index, while clients are served.
/// Exits with 1 if a replica differs, and otherwise with 2 if one could not be compared. --timeout
/// covers only the start.
#[derive(Args, Clone, Debug)]
pub(crate) struct VerifyArgs {
    /// Only these groups [default: all]
    #[arg(long, value_delimiter = ',', value_name = "GROUP,..")]
    group: Vec<u64>,
    #[command(flatten)]
    client: ClientArgs,
}

pub(crate) async fn run(args: VerifyArgs) -> Result<ExitCode> {
    let (mut has_diverged, mut missing) = (false, 0);
    let report = |response: VerifyResponse| {
        print(&response);
        has_diverged |= response.replicas.iter().any(differs);
        missing += response.replicas.iter().filter(|it| !it.error.is_empty()).count() as u64;
    };
    let client = args.client.connect()?;
    let ended = client.verify(args.group, report).await.map_err(|failed| unanswered(&failed));
    if has_diverged {
        ended.unwrap_or_else(|error| error::print(&error));
        note!(
            "replicas differ: if a majority agrees, stop the node that differs, move its data \
             directory aside, start it, and run `kontiki member replace ID`"
        );
        return Ok(ExitCode::from(1));
    }
    ended?;
    if missing > 0 {
        bail!(Hint::new(
            format!("{} could not be compared", counted(missing, "replica")),
            "try again once `kontiki status` shows a healthy cluster"
        ));
    }
    Ok(ExitCode::SUCCESS)
}

const fn differs(replica: &VerifiedReplica) -> bool {
    replica.state_differs || !replica.differing_slots.is_empty()
}

fn print(VerifyResponse { group, index, replicas }: &VerifyResponse) {
    let equal = Vec::from_iter(replicas.iter().filter(|it| it.error.is_empty() && !differs(it)));
    if let Some(first) = equal.first() {
        let nodes = Vec::from_iter(equal.iter().map(|it| it.node_id.to_string())).join(", ");
        let subject = match equal.len() {
            1 => format!("node {nodes} alone has"),
            _ => format!("nodes {nodes} agree on"),
        };
        say!("group {group}: {subject} {} at index {index}", counted(first.records, "record"));
    }
    for replica in replicas {
        let subject = format!("group {group}: node {}", replica.node_id);
        if !replica.error.is_empty() {
            say!("{subject} was not compared: {}", replica.error);
        }
        let slots = replica.differing_slots.iter().filter_map(|it| u16::try_from(*it).ok());
        let slots: SlotSet = slots.filter(|it| *it < SLOT_COUNT).collect();
        if !slots.is_empty() {
            say!("{subject} differs in {}: {slots}", counted(slots.len() as u64, "slot"));
        }
        if replica.state_differs {
            say!("{subject} differs in the state outside the slots, such as locks and users");
        }
    }
}
