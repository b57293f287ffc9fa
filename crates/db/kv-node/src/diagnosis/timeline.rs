//! Turns successive observations of a cluster into events.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use kv_core::SlotSet;
use stdx::{GroupId, NodeId, Term};

use super::report::Event;

const CHANGES_MAX: usize = 100;

/// Evictions, or moves between the same groups, are one event unless they pause for this long.
const PAUSE_MS: u64 = 60_000;

/// A node notices this late that it is cut off, and needs as long to hear all peers again.
const NOTICE_MS: u64 = 7_000;

/// A longer pause between two observations means that the node was frozen.
const GAP_MS_MAX: u64 = 3_000;

/// Beyond this many, groups are counted instead of listed.
const GROUPS_SHOWN_MAX: usize = 8;

/// A cluster at one time, as one node sees it.
#[derive(Clone, Debug, Default)]
pub(super) struct Observation {
    /// Whether each member answers.
    pub(super) members: BTreeMap<NodeId, bool>,
    /// The groups that have a leader, with the term if the node has a replica.
    pub(super) leaders: BTreeMap<GroupId, (NodeId, Option<Term>)>,
    pub(super) evicted_keys: u64,
}

#[derive(Clone, Debug, Eq, PartialEq)]
enum Change {
    Silent(NodeId),
    Back(NodeId),
    Elected(NodeId, Vec<GroupId>),
    Moved(GroupId, GroupId),
    Evicted,
}

#[derive(Debug)]
struct Entry {
    change: Change,
    /// The slots or keys.
    count: u64,
    first_ms: u64,
    last_ms: u64,
}

/// The latest changes that a node has seen.
#[derive(Debug, Default)]
pub(crate) struct Timeline {
    /// The latest value of everything that was ever observed.
    known: Observation,
    slots: BTreeMap<GroupId, SlotSet>,
    entries: VecDeque<Entry>,
    observed_ms: Option<u64>,
    /// The periods in which this node was frozen, or heard no majority.
    pub(crate) absences: VecDeque<(u64, u64)>,
}

impl Timeline {
    pub(super) fn observe(&mut self, now_ms: u64, new: Observation) {
        let before_ms = self.observed_ms.replace(now_ms).unwrap_or(now_ms);
        let live = new.members.values().filter(|it| **it).count();
        if now_ms.saturating_sub(before_ms) > GAP_MS_MAX || 2 * live <= new.members.len() {
            self.add_absence(before_ms.saturating_sub(NOTICE_MS), now_ms + NOTICE_MS);
        }
        for (node, is_live) in &new.members {
            // A node that has never answered may not have been asked yet.
            match (self.known.members.get(node), is_live) {
                (Some(true), false) => self.add(now_ms, Change::Silent(*node), 0),
                (Some(false), true) => self.add(now_ms, Change::Back(*node), 0),
                (None, false) => continue,
                _ => {}
            }
            self.known.members.insert(*node, *is_live);
        }
        let mut elected = BTreeMap::<_, Vec<_>>::new();
        for (group, (leader, term)) in new.leaders {
            let Some(old) = self.known.leaders.insert(group, (leader, term)) else { continue };
            if old.0 != leader || old.1.zip(term).is_some_and(|(old, new)| old != new) {
                elected.entry(leader).or_default().push(group);
            }
        }
        for (leader, groups) in elected {
            self.add(now_ms, Change::Elected(leader, groups), 0);
        }
        if let count @ 1.. = new.evicted_keys.saturating_sub(self.known.evicted_keys) {
            self.add(now_ms, Change::Evicted, count);
            self.known.evicted_keys = new.evicted_keys;
        }
    }

    pub(super) fn observe_slots(&mut self, now_ms: u64, slots: BTreeMap<GroupId, SlotSet>) {
        for ((from, to), count) in moves(&self.slots, &slots) {
            self.add(now_ms, Change::Moved(from, to), count);
        }
        self.slots = slots;
    }

    fn add_absence(&mut self, from_ms: u64, to_ms: u64) {
        let earlier = self.absences.pop_back_if(|(_, end_ms)| *end_ms >= from_ms);
        self.absences.push_back((earlier.map_or(from_ms, |it| it.0), to_ms));
        if self.absences.len() > CHANGES_MAX {
            self.absences.pop_front();
        }
    }

    fn add(&mut self, now_ms: u64, change: Change, count: u64) {
        let continues = |it: &&mut Entry| {
            count > 0 && it.change == change && now_ms.saturating_sub(it.last_ms) < PAUSE_MS
        };
        if let Some(entry) = self.entries.iter_mut().rev().find(continues) {
            (entry.count, entry.last_ms) = (entry.count + count, now_ms);
            return;
        }
        if self.entries.len() == CHANGES_MAX {
            self.entries.pop_front();
        }
        self.entries.push_back(Entry { change, count, first_ms: now_ms, last_ms: now_ms });
    }

    pub(crate) fn events(&self) -> Vec<Event> {
        self.entries.iter().map(|it| Event { at_ms: it.first_ms, text: it.describe() }).collect()
    }
}

