//! Zones: the failure domains of members, and the rules that depend on them.
//!
//! A zone is anything that can fail as a whole: a data centre, a region, a rack. Each member's
//! zone, the preferred zones for leaders, and the number of zones that a commit must span are part
//! of [`Membership`], because all leaders must agree on them.
//!
//! Requiring several zones only makes commits *stricter*. Elections are unchanged and remain safe:
//! a committed entry is still on a majority, so every elected leader has it. The cost is that
//! nothing commits while too few zones have responsive voters.

use core::fmt;
use core::str::FromStr;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use stdx::NodeId;

use crate::limits::{MEMBERS_MAX, ZONE_BYTES_MAX};
use crate::membership::{ChangeError, Membership};

/// The name of a zone: letters, digits, `-`, `_` and `.`.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Zone(Arc<str>);

impl Zone {
    /// The name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.0
    }
}

impl FromStr for Zone {
    type Err = ZoneError;

    fn from_str(name: &str) -> Result<Self, ZoneError> {
        let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        if name.is_empty() || name.len() > ZONE_BYTES_MAX || !name.bytes().all(allowed) {
            return Err(ZoneError);
        }
        Ok(Self(name.into()))
    }
}

impl fmt::Display for Zone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

/// An invalid zone name.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("a zone's name has 1 to {ZONE_BYTES_MAX} letters, digits, '-', '_' or '.'")]
pub struct ZoneError;

/// The zones of a group.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Zones {
    /// The zone of each member that has one.
    pub homes: BTreeMap<NodeId, Zone>,
    /// The preferred zones for leaders, best first; all others rank equally, below them.
    pub preferred: Vec<Zone>,
    /// The number of zones whose voters must have an entry before it is committed. At 0 or 1, any
    /// majority suffices. Voters without a zone don't count.
    pub commit: u8,
}

impl Zones {
    /// Whether no zone settings exist.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.homes.is_empty() && self.preferred.is_empty() && self.commit <= 1
    }

    /// The zone of a member.
    #[must_use]
    pub fn home(&self, id: NodeId) -> Option<&Zone> {
        self.homes.get(&id)
    }

    /// The number of zones that these members span.
    pub fn span(&self, ids: impl IntoIterator<Item = NodeId>) -> usize {
        let zones: BTreeSet<&Zone> = ids.into_iter().filter_map(|id| self.home(id)).collect();
        zones.len()
    }

    /// A member's rank as a leader; lower is better.
    #[must_use]
    pub fn rank(&self, id: NodeId) -> usize {
        let home = self.home(id);
        let position = |home| self.preferred.iter().position(|zone| zone == home);
        home.and_then(position).unwrap_or(self.preferred.len())
    }

    /// Drops the zones of nodes that are not members.
    pub(crate) fn retain(&mut self, members: &BTreeSet<NodeId>) {
        self.homes.retain(|id, _| members.contains(id));
    }

    fn changed(&self, change: &ZoneChange, members: &Membership) -> Result<Self, ChangeError> {
        let mut next = self.clone();
        match change {
            ZoneChange::Home { id, .. } if !members.contains(*id) => {
                return Err(ChangeError::NotMember { id: *id });
            }
            ZoneChange::Home { id, zone } => {
                next.homes.insert(*id, zone.clone());
            }
            ZoneChange::Prefer(zones) => {
                let distinct: BTreeSet<&Zone> = zones.iter().collect();
                if distinct.len() != zones.len() || zones.len() > MEMBERS_MAX {
                    return Err(ChangeError::Preference);
                }
                next.preferred.clone_from(zones);
            }
            // Zero is the canonical value for a plain majority.
            ZoneChange::Commit(count) => next.commit = if *count > 1 { *count } else { 0 },
        }
        Ok(next)
    }
}

/// A change of zone settings, which leaves the members and their votes unchanged.
///
/// Like an ordinary write, it does not change who votes. So it may be proposed at any time, even by
/// a leader that cannot commit. This is how an operator recovers a group that has lost a zone that
/// commits must span.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum ZoneChange {
    /// A member is in this zone.
    Home {
        /// The member.
        id: NodeId,
        /// Its zone.
        zone: Zone,
    },
    /// Leaders should be in these zones, the best first.
    Prefer(Vec<Zone>),
    /// Commits must span this many zones.
    Commit(u8),
}

impl Membership {
    /// The same members, at the same step of any change in progress, with changed zones.
    ///
    /// # Errors
    ///
    /// If the change is invalid for this membership.
    pub fn with_zone_change(&self, change: &ZoneChange) -> Result<Self, ChangeError> {
        let zones = self.zones.changed(change, self)?;
        if zones == self.zones {
            return Err(ChangeError::Unchanged);
        }
        let next = Self { zones, ..self.clone() };
        next.check_span()?;
        Ok(next)
    }

