//! Makes the first node the leader when all are healthy: most clients connect to its port, and a
//! leader answers without forwarding.

use std::time::Duration;

use anyhow::{Context as _, Result};
use kv::client::{Client, Options, StatusResponse};
use tokio::time::timeout;

use crate::client::committed;

/// The name of this module in log lines and in `--log-level` filters.
const LOG_TARGET: &str = "kontiki::up::leader";

/// Short, because this is only a convenience.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum lag, in entries, at which leadership is transferred to the first node.
const LAG_MAX: u64 = 1_000;

/// A cluster and its leader.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct ClusterLeader {
    pub(crate) leader: u64,
    pub(crate) cluster: String,
}

/// Transfers leadership to the first node if possible. `None` if the leader is unknown.
pub(crate) async fn lead_from_first(options: Result<Options>) -> Option<ClusterLeader> {
    match timeout(TIMEOUT, transfer(options)).await {
        Ok(Ok(led)) => led,
        Ok(Err(error)) => {
            tracing::info!(target: LOG_TARGET, "cannot make the first node the leader: {error:#}");
            None
        }
        Err(_) => None,
    }
}

async fn transfer(options: Result<Options>) -> Result<Option<ClusterLeader>> {
    let options = options?;
    let count = options.addresses.len();
    let client = Client::new(&Options { timeout: TIMEOUT, ..options })?;
    let answers = client.status_of_all().await;
    let statuses: Vec<StatusResponse> =
        answers.into_iter().filter_map(|(_, answer)| answer.ok()).collect();
    let leader = statuses.iter().find(|status| status.leader == status.node_id);
    let Some(leader) = leader else {
        return Ok(None);
    };
    let led = |by| Some(ClusterLeader { leader: by, cluster: leader.cluster_id.clone() });
    if statuses.len() < count || !should_move(leader) {
        return Ok(led(leader.node_id));
    }
    let moved = committed(client.transfer_leadership(Some(1)).await);
    Ok(led(moved.context("leadership transfer failed")?))
}

/// Whether the first node can take over at once, and the cluster prefers no other leader.
fn should_move(leader: &StatusResponse) -> bool {
    let is_fit = |member: &kv_proto::admin::v1::Member| {
        member.node_id == 1 && member.voter && member.lag <= LAG_MAX
    };
    leader.node_id != 1
        && leader.preferred_zones.is_empty()
        && leader.trouble.is_empty()
        && leader.members.iter().any(is_fit)
}

#[cfg(test)]
mod tests {
    use kv_proto::admin::v1::Member;

    use super::*;

    #[test]
    fn only_a_first_node_that_is_well_takes_over() {
        let first = Member { node_id: 1, voter: true, ..Member::default() };
        let led_by = |node_id, member: &Member| StatusResponse {
            node_id,
            leader: node_id,
            members: vec![member.clone()],
            ..StatusResponse::default()
        };
        assert!(should_move(&led_by(2, &first)));
        assert!(!should_move(&led_by(1, &first)));
        for member in
            [Member { voter: false, ..first.clone() }, Member { lag: 100_000, ..first.clone() }]
        {
            assert!(!should_move(&led_by(2, &member)), "{member:?}");
        }
        let elsewhere =
            StatusResponse { preferred_zones: vec!["north".to_owned()], ..led_by(2, &first) };
        assert!(!should_move(&elsewhere));
    }
}