/// The number of slots that have moved from each group to each other one.
fn moves(
    old: &BTreeMap<GroupId, SlotSet>,
    new: &BTreeMap<GroupId, SlotSet>,
) -> BTreeMap<(GroupId, GroupId), u64> {
    let changed: BTreeSet<_> = new.keys().filter(|it| old.get(it) != new.get(it)).collect();
    let mut moves = BTreeMap::new();
    for (from, slots) in old.iter().filter(|(group, slots)| new.get(group) != Some(slots)) {
        for slot in slots.iter().filter(|it| !new.get(from).is_some_and(|now| now.contains(*it))) {
            if let Some(to) = changed.iter().find(|it| new[**it].contains(slot)) {
                *moves.entry((*from, **to)).or_default() += 1;
            }
        }
    }
    moves
}

impl Entry {
    fn describe(&self) -> String {
        let (count, seconds) = (self.count, self.last_ms.saturating_sub(self.first_ms) / 1_000 + 1);
        let plural = if count == 1 { "" } else { "s" };
        match &self.change {
            Change::Silent(node) => format!("node {} stopped answering", node.get()),
            Change::Back(node) => format!("node {} answered again", node.get()),
            Change::Elected(node, groups) => {
                let ids = Vec::from_iter(groups.iter().map(|it| it.get().to_string()));
                let groups = match ids.len() {
                    1 => format!("group {}", ids[0]),
                    ..=GROUPS_SHOWN_MAX => format!("groups {}", ids.join(", ")),
                    count => format!("{count} groups"),
                };
                format!("node {} was elected in {groups}", node.get())
            }
            Change::Moved(from, to) => {
                let (from, to) = (from.get(), to.get());
                format!("{count} slot{plural} moved from group {from} to group {to} in {seconds} s")
            }
            Change::Evicted => format!("eviction removed {count} key{plural} in {seconds} s"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A time in seconds, and what has changed by then.
    type Step<'a> = (u64, &'a dyn Fn(&mut Observation));

    #[test]
    fn each_change_is_one_event_and_the_first_observation_is_none() {
        let ([a, b], [one, two]) = ([1, 2].map(NodeId::new), [1, 2].map(GroupId::new));
        let mut now = Observation {
            members: [(a, true), (b, false)].into(),
            leaders: [(one, (a, Some(Term::new(1)))), (two, (a, None))].into(),
            evicted_keys: 0,
        };
        let steps: [Step<'_>; 10] = [
            (0, &|_| {}),
            (1, &|it| it.members.extend([(b, true)])),
            (2, &|it| it.members.extend([(b, false)])),
            (3, &|it| it.leaders.extend([(one, (a, Some(Term::new(2))))])),
            (4, &|it| it.leaders.extend([(one, (b, None)), (two, (b, None))])),
            (5, &|it| it.evicted_keys = 7),
            (6, &|it| it.evicted_keys = 9),
            (7, &|it| it.leaders.clear()),
            (8, &|it| it.members.extend([(b, true)])),
            (70, &|it| it.evicted_keys = 10),
        ];
        let mut timeline = Timeline::default();
        for (seconds, change) in steps {
            change(&mut now);
            timeline.observe(seconds * 1_000, now.clone());
        }
        let lines = timeline.events().into_iter().map(|it| format!("{} {}", it.at_ms, it.text));
        let expected = [
            "2000 node 2 stopped answering",
            "3000 node 1 was elected in group 1",
            "4000 node 2 was elected in groups 1, 2",
            "5000 eviction removed 9 keys in 2 s",
            "8000 node 2 answered again",
            "70000 eviction removed 1 key in 1 s",
        ];
        assert_eq!(Vec::from_iter(lines), expected);
    }

    #[test]
    fn a_node_is_absent_while_it_is_frozen_or_hears_no_majority() {
        let mut timeline = Timeline::default();
        for (now_ms, live) in
            [(10_000, 3), (11_000, 2), (12_000, 1), (13_000, 1), (14_000, 3), (60_000, 3)]
        {
            let members = (1..=3).map(|id| (NodeId::new(id), id <= live)).collect();
            timeline.observe(now_ms, Observation { members, ..Observation::default() });
            assert_eq!(timeline.absences.is_empty(), now_ms < 12_000);
        }
        assert_eq!(timeline.absences, [(4_000, 67_000)]);
    }

    #[test]
    fn moves_are_summed_and_one_that_is_undone_at_once_is_listed() {
        let ([one, two], mut timeline) = ([1, 2].map(GroupId::new), Timeline::default());
        for (now_ms, split) in [(0, 100), (5_000, 90), (6_000, 85), (6_001, 90)] {
            let slots = [(one, (0..split).collect()), (two, (split..100).collect())];
            timeline.observe_slots(now_ms, slots.into());
        }
        let lines = timeline.events().into_iter().map(|it| format!("{} {}", it.at_ms, it.text));
        let expected = [
            "5000 15 slots moved from group 1 to group 2 in 2 s",
            "6001 5 slots moved from group 2 to group 1 in 1 s",
        ];
        assert_eq!(Vec::from_iter(lines), expected);
    }
}
