//! Decides which cross-shard writes are forwarded, from the conflicts of shared transactions.
//!
//! It tracks groups, not keys: large transactions conflict although none of their keys is hot.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use stdx::GroupId;
use tokio::time::Instant;

/// A transaction of fewer clients does not count: they lose little by taking turns.
const CLIENTS_MIN: usize = 4;

/// Forwarding starts with this many conflicts in a group's last 16 transactions. Rare ones cost less
/// than a single coordinator does.
const CONFLICTS_MIN: u32 = 3;

/// After this time the node coordinates again, which shows whether the contention has ended.
const FORWARDING: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Conflicts(BTreeMap<GroupId, History>);

impl Conflicts {
    /// Takes a transaction that this node has coordinated.
    pub(super) fn record(
        &mut self,
        groups: &BTreeSet<GroupId>,
        clients: usize,
        has_conflict: bool,
        now: Instant,
    ) {
        let Some(&lowest) = groups.first().filter(|_| clients >= CLIENTS_MIN) else { return };
        for group in groups {
            let history = self.0.entry(*group).or_default();
            history.conflicts = (history.conflicts << 1) | u16::from(has_conflict);
            let is_contended = has_conflict && history.conflicts.count_ones() >= CONFLICTS_MIN;
            // The lowest group wins, so that writes on overlapping groups meet at one node.
            if is_contended && history.target(now).is_none_or(|it| lowest <= it) {
                history.forwarding = Some((lowest, now + FORWARDING));
            }
        }
    }

    /// The group whose leader coordinates a write, if all groups of the write are contended.
    pub(super) fn target(&self, groups: &[GroupId], now: Instant) -> Option<GroupId> {
        // `None` is less than any group.
        groups.iter().map(|group| self.0.get(group)?.target(now)).min().flatten()
    }
}

/// One group's recent transactions.
#[derive(Debug, Default)]
struct History {
    /// A bit for each.
    conflicts: u16,
    /// The group whose leader coordinates, and until when.
    forwarding: Option<(GroupId, Instant)>,
}

impl History {
    fn target(&self, now: Instant) -> Option<GroupId> {
        self.forwarding.filter(|(_, until)| now < *until).map(|(group, _)| group)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contended_groups_share_a_coordinator_for_a_limited_time() {
        let (mut conflicts, now) = (Conflicts::default(), Instant::now());
        let [one, two, three, four] = [1, 2, 3, 4].map(GroupId::new);
        for _ in 0..CONFLICTS_MIN {
            assert_eq!(conflicts.target(&[one, two], now), None);
            conflicts.record(&BTreeSet::from([one, two]), CLIENTS_MIN, true, now);
            conflicts.record(&BTreeSet::from([two, three]), CLIENTS_MIN, true, now);
        }
        assert_eq!(conflicts.target(&[two, three], now), Some(one));
        assert_eq!(conflicts.target(&[three, four], now), None);
        let later = now + FORWARDING;
        assert_eq!(conflicts.target(&[two, three], later), None);
        conflicts.record(&BTreeSet::from([two, three]), CLIENTS_MIN, true, later);
        assert_eq!(conflicts.target(&[two, three], later), Some(two));
    }

    #[test]
    fn rare_conflicts_and_those_of_few_clients_forward_nothing() {
        let (mut conflicts, now) = (Conflicts::default(), Instant::now());
        let groups = [1, 2].map(GroupId::new);
        for nth in 0..100 {
            conflicts.record(&BTreeSet::from(groups), CLIENTS_MIN, nth % 8 == 1, now);
            conflicts.record(&BTreeSet::from(groups), CLIENTS_MIN - 1, true, now);
            assert_eq!(conflicts.target(&groups, now), None);
        }
    }
}
