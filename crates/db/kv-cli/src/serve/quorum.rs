//! `--stop-wait`: delays a stop that would take a group's majority away.
//!
//! A `StatefulSet`'s rolling update deletes the highest outdated pod even while a lower one is down,
//! and ignores the disruption budget. But it deletes no other pod until that one has ended.
//!
//! Two nodes that wait at the same time would wait for each other. That is no rolling update but a
//! shutdown, so a waiting node holds a lock, and one that finds it taken stops at once.

use std::collections::BTreeSet;
use std::time::Duration;

use kv_node::api::{HOME_GROUP, Handle, Monitor};
use stdx::{GroupId, NodeId};
use tokio::time::{sleep, timeout};

use super::LOG_TARGET;

const LOCK: &[u8] = b"kontiki:stop-wait";

/// The lock is not released. It expires before a rolling update reaches the next node.
const LOCK_TTL: Duration = Duration::from_secs(5);

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// A replica that lacks more entries would stall the writes of its group if they depended on it.
const LAG_ENTRIES_MAX: u64 = 1_000;

/// Returns when this node's stop makes no group unavailable, or after `limit`.
pub(super) async fn until_dispensable(handle: &Handle, limit: Duration) {
    if timeout(limit, wait(handle)).await.is_err() {
        tracing::warn!(target: LOG_TARGET, "--stop-wait has passed: stopping without a majority left");
    }
}

async fn wait(handle: &Handle) {
    let (owner, mut logged) = (format!("node {}", handle.monitor().node_id().get()), None);
    while let Some(group) = dependent_group(handle.monitor()) {
        let database = handle.database();
        match database.acquire_lock(LOCK, owner.as_bytes(), LOCK_TTL, Duration::ZERO).await {
            Ok(Some(_)) if logged.replace(group) != Some(group) => tracing::warn!(
                target: LOG_TARGET,
                "not stopping yet: group {} would lose its majority, because another node is down \
                 or behind. A second signal stops this node",
                group.get()
            ),
            Ok(Some(_)) => {}
            Ok(None) => {
                return tracing::info!(target: LOG_TARGET, "stopping together with another node");
            }
            Err(error) => tracing::debug!(target: LOG_TARGET, %error, "cannot announce the wait"),
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// An available group that has a majority only with this node, because other replicas are missing.
/// There is none without group 1, since the lock is kept there.
fn dependent_group(monitor: &Monitor) -> Option<GroupId> {
    let lost = monitor.health().degraded.into_iter().filter(|it| !it.is_available);
    let lost = BTreeSet::from_iter(lost.map(|it| it.group));
    if lost.contains(&HOME_GROUP) {
        return None;
    }
    let (own, live, reports) = (monitor.node_id(), monitor.live_nodes(), monitor.reports());
    let is_dependent = |(group, voters): &(GroupId, Vec<NodeId>)| {
        let led = reports.values().flat_map(|it| &it.led_groups).filter(|it| it.group == *group);
        let lags = led.max_by_key(|it| it.term).map_or(&[][..], |it| &it.lags);
        let is_behind = |node| lags.iter().any(|it| it.0 == node && it.1 > LAG_ENTRIES_MAX);
        let others = voters.iter().filter(|it| **it != own);
        let usable = others.clone().filter(|it| live.contains(it) && !is_behind(**it)).count();
        voters.contains(&own)
            && !lost.contains(group)
            && usable <= voters.len() / 2
            && usable < others.count()
    };
    voters(monitor).into_iter().find(is_dependent).map(|(group, _)| group)
}

/// The voters of each group that has data. Those of a group that moves are its earlier ones.
fn voters(monitor: &Monitor) -> Vec<(GroupId, Vec<NodeId>)> {
    let members = monitor.status().members.into_iter().filter(|it| it.voter);
    let mut groups = vec![(HOME_GROUP, members.map(|it| it.node_id).collect())];
    if let Some(known) = monitor.known_shards() {
        let others = known.configuration.groups.iter().filter(|(id, _)| **id != HOME_GROUP);
        groups.extend(others.map(|(id, group)| {
            (*id, if group.before.is_empty() { &group.nodes } else { &group.before }.clone())
        }));
    }
    groups
}
