//! The slots that each `SCAN` iteration covers when cluster clients scan every node.
//!
//! Such a client starts an iteration on all nodes and expects their union to be complete. So an
//! iteration keeps the slots that its node was responsible for at the start, wherever they move
//! later. A cursor has no spare bits, so the node remembers the slots under the cursor.

use core::time::Duration;
use std::collections::HashMap;
use std::time::Instant;

use kv_core::SlotSet;
use parking_lot::Mutex;

/// Iterations that are remembered, and for how long between two steps.
const ITERATIONS_MAX: usize = 4_096;
const IDLE_MAX: Duration = Duration::from_secs(600);

/// Unfinished iterations, by cursor.
#[derive(Debug, Default)]
pub(super) struct Scans(Mutex<HashMap<u64, Paused>>);

/// The iterations paused at one cursor. They cannot be told apart, so they share their slots.
#[derive(Debug)]
struct Paused {
    slots: SlotSet,
    count: usize,
    since: Instant,
}

impl Scans {
    /// Remembers the slots of an iteration that will continue at `cursor`.
    pub(super) fn pause(&self, cursor: u64, slots: &SlotSet, now: Instant) {
        let mut paused = self.0.lock();
        let is_expired = |it: &Paused| now.duration_since(it.since) > IDLE_MAX;
        if paused.len() >= ITERATIONS_MAX || paused.get(&cursor).is_some_and(is_expired) {
            paused.retain(|_, it| !is_expired(it));
        }
        if paused.len() < ITERATIONS_MAX || paused.contains_key(&cursor) {
            let entry = paused.entry(cursor).or_insert_with(|| Paused {
                slots: SlotSet::default(),
                count: 0,
                since: now,
            });
            entry.slots.add(slots);
            entry.count += 1;
        }
    }

    /// The slots of an iteration that continues at `cursor`. A forgotten one covers all slots:
    /// `SCAN` may repeat keys, but must not miss any.
    pub(super) fn resume(&self, cursor: u64) -> SlotSet {
        let mut paused = self.0.lock();
        let Some(entry) = paused.get_mut(&cursor) else {
            return SlotSet::all();
        };
        entry.count -= 1;
        let slots = entry.slots.clone();
        if entry.count == 0 {
            paused.remove(&cursor);
        }
        slots
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_iteration_keeps_at_least_its_slots() {
        let (scans, now) = (Scans::default(), Instant::now());
        let slots = |text: &str| text.parse::<SlotSet>().unwrap();
        scans.pause(7, &slots("0-9"), now);
        scans.pause(7, &slots("20-29"), now);
        assert_eq!(scans.resume(7), slots("0-9,20-29"));
        assert_eq!(scans.resume(7), slots("0-9,20-29"));
        assert_eq!(scans.resume(7), SlotSet::all());

        scans.pause(7, &slots("0-9"), now);
        scans.pause(7, &slots("20-29"), now + 2 * IDLE_MAX);
        assert_eq!(scans.resume(7), slots("20-29"));
    }
}