    /// Checks that the voters span enough zones to commit.
    pub(crate) fn check_span(&self) -> Result<(), ChangeError> {
        let (found, commit) = (self.zones.span(self.voters.iter().copied()), self.zones.commit);
        if commit > 1 && found < usize::from(commit) {
            return Err(ChangeError::TooFewZones { found, commit });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::MembershipChange;

    fn zone(name: &str) -> Zone {
        name.parse().unwrap()
    }

    fn n(id: u64) -> NodeId {
        NodeId::new(id)
    }

    /// Members 1 and 2 in zone a, 3 in b.
    fn members() -> Membership {
        let mut members = Membership::of_voters([1, 2, 3].map(n));
        for (id, name) in [(1, "a"), (2, "a"), (3, "b")] {
            let zone = zone(name);
            members = members.with_zone_change(&ZoneChange::Home { id: n(id), zone }).unwrap();
        }
        members
    }

    #[test]
    fn names_are_plain() {
        for name in ["a", "eu-west-1", "Rack_7.2"] {
            assert_eq!(zone(name).to_string(), name);
        }
        assert_eq!(zone(&"x".repeat(ZONE_BYTES_MAX)).name().len(), 32);
        let long = "x".repeat(ZONE_BYTES_MAX + 1);
        for name in ["", "a b", "\u{fc}", long.as_str()] {
            assert_eq!(name.parse::<Zone>(), Err(ZoneError), "{name}");
        }
    }

    #[test]
    fn a_commit_can_span_no_more_zones_than_voters_are_in() {
        let members = members();
        let two = members.with_zone_change(&ZoneChange::Commit(2)).unwrap();
        let error = ChangeError::TooFewZones { found: 2, commit: 3 };
        assert_eq!(two.with_zone_change(&ZoneChange::Commit(3)), Err(error));
        let error = ChangeError::TooFewZones { found: 1, commit: 2 };
        assert_eq!(two.apply(&MembershipChange::Remove(n(3))), Err(error));
        let away = ZoneChange::Home { id: n(3), zone: zone("a") };
        assert_eq!(two.with_zone_change(&away), Err(error));
        let one = two.with_zone_change(&ZoneChange::Commit(1)).unwrap();
        assert_eq!(one, members, "1 is how 0 is said aloud");
        one.apply(&MembershipChange::Remove(n(3))).unwrap();
    }

    #[test]
    fn who_leaves_is_in_its_zone_until_the_change_is_through() {
        let joint = members().apply(&MembershipChange::Remove(n(3))).unwrap();
        assert_eq!(joint.zones.home(n(3)), Some(&zone("b")));
        assert_eq!(joint.leave_joint().zones.home(n(3)), None);
        let elsewhere = ZoneChange::Home { id: n(9), zone: zone("a") };
        let not_member = ChangeError::NotMember { id: n(9) };
        assert_eq!(joint.with_zone_change(&elsewhere), Err(not_member));
    }

    #[test]
    fn a_zone_change_keeps_both_halves_of_a_joint_configuration() {
        let joint = members().apply(&MembershipChange::Demote(n(2))).unwrap();
        let prefers = joint.with_zone_change(&ZoneChange::Prefer(vec![zone("b")])).unwrap();
        assert_eq!(prefers.outgoing, joint.outgoing);
        assert_eq!((prefers.zones.rank(n(3)), prefers.zones.rank(n(1))), (0, 1));
        let twice = ZoneChange::Prefer(vec![zone("b"), zone("b")]);
        assert_eq!(joint.with_zone_change(&twice), Err(ChangeError::Preference));
    }

    #[test]
    fn a_preference_names_as_many_zones_as_there_may_be_members() {
        let order = |count: usize| {
            let names = (0..count).map(|number| zone(&format!("z{number}")));
            ZoneChange::Prefer(names.collect())
        };
        assert!(members().with_zone_change(&order(MEMBERS_MAX)).is_ok());
        let many = members().with_zone_change(&order(MEMBERS_MAX + 1));
        assert_eq!(many, Err(ChangeError::Preference));
    }

    #[test]
    fn zones_are_empty_only_if_nothing_is_said_about_them() {
        let plain = Membership::of_voters([1, 2, 3].map(n)).zones;
        assert!(plain.is_empty());
        assert!(!members().zones.is_empty());
        for change in [
            Zones { preferred: vec![zone("a")], ..Zones::default() },
            Zones { commit: 2, ..Zones::default() },
        ] {
            assert!(!change.is_empty());
        }
        assert_eq!(members().zones.span([1, 2, 3, 9].map(n)), 2);
    }
}
