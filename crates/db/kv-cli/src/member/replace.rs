//! `kontiki member replace`: re-adds a node that lost its data.
//!
//! Raft does not allow a voter to forget its log and votes, so the node leaves every group and is
//! added again as a learner. Every step is idempotent.

use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use clap::Args;
use cli_base::{note, say};
use kv::client::shard_change::Change;
use kv::client::{Client, Outcome, StatusResponse};
use kv_node::config::is_address;
use kv_proto::admin::v1::Member;
use kv_proto::admin::v1::{Condition, ConditionKind};
use kv_proto::shard::v1 as pb;
use tokio::time::sleep;
use tonic::Code;

use crate::client::{ClientArgs, committed};
use crate::error::Hint;
use crate::shard::progress::Display;

const POLL_PERIOD: Duration = Duration::from_millis(200);

#[derive(Args, Clone, Debug)]
pub(super) struct ReplaceArgs {
    /// The node.
    id: u64,
    /// `host:port` of its gRPC listener [default: its current address]
    address: Option<String>,
    /// Keep it a learner
    #[arg(long)]
    learner: bool,
    #[command(flatten)]
    client: ClientArgs,
}

pub(super) async fn run(args: ReplaceArgs) -> Result<()> {
    let (id, client) = (args.id, args.client.connect()?);
    // Waits for a leader, and makes the client learn its address.
    let is_sharded = committed(client.shards(None).await)?.controller.is_some();
    let status = cluster_status(&client).await;
    let status = status.ok_or_else(|| anyhow!("no node knows a leader: see `kontiki status`"))?;
    if let Some(lost) = status.degraded_groups.iter().find(|it| !it.available) {
        bail!(Hint::new(
            format!("group {} has no majority, so its members cannot change", lost.group),
            "start its other nodes; if they are lost too, name them all: `kontiki recover --lost IDS`"
        ));
    }
    let member = status.members.iter().find(|member| member.node_id == id);
    let address = args.address.or_else(|| Some(member?.address.clone()));
    // Checked before the node is removed, because adding it would fail only afterwards.
    let Some(address) = address.filter(|address| is_address(address)) else {
        bail!(Hint::new(
            format!("node {id} has no valid address"),
            format!("name one: `kontiki member replace {id} HOST:PORT`")
        ));
    };
    check_free(&args.client, &status, id, &address).await?;
    if let Some(member) = member {
        if member.address != address && is_address(&member.address) {
            check_stopped(&args.client, member).await?;
        }
        check_majority_without(&client, &status, id).await?;
        if is_sharded {
            let evacuate = Change::Evacuate(pb::Evacuate { node: id });
            committed(client.change_shards(evacuate, false).await)?;
            let has_left = |it: &pb::Group| it.id == 1 || !it.before.contains(&id);
            wait_for_groups(&client, has_left).await?;
        }
        committed(client.remove_member(id).await)?;
    }
    add_again(&client, id, &address).await?;
    if is_sharded {
        let refill = Change::Refill(pb::Refill { node: id });
        committed(client.change_shards(refill, false).await)?;
    }
    if args.learner {
        say!("node {id} at {address} is a learner now; start it with an empty data directory");
        return Ok(());
    }
    note!(
        "waiting for node {id} at {address} to catch up; if it is not running, start it with an \
         empty data directory"
    );
    promote(&client, id).await?;
    let is_restored = |it: &pb::Group| {
        let is_short = it.nodes.len() < it.replicas_wanted as usize;
        it.before.is_empty() && (!is_short || it.nodes.contains(&id))
    };
    wait_for_groups(&client, is_restored).await?;
    wait_until_applied(&args.client.connect_to(&address)?).await;
    let role = if is_standby(&client, id).await { "is a standby" } else { "votes again" };
    say!("node {id} is replaced: it has caught up and {role}");
    Ok(())
}

/// A node that runs with `--join` may have added itself since its removal.
async fn add_again(client: &Client, id: u64, address: &str) -> Result<()> {
    let outcome = client.add_member(id, address).await;
    if matches!(outcome, Outcome::Rejected(_))
        && let Some(status) = cluster_status(client).await
        && status.members.iter().any(|it| it.node_id == id && it.address == address)
    {
        return Ok(());
    }
    committed(outcome)
}

/// Whether a node that was just promoted has no vote, as most nodes of a large cluster.
pub(super) async fn is_standby(client: &Client, id: u64) -> bool {
    let status = cluster_status(client).await.filter(|it| it.leader == it.node_id);
    status.is_some_and(|it| it.members.iter().any(|it| it.node_id == id && !it.voter))
}

/// An old process would connect first, and become the member again in place of the new one.
async fn check_stopped(args: &ClientArgs, old: &Member) -> Result<()> {
    if is_running(args, old).await? {
        bail!(Hint::new(
            format!("node {} is still running at {}", old.node_id, old.address),
            "stop it first, and keep it from starting again"
        ));
    }
    Ok(())
}

