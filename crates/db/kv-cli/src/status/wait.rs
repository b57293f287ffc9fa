//! `kontiki status --wait`: waits until it is safe to stop a node.
//!
//! Under load a follower always lacks a few entries, so no lag is small enough to prove anything.
//! A follower has caught up once it has applied what its leader had applied in an earlier round.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::Result;
use cli_base::note;
use kv::client::StatusResponse;
use kv_proto::admin::v1::LedGroup;
use tokio::time::sleep;

use super::{Cluster, collect};
use crate::client::ClientArgs;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Each group, as its leader sees it.
#[derive(Clone, Debug, Default)]
pub(super) struct Progress(BTreeMap<u64, LedGroup>);

impl Progress {
    pub(super) fn of<'a>(statuses: impl Iterator<Item = &'a StatusResponse>) -> Self {
        let statuses: BTreeMap<_, _> = statuses.map(|it| (it.node_id, it)).collect();
        let mut groups: Vec<_> = statuses.values().flat_map(|it| it.led_groups.clone()).collect();
        // A deposed leader may not know it yet.
        groups.sort_by_key(|it| it.term);
        for LedGroup { group, applied, lags, .. } in &mut groups {
            // A leader knows only which entries a follower has stored.
            for lag in lags {
                let theirs =
                    statuses.get(&lag.node_id).and_then(|it| it.applied_by_group.get(group));
                lag.entries = lag.entries.max(theirs.map_or(0, |it| applied.saturating_sub(*it)));
            }
        }
        Self(groups.into_iter().map(|it| (it.group, it)).collect())
    }

    /// The entries that a node lacks in all groups.
    pub(super) fn lag_of(&self, node: u64) -> u64 {
        let lags = self.0.values().flat_map(|it| &it.lags);
        lags.filter(|it| it.node_id == node).map(|it| it.entries).sum()
    }

    /// Whether every follower has the entries that its leader had applied at an earlier time.
    fn has_reached(&self, earlier: &Self) -> bool {
        self.0.values().all(|group| {
            let lag = group.lags.iter().map(|it| it.entries).max().unwrap_or(0);
            let goal = earlier.0.get(&group.group).unwrap_or(group).applied;
            group.applied.saturating_sub(lag) >= goal
        })
    }
}

/// Returns the last status, and whether it is safe.
pub(super) async fn until_safe(args: &ClientArgs, timeout: Duration) -> Result<(Cluster, bool)> {
    let (began, mut goal) = (Instant::now(), None);
    loop {
        // The nodes may still be starting.
        let collected = collect(args, true).await;
        let is_safe = collected.as_ref().is_ok_and(|cluster| {
            let Progress(led) = &cluster.progress;
            let are_all_led = cluster.groups.iter().all(|it| led.contains_key(&it.id));
            let is_settled = cluster.is_flawless() && are_all_led;
            goal.take_if(|_| !is_settled);
            is_settled
                && cluster
                    .progress
                    .has_reached(goal.get_or_insert_with(|| cluster.progress.clone()))
        });
        if is_safe {
            let cluster = collected?;
            if cluster.nodes.len() < 3 {
                note!("warning: with fewer than three nodes, stopping one interrupts all requests");
            }
            return Ok((cluster, true));
        }
        if began.elapsed() >= timeout {
            let cluster = collected?;
            note!("it is not safe to stop a node yet");
            return Ok((cluster, false));
        }
        sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use kv_proto::admin::v1::FollowerLag;

    use super::*;

    /// The term, the applied index and node 3's lag in each report of a group.
    fn progress(reports: &[(u64, [u64; 3])]) -> Progress {
        let led_groups = reports.iter().map(|&(group, [term, applied, entries])| {
            let lags = vec![FollowerLag { node_id: 3, entries }];
            LedGroup { group, term, applied, lags, ..LedGroup::default() }
        });
        let status = StatusResponse { led_groups: led_groups.collect(), ..Default::default() };
        Progress::of([&status].into_iter())
    }

    #[test]
    fn entries_that_a_follower_has_stored_but_not_applied_are_its_lag() {
        let lags = vec![FollowerLag { node_id: 3, entries: 0 }];
        let led_groups = vec![LedGroup { group: 1, applied: 6_680, lags, ..LedGroup::default() }];
        let leader = StatusResponse { node_id: 1, led_groups, ..Default::default() };
        let applied_by_group = [(1, 1_030)].into();
        let slow = StatusResponse { node_id: 3, applied_by_group, ..Default::default() };
        let progress = Progress::of([&leader, &slow].into_iter());
        assert_eq!((progress.lag_of(3), progress.has_reached(&progress)), (5_650, false));
    }

    #[test]
    fn a_follower_has_caught_up_once_it_has_what_every_group_had_applied_earlier() {
        let first = progress(&[(1, [1, 10, 0]), (2, [5, 900, 700]), (2, [4, 100, 0])]);
        assert_eq!((first.lag_of(3), first.lag_of(2)), (700, 0));
        assert!(!first.has_reached(&first));
        assert!(!progress(&[(1, [1, 20, 2]), (2, [5, 950, 51])]).has_reached(&first));
        assert!(progress(&[(1, [1, 20, 2]), (2, [5, 950, 50])]).has_reached(&first));
    }
}
