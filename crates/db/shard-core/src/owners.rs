//! The group of every slot, stored as runs.
//!
//! A flat array would take 128 KiB, and cost the router a cache miss for every key.

use core::ops::{Range, RangeInclusive};
use std::collections::BTreeMap;

use kv_core::{SLOT_COUNT, SlotSet};
use stdx::GroupId;

/// A group for each slot.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Owners {
    /// The last slot of each run, and its group. Adjacent runs differ, and all slots are covered.
    runs: Vec<(u16, GroupId)>,
}

impl Owners {
    /// `groups` has one element per slot.
    pub(crate) fn new(groups: &[GroupId]) -> Self {
        assert_eq!(groups.len(), usize::from(SLOT_COUNT));
        let mut end = 0;
        let runs = groups.chunk_by(|one, next| one == next).map(|run| {
            end += u16::try_from(run.len()).expect("there are SLOT_COUNT groups");
            (end - 1, run[0])
        });
        Self { runs: runs.collect() }
    }

    #[inline]
    pub(crate) fn of(&self, slot: u16) -> GroupId {
        self.run_of(slot).expect("slots are below SLOT_COUNT").1
    }

    /// The run that contains a slot.
    pub(crate) fn around(&self, slot: u16) -> RangeInclusive<u16> {
        let nth = self.runs.partition_point(|(last, _)| *last < slot);
        let before = nth.checked_sub(1).map(|before| self.runs[before].0);
        before.map_or(0, |last| last + 1)..=self.runs[nth].0
    }

    /// The group of each slot, in the order of the slots.
    pub(crate) fn iter(&self) -> impl Iterator<Item = GroupId> {
        let runs = self.runs();
        runs.flat_map(|(first, last, group)| (first..=last).map(move |_| group))
    }

    /// The group of each run.
    pub(crate) fn groups(&self) -> impl Iterator<Item = GroupId> {
        self.runs.iter().map(|(_, group)| *group)
    }

    pub(crate) fn slots_of(&self, group: GroupId) -> SlotSet {
        let runs = self.runs().filter(|(.., owner)| *owner == group);
        runs.flat_map(|(first, last, _)| first..=last).collect()
    }

    pub(crate) fn slots_of_each(&self) -> BTreeMap<GroupId, SlotSet> {
        let mut sets = BTreeMap::<_, SlotSet>::new();
        for (first, last, group) in self.runs() {
            let set = sets.entry(group).or_default();
            (first..=last).for_each(|slot| set.insert(slot));
        }
        sets
    }

    /// The first and the last slot of each group's runs.
    pub(crate) fn ranges_of_each(&self) -> BTreeMap<GroupId, Vec<(u16, u16)>> {
        let mut ranges = BTreeMap::<_, Vec<_>>::new();
        for (first, last, group) in self.runs() {
            ranges.entry(group).or_default().push((first, last));
        }
        ranges
    }

    /// The runs of slots that have a different group in `other`, each with both groups.
    pub(crate) fn differences(
        &self,
        other: &Self,
    ) -> impl Iterator<Item = (Range<u16>, GroupId, GroupId)> {
        let mut first = 0;
        let runs = core::iter::from_fn(move || {
            let ((ours, here), (theirs, there)) = (self.run_of(first)?, other.run_of(first)?);
            let slots = first..ours.min(theirs) + 1;
            first = slots.end;
            Some((slots, here, there))
        });
        runs.filter(|(_, here, there)| here != there)
    }

    /// Reassigns slots.
    pub(crate) fn set(&mut self, changes: impl IntoIterator<Item = (u16, GroupId)>) {
        let mut groups: Vec<_> = self.iter().collect();
        for (slot, group) in changes {
            groups[usize::from(slot)] = group;
        }
        *self = Self::new(&groups);
    }

    #[inline]
    fn run_of(&self, slot: u16) -> Option<(u16, GroupId)> {
        let nth = self.runs.partition_point(|(last, _)| *last < slot);
        self.runs.get(nth).copied()
    }

    /// The first slot, the last slot and the group of each run.
    fn runs(&self) -> impl Iterator<Item = (u16, u16, GroupId)> {
        self.runs
            .iter()
            .scan(0, |next, &(last, group)| Some((core::mem::replace(next, last + 1), last, group)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_split_and_merge() {
        let ([one, two], end) = ([1, 2].map(GroupId::new), SLOT_COUNT - 1);
        let all = Owners::new(&vec![one; SLOT_COUNT.into()]);
        let mut owners = all.clone();
        owners.set([0, 10, 11, end].map(|slot| (slot, two)));
        let groups = [0, 1, 9, 10, 11, 12, end].map(|slot| owners.of(slot));
        assert_eq!(groups, [two, one, one, two, two, one, two]);
        let ranges = owners.ranges_of_each();
        assert_eq!(ranges[&two], [(0, 0), (10, 11), (end, end)]);
        assert_eq!(ranges[&one], owners.slots_of(one).ranges());
        assert_eq!(owners.slots_of_each()[&two], owners.slots_of(two));
        let moved: Vec<_> = owners.differences(&all).collect();
        assert_eq!(moved, [0..1, 10..12, end..SLOT_COUNT].map(|it| (it, two, one)));
        owners.set([0, 10, 11, end].map(|slot| (slot, one)));
        assert_eq!(owners, all);
    }
}
