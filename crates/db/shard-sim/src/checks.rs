//! The invariants: those that always hold, and those that hold once the cluster has settled.

use kv_core::once::name_in;
use kv_core::{SLOT_COUNT, SlotSet, hash_slot};
use sim::linear::Verdict;
use stdx::GroupId;

use crate::world::{HOME, World};

/// The limit on states per key in the linearizability search.
const STATES_MAX: u64 = 2_000_000;

impl World {
    /// No slot is served by two groups.
    pub(crate) fn check_owners(&mut self) {
        let (mut served, mut violation) = (SlotSet::default(), None);
        for (id, group) in self.live_groups() {
            let all = SlotSet::all();
            let slots = match group.led().machine.slots() {
                Some(slots) => slots,
                None if *id == HOME => &all,
                // The group has not been initialized yet, and serves no slot.
                None => continue,
            };
            if !served.is_disjoint(slots) {
                let twice: SlotSet = slots.iter().filter(|it| served.contains(*it)).collect();
                violation = Some(format!("{id} serves {twice}, and so does another group"));
            }
            served.add(slots);
        }
        self.violation = violation.or_else(|| self.violation.take());
    }

    /// Whether all clients, migrations and transactions have finished.
    pub(crate) fn is_settled(&self) -> bool {
        let mut groups = self.live_groups().map(|(_, group)| group);
        self.busy == 0
            && self.latest().is_at_rest()
            && groups.all(|group| {
                let machine = &group.led().machine;
                group.leader().is_some()
                    && machine.shifts().is_empty()
                    && machine.parts_since(u64::MAX).is_empty()
            })
    }

    /// Describes what has not finished.
    pub(crate) fn unsettled(&self) -> String {
        let latest = &self.latest().configuration;
        let groups = self.groups.iter();
        let shifts: Vec<_> = groups
            .flat_map(|(id, group)| {
                let shifts = group.led().machine.shifts().into_iter();
                shifts.map(move |it| format!("{id}: {} {:?}", it.id, it.phase))
            })
            .collect();
        let parts: Vec<_> = self
            .groups
            .iter()
            .flat_map(|(id, group)| {
                let parts = group.led().machine.parts_since(u64::MAX).into_iter();
                parts.map(move |it| format!("{id} holds keys until slot {} decides", it.decider))
            })
            .collect();
        format!(
            "{} clients wait, {} slots are to move, {:?}, {shifts:?}, {parts:?}, {:?}",
            self.busy,
            latest.unsettled().len(),
            latest.handovers,
            latest.recoveries
        )
    }

    /// Every slot has its assigned owner, and every key its acknowledged value.
    pub(crate) fn check_end(&mut self) -> Result<(), String> {
        let ids: Vec<_> = self.live_groups().map(|(id, _)| *id).collect();
        for id in ids {
            if !self.group(id).agrees() {
                return Err(format!("the replicas of {id} differ"));
            }
            self.check_group(id)?;
        }
        match self.history.check(STATES_MAX) {
            Verdict::Linearizable => Ok(()),
            Verdict::Violated { key, story } => Err(format!("no order for key {key:?}: {story}")),
            Verdict::Undecided { key, .. } => Err(format!("no order was found for key {key:?}")),
        }
    }

    fn check_group(&self, id: GroupId) -> Result<(), String> {
        let held = self.latest().configuration.held_by(id);
        let led = self.groups[&id].led();
        let is_right = match led.machine.slots() {
            Some(slots) => *slots == held,
            None => id != HOME || held.len() == usize::from(SLOT_COUNT),
        };
        if !is_right {
            return Err(format!("{id} serves other slots than {held}"));
        }
        // Every group keeps the marker of a finished restore in slot 0, until it expires.
        let is_marker = |key: &[u8]| name_in(key).is_some_and(|it| it.starts_with(b"restore "));
        let mut keys = led.table.0.keys().filter(|key| !is_marker(key));
        if let Some(key) = keys.find(|key| !held.contains(hash_slot(key))) {
            let key = String::from_utf8_lossy(key);
            return Err(format!("{id} has {key:?}, which is another group's"));
        }
        if led.table.0.keys().filter_map(|key| name_in(key)).any(|it| it.starts_with(b"\0staged "))
        {
            return Err(format!("{id} has kept a chunk of a staged transaction"));
        }
        for (name, sum) in &self.sums {
            if !held.contains(hash_slot(name.as_bytes())) {
                continue;
            }
            let found = led.table.0.get(name.as_bytes());
            let found = found.map(|(_, value)| String::from_utf8_lossy(value));
            if found.as_deref() != Some(&sum.to_string()) {
                return Err(format!("{id} has {found:?} of {name}, not {sum}"));
            }
        }
        Ok(())
    }
}