/// Refuses the address of another member that runs. That of a stopped one may be taken over.
async fn check_free(
    args: &ClientArgs,
    status: &StatusResponse,
    id: u64,
    address: &str,
) -> Result<()> {
    for other in &status.members {
        if other.node_id != id && other.address == address && is_running(args, other).await? {
            bail!(Hint::new(
                format!("node {} is running at {address}", other.node_id),
                format!("give node {id} an address of its own")
            ));
        }
    }
    Ok(())
}

async fn is_running(args: &ClientArgs, member: &Member) -> Result<bool> {
    let client = args.connect_to(&member.address)?;
    let mut answers = client.status_of_all().await.into_iter();
    Ok(answers.any(|(_, it)| it.is_ok_and(|it| it.node_id == member.node_id)))
}

/// The leader would refuse the removal too, but only after the node's replicas were told to move.
async fn check_majority_without(client: &Client, status: &StatusResponse, id: u64) -> Result<()> {
    let answers = client.status_of_all().await.into_iter();
    let live: Vec<u64> = answers.filter_map(|(_, it)| Some(it.ok()?.node_id)).collect();
    let others = status.members.iter().filter(|it| it.voter && it.node_id != id);
    let count = others.clone().count();
    // This host may be unable to reach a node that the leader hears, so the leader's count decides.
    let home = status.degraded_groups.iter().find(|it| it.group == 1);
    let is_voting = |it: &Member| it.node_id == id && it.voter && !it.lost_data;
    let own = u64::from(live.contains(&id) && status.members.iter().any(is_voting));
    let is_short = home.is_some_and(|it| 2 * it.replicas_live.saturating_sub(own) <= count as u64);
    let is_down = |it: &&Member| is_short && !live.contains(&it.node_id);
    let absent: Vec<_> = others.filter(|it| it.lost_data || is_down(it)).collect();
    if let Some(member) = absent.first().filter(|_| 2 * absent.len() >= count) {
        let other = member.node_id;
        let state = match member.lost_data {
            true => "has lost its data:",
            false => "is down: start it, or",
        };
        bail!(Hint::new(
            format!("without node {id} there would be no live majority"),
            format!("node {other} {state} run `kontiki member replace {other}`")
        ));
    }
    Ok(())
}

/// The status of the leader, or else of a node that follows one. The lost node has no state.
async fn cluster_status(client: &Client) -> Option<StatusResponse> {
    let answers = client.status_of_all().await.into_iter();
    let statuses = answers.filter_map(|(_, status)| status.ok());
    let led = statuses.filter(|status| status.leader != 0);
    led.max_by_key(|status| (status.term, status.leader == status.node_id, status.applied))
}

/// Promotes a learner once it has caught up. A node started with `--join` requests that itself.
async fn promote(client: &Client, id: u64) -> Result<()> {
    loop {
        match client.promote(id).await {
            Outcome::Rejected(failed) if failed.code == Code::FailedPrecondition => {}
            Outcome::Unknown(_) => {}
            outcome => return committed(outcome),
        }
        // A follower that is asked may still know the node as the voter that it was.
        let status = cluster_status(client).await;
        let status = status.filter(|status| status.leader == status.node_id);
        if let Some(status) = status {
            match status.members.iter().find(|member| member.node_id == id) {
                Some(member) if member.voter => return Ok(()),
                Some(_) => {}
                None => bail!("node {id} was removed from the cluster in the meantime"),
            }
        }
        sleep(POLL_PERIOD).await;
    }
}

/// A learner is promoted once it has stored the log, which it may still be applying. Only the node
/// itself knows that, so this does not wait for a node that this host cannot reach.
async fn wait_until_applied(node: &Client) {
    while node.status_of_all().await.into_iter().any(|(_, it)| it.is_ok_and(|it| is_behind(&it))) {
        sleep(POLL_PERIOD).await;
    }
}

/// A node that knows no leader cannot tell whether it has caught up.
fn is_behind(status: &StatusResponse) -> bool {
    let mut kinds = status.conditions.iter().map(Condition::kind);
    status.leader == 0 || kinds.any(|kind| kind == ConditionKind::CatchingUp)
}

async fn wait_for_groups(client: &Client, is_done: impl Fn(&pb::Group) -> bool) -> Result<()> {
    let mut display = Display::new();
    loop {
        let configuration = committed(client.shards(None).await)?;
        if configuration.groups.iter().all(&is_done) {
            display.end();
            return Ok(());
        }
        display.show(&configuration);
        sleep(POLL_PERIOD).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_condition_does_not_hide_that_a_node_is_catching_up() {
        let status = |kinds: &[ConditionKind]| {
            let condition = |kind: &_| Condition { kind: i32::from(*kind), text: String::new() };
            let conditions = kinds.iter().map(condition).collect();
            StatusResponse { leader: 1, conditions, ..StatusResponse::default() }
        };
        assert!(is_behind(&status(&[ConditionKind::LinkDown, ConditionKind::CatchingUp])));
        assert!(!is_behind(&status(&[ConditionKind::LinkDown])));
        assert!(is_behind(&StatusResponse { leader: 0, ..status(&[]) }));
    }
}
