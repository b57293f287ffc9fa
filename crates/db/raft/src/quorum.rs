//! Quorum calculation: the highest value that a majority has reached.
//!
//! The same calculation, a median of the sorted values, serves the commit index, heartbeat rounds,
//! leases and check-quorum. Groups are small, so the values stay on the stack. A joint
//! configuration takes the lower result of its two halves.
//!
//! Optimized versions of this have committed without a quorum (trap 8 in `TRAPS.md`), so debug
//! builds check every result against a naive count.

use stdx::NodeId;

use crate::limits::MEMBERS_MAX;
use crate::membership::Membership;
use crate::zones::Zone;

/// The highest value reached by a majority of `values`. For no values it is the maximum, so that
/// the absent half of a joint configuration imposes no constraint.
pub fn majority_value(values: impl Iterator<Item = u64>) -> u64 {
    let mut sorted = [0_u64; MEMBERS_MAX];
    let mut count = 0;
    for value in values {
        let mut slot = count;
        while slot > 0 && sorted[slot - 1] < value {
            sorted[slot] = sorted[slot - 1];
            slot -= 1;
        }
        sorted[slot] = value;
        count += 1;
    }
    if count == 0 {
        return u64::MAX;
    }
    // In descending order, a majority has reached the middle value.
    let value = sorted[count / 2];
    debug_assert_eq!(value, majority_value_naive(&sorted[..count]), "a majority is a majority");
    value
}

/// The highest value that a member in each of `count` zones has reached; zero if there are fewer
/// zones. Members without a zone do not count.
pub(crate) fn zones_value<'a>(
    values: impl Iterator<Item = (Option<&'a Zone>, u64)>,
    count: u8,
) -> u64 {
    // The highest value in each zone, in descending order.
    let mut best: [Option<(&Zone, u64)>; MEMBERS_MAX] = [None; MEMBERS_MAX];
    for (zone, value) in values {
        let Some(zone) = zone else { continue };
        let same = |slot: &Option<(&Zone, u64)>| slot.is_none_or(|(other, _)| other == zone);
        let Some(at) = best.iter().position(same) else {
            continue;
        };
        best[at] = Some((zone, best[at].map_or(value, |(_, known)| known.max(value))));
    }
    best.sort_unstable_by_key(|slot| core::cmp::Reverse(slot.map(|(_, value)| value)));
    let last = usize::from(count).saturating_sub(1);
    best.get(last).copied().flatten().map_or(0, |(_, value)| value)
}

/// A naive implementation of `majority_value`, as a reference.
#[must_use]
pub fn majority_value_naive(values: &[u64]) -> u64 {
    values
        .iter()
        .copied()
        .filter(|&value| values.iter().filter(|&&other| other >= value).count() * 2 > values.len())
        .max()
        .unwrap_or(u64::MAX)
}

/// The state of an election.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Tally {
    /// A quorum granted its vote.
    Won,
    /// A quorum is no longer possible.
    Lost,
    /// The election is undecided.
    Open,
}

/// Counts votes: one entry for each node that answered. `one_side` is for a planted bug.
#[must_use]
pub fn tally(membership: &Membership, votes: &[(NodeId, bool)], one_side: bool) -> Tally {
    let half = |voters: &std::collections::BTreeSet<NodeId>| {
        if voters.is_empty() {
            return Tally::Won;
        }
        let count = |answer: bool| {
            votes.iter().filter(|(id, vote)| *vote == answer && voters.contains(id)).count()
        };
        let (yes, no) = (count(true), count(false));
        if yes * 2 > voters.len() {
            Tally::Won
        } else if (voters.len() - no) * 2 <= voters.len() {
            Tally::Lost
        } else {
            Tally::Open
        }
    };
    let incoming = half(&membership.voters);
    let outgoing = if one_side { Tally::Won } else { half(&membership.outgoing) };
    match (incoming, outgoing) {
        (Tally::Won, Tally::Won) => Tally::Won,
        (Tally::Lost, _) | (_, Tally::Lost) => Tally::Lost,
        _ => Tally::Open,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zones_count_once_each_by_their_best_member() {
        let [a, b, c] = ["a", "b", "c"].map(|name| name.parse::<Zone>().unwrap());
        let values = [
            (Some(&a), 9),
            (Some(&a), 8),
            (Some(&b), 3),
            (None, 100),
            (Some(&c), 5),
            (Some(&b), 4),
        ];
        for (count, value) in [(0, 9), (1, 9), (2, 5), (3, 4), (4, 0)] {
            assert_eq!(zones_value(values.into_iter(), count), value, "{count}");
        }
    }
}
