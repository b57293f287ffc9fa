//! The groups of a worker, and which of them have work.
//!
//! A node may have a thousand groups, most of them idle. A group is *awake* only from an input
//! until its work is done, and the others cost nothing in an iteration of the worker.

use std::collections::{BTreeMap, BTreeSet};

use stdx::{GroupId, Instant};

use crate::replica::group::Group;

/// The groups of a worker.
#[derive(Default)]
pub(super) struct Groups {
    awake: BTreeMap<GroupId, Box<Group>>,
    /// The sleeping groups, each with its wake-up time.
    asleep: BTreeMap<GroupId, (Box<Group>, Option<Instant>)>,
    /// The same times, in order.
    timers: BTreeSet<(Instant, GroupId)>,
    /// Sleeping groups that are batching, each with the number of submissions that wakes it: see
    /// [`Group::enough`].
    batching: BTreeMap<GroupId, usize>,
    /// Sleeping groups whose leases are measured in true time.
    timed: BTreeSet<GroupId>,
    /// Groups that have been awake since their status was published.
    outdated: BTreeSet<GroupId>,
}

impl Groups {
    pub(super) fn new(groups: Vec<Group>) -> Self {
        let mut new = Self::default();
        groups.into_iter().for_each(|group| new.insert(group));
        new
    }

    /// Adds a group, awake.
    pub(super) fn insert(&mut self, group: Group) {
        self.awake.insert(group.id, Box::new(group));
    }

    pub(super) fn remove(&mut self, id: GroupId) -> Option<Group> {
        self.wake(id)?;
        self.awake.remove(&id).map(|group| *group)
    }

    /// Whether there are groups besides the home group.
    pub(super) fn are_several(&self) -> bool {
        self.awake.len() + self.asleep.len() > 1
    }

    /// All groups, awake or not. A group must be woken before it is changed.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Group> {
        let asleep = self.asleep.values().map(|(group, _)| group);
        self.awake.values().chain(asleep).map(Box::as_ref)
    }

    /// Wakes a group that has input.
    pub(super) fn wake(&mut self, id: GroupId) -> Option<&mut Group> {
        if let Some((group, due)) = self.asleep.remove(&id) {
            if let Some(due) = due {
                self.timers.remove(&(due, id));
            }
            self.batching.remove(&id);
            self.timed.remove(&id);
            self.awake.insert(id, group);
        }
        self.awake.get_mut(&id).map(Box::as_mut)
    }

    /// Wakes all groups.
    pub(super) fn wake_all(&mut self) {
        while let Some((&id, _)) = self.asleep.first_key_value() {
            self.wake(id);
        }
    }

    /// Wakes the groups whose timers are due.
    pub(super) fn wake_due(&mut self, now: Instant) {
        while let Some(&(_, id)) = self.timers.first().filter(|(due, _)| *due <= now) {
            self.wake(id);
        }
    }

    /// Wakes the groups that need the true time.
    pub(super) fn wake_timed(&mut self) {
        while let Some(&id) = self.timed.first() {
            self.wake(id);
        }
    }

    /// The awake groups.
    pub(super) fn awake(&mut self) -> impl Iterator<Item = &mut Group> {
        self.awake.values_mut().map(Box::as_mut)
    }

    /// A group, if it is awake.
    pub(super) fn if_awake(&self, id: GroupId) -> Option<&Group> {
        self.awake.get(&id).map(Box::as_ref)
    }

    /// Puts the awake groups to sleep, once their work is done.
    pub(super) fn rest(&mut self, now: Instant) {
        // A quiesced group normally has no timer.
        let active = self.awake.len() + self.timers.len();
        while let Some((id, mut group)) = self.awake.pop_first() {
            group.share_log_cache(active);
            group.age_log_cache(now);
            let (due, enough) = (group.next_look(now), group.enough(now));
            self.timers.extend(due.map(|due| (due, id)));
            // Batching needs a timer, which a lone writer would set and cancel for every commit.
            let is_batching = enough > 1 && !group.has_lone_writer();
            self.batching.extend(is_batching.then_some((id, enough)));
            self.timed.extend(group.needs_true_time().then_some(id));
            self.outdated.insert(id);
            self.asleep.insert(id, (group, due));
        }
    }

    /// The earliest wake-up time.
    pub(super) fn due(&self) -> Option<Instant> {
        self.timers.first().map(|(due, _)| *due)
    }

    /// For each group that is batching, the number of submissions that closes its window.
    pub(super) const fn batching(&self) -> &BTreeMap<GroupId, usize> {
        &self.batching
    }

    pub(super) fn need_true_time(&self) -> bool {
        !self.timed.is_empty()
    }

    /// Takes the groups whose status must be published. All groups must be asleep.
    pub(super) fn take_outdated(&mut self) -> impl Iterator<Item = &Group> {
        let outdated = core::mem::take(&mut self.outdated).into_iter();
        outdated.filter_map(|id| Some(&*self.asleep.get(&id)?.0))
    }
}
