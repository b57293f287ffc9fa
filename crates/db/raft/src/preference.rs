//! Moves leadership to a preferred zone.
//!
//! Elections favour speed, so a node in any zone may win. The leader then periodically checks for a
//! voter in a more preferred zone that has been continuously reachable and caught up for some time,
//! and transfers leadership to it. A flapping zone never qualifies.

use core::time::Duration;
use std::collections::BTreeMap;

use stdx::{Instant, NodeId};

use crate::membership::Membership;
use crate::progress::{PeerProgress, ProgressState};

/// The maximum lag of a successor, in entries. It catches up before it takes over.
const LAG_MAX: u64 = 1_000;

/// A leader's observations of voters in more preferred zones. Must be reset when it stops leading.
#[derive(Clone, Debug, Default)]
pub struct Preference {
    /// The time since which each voter has been continuously eligible.
    fit: BTreeMap<NodeId, Instant>,
}

impl Preference {
    /// Checks the followers of the leader `own`, and returns the one that should take over now, if
    /// any.
    ///
    /// A voter counts as alive if it was heard within `silence_max`, and must have been fit without
    /// a break for `stable_min`. A returned voter must qualify again, so one that does not take over
    /// is not asked again at once.
    pub fn look(
        &mut self,
        now: Instant,
        own: NodeId,
        members: &Membership,
        followers: &[PeerProgress],
        silence_max: Duration,
        stable_min: Duration,
    ) -> Option<NodeId> {
        let zones = &members.zones;
        // Not during a membership change: the voters may be about to change.
        if zones.preferred.is_empty() || members.is_joint() {
            self.fit.clear();
            return None;
        }
        let fit = |it: &&PeerProgress| {
            members.voters.contains(&it.id)
                && zones.rank(it.id) < zones.rank(own)
                && it.state == ProgressState::Replicate
                && it.lag <= LAG_MAX
                && !it.unfit
                && now.since(it.last_heard) <= silence_max
        };
        let seen = followers.iter().filter(fit);
        self.fit = seen.map(|it| (it.id, self.fit.get(&it.id).copied().unwrap_or(now))).collect();
        let proven = self.fit.iter().filter(|(_, since)| now.since(**since) >= stable_min);
        let best = proven.map(|(id, _)| *id).min_by_key(|id| (zones.rank(*id), *id));
        if let Some(best) = best {
            self.fit.remove(&best);
        }
        best
    }
}

#[cfg(test)]
mod tests {
    use stdx::LogIndex;

    use super::*;
    use crate::membership::MembershipChange;
    use crate::message::Session;
    use crate::zones::ZoneChange;

    const STABLE: Duration = Duration::from_secs(10);
    const SILENCE: Duration = Duration::from_secs(1);

    fn n(id: u64) -> NodeId {
        NodeId::new(id)
    }

    fn at(seconds: u64) -> Instant {
        Instant::EPOCH.after(Duration::from_secs(100 + seconds))
    }

    /// Voters 1 to 4 in zones a, b, c and c; a is preferred, then b.
    fn members() -> Membership {
        let mut members = Membership::of_voters((1..=4).map(n));
        for (id, name) in [(1, "a"), (2, "b"), (3, "c"), (4, "c")] {
            let zone = name.parse().unwrap();
            let home = ZoneChange::Home { id: n(id), zone };
            members = members.with_zone_change(&home).unwrap();
        }
        let order = ["a", "b"].map(|name| name.parse().unwrap());
        members.with_zone_change(&ZoneChange::Prefer(order.into())).unwrap()
    }

    fn follower(id: u64, last_contact: Instant) -> PeerProgress {
        PeerProgress {
            id: n(id),
            voter: true,
            session: Session(1),
            matched: LogIndex::new(5),
            next: LogIndex::new(6),
            state: ProgressState::Replicate,
            lag: 0,
            last_heard: last_contact,
            unfit: false,
        }
    }

    /// Runs a check every second from `from` to `to`, at a leader that hears from these followers.
    fn looks(
        preference: &mut Preference,
        own: u64,
        (from, to): (u64, u64),
        live: &[u64],
    ) -> Option<(u64, NodeId)> {
        (from..=to).find_map(|second| {
            let now = at(second);
            let followers: Vec<_> = live.iter().map(|id| follower(*id, now)).collect();
            let next = preference.look(now, n(own), &members(), &followers, SILENCE, STABLE);
            Some((second, next?))
        })
    }

    #[test]
    fn the_best_zone_that_was_there_for_long_enough_gets_the_leadership() {
        let mut preference = Preference::default();
        assert_eq!(looks(&mut preference, 3, (0, 20), &[1, 2, 4]), Some((10, n(1))));
        let mut preference = Preference::default();
        assert_eq!(looks(&mut preference, 3, (0, 20), &[2, 4]), Some((10, n(2))));
    }

    #[test]
    fn leadership_neither_leaves_the_best_zone_nor_moves_within_a_zone() {
        assert_eq!(looks(&mut Preference::default(), 1, (0, 30), &[2, 3, 4]), None);
        assert_eq!(looks(&mut Preference::default(), 3, (0, 30), &[4]), None);
    }

    #[test]
    fn a_zone_that_comes_and_goes_has_to_prove_itself_again() {
        let mut preference = Preference::default();
        assert_eq!(looks(&mut preference, 3, (0, 9), &[1, 4]), None);
        assert_eq!(looks(&mut preference, 3, (10, 10), &[4]), None);
        assert_eq!(looks(&mut preference, 3, (11, 40), &[1, 4]), Some((21, n(1))));
        // The transfer failed, and is not retried at once.
        assert_eq!(looks(&mut preference, 3, (22, 40), &[1, 4]), Some((32, n(1))));
    }

    /// Whether a voter in a more preferred zone takes over after ten seconds in this state.
    fn is_fit(change: impl Fn(&mut PeerProgress, Instant)) -> bool {
        let mut preference = Preference::default();
        let taken = (0..=10).find_map(|second| {
            let mut better = follower(1, at(second));
            change(&mut better, at(second));
            preference.look(at(second), n(3), &members(), &[better], SILENCE, STABLE)
        });
        taken == Some(n(1))
    }

    #[test]
    fn who_is_behind_or_silent_is_not_fit() {
        let silent = |nanos: u64| move |now: Instant| Instant::from_nanos(now.as_nanos() - nanos);
        let second = 1_000_000_000;
        assert!(is_fit(|_, _| {}));
        assert!(is_fit(|it, _| it.lag = LAG_MAX));
        assert!(!is_fit(|it, _| it.lag = LAG_MAX + 1));
        assert!(is_fit(|it, now| it.last_heard = silent(second)(now)));
        assert!(!is_fit(|it, now| it.last_heard = silent(second + 1)(now)));
        assert!(!is_fit(|it, _| it.state = ProgressState::Snapshot));
        assert!(!is_fit(|it, _| it.unfit = true));
    }

    #[test]
    fn leadership_does_not_move_during_a_membership_change() {
        let joint = members().apply(&MembershipChange::Remove(n(4))).unwrap();
        let mut preference = Preference::default();
        let mut look = |second, members: &Membership| {
            let better = follower(1, at(second));
            preference.look(at(second), n(3), members, &[better], SILENCE, STABLE)
        };
        assert_eq!(look(0, &members()), None);
        assert_eq!(look(10, &joint), None);
        assert_eq!(look(11, &members()), None, "the delay restarts");
        assert_eq!(look(21, &members()), Some(n(1)));
    }
}
