//! Counts this node's client requests per slot.

use core::sync::atomic::{AtomicU32, Ordering};

use kv_core::{Command, SLOT_COUNT, hash_slot};

/// One in this many commands is sampled.
const COUNTED: u32 = 8;

/// The golden ratio fraction of 2^32. This step avoids aliasing with periodic request patterns.
const STEP: u32 = 0x9e37_79b9;

/// Sampled request counts per slot.
#[derive(Debug)]
pub(crate) struct Requests {
    slots: Box<[AtomicU32]>,
    /// A command is sampled if this is in the first `1 / COUNTED` of its range.
    turn: AtomicU32,
}

impl Default for Requests {
    fn default() -> Self {
        Self {
            slots: (0..SLOT_COUNT).map(|_| AtomicU32::new(0)).collect(),
            turn: AtomicU32::new(0),
        }
    }
}

impl Requests {
    /// Counts a command, if it is sampled.
    #[inline]
    pub(super) fn seen(&self, command: &Command<'_>) {
        if self.is_sampled() {
            command.for_each_key(&mut |key| self.count(hash_slot(key)));
        }
    }

    /// The same for a command on one key.
    #[inline]
    pub(crate) fn seen_in(&self, slot: u16) {
        if self.is_sampled() {
            self.count(slot);
        }
    }

    #[inline]
    fn is_sampled(&self) -> bool {
        self.turn.fetch_add(STEP, Ordering::Relaxed) < u32::MAX / COUNTED
    }

    fn count(&self, slot: u16) {
        self.slots[usize::from(slot)].fetch_add(COUNTED, Ordering::Relaxed);
    }

    /// A value that changes with every command.
    pub(super) fn turn(&self) -> u32 {
        self.turn.load(Ordering::Relaxed)
    }

    /// Takes the counts since the last call.
    pub(super) fn take(&self) -> Vec<u64> {
        let slots = self.slots.iter();
        slots.map(|count| count.swap(0, Ordering::Relaxed).into()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_that_repeat_themselves_are_counted_evenly() {
        for period in [8_u64, 40, 64] {
            let requests = Requests::default();
            for number in 0..period * 1_000 {
                let key = format!("key:{}", number % period);
                let key = key.as_bytes();
                requests.seen(&Command::Get { key });
            }
            let counted = requests.take();
            for number in 0..period {
                let slot = usize::from(hash_slot(format!("key:{number}").as_bytes()));
                assert!((900..1_100).contains(&counted[slot]), "{}", counted[slot]);
            }
        }
    }
}
