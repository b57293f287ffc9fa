//! The size of a group that counts towards `maxmemory`.
//!
//! A group usually stores only what it serves. During a flush it also stores records that are about
//! to go, and during a slot migration two groups store the same records. Bytes are not counted by
//! slot or database, so the size is then estimated from the last exact one. The estimate errs on the
//! low side, because too high a size would evict keys for nothing.

use core::time::Duration;

use stdx::Instant;

use super::RECORD_BYTES;
use crate::machine::StateMachine;
use crate::shards::Phase;

/// An exact size says nothing about the present after this long without a measurement.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// Follows the size of one group.
#[derive(Clone, Copy, Debug, Default)]
pub struct SizeEstimator {
    /// The last exact size, and the time of the latest measurement.
    exact: Option<(Size, Instant)>,
}

#[derive(Clone, Copy, Debug)]
struct Size {
    stored_bytes: u64,
    keys: u64,
}

/// The records that a group stores without serving them.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Surplus {
    None,
    /// Those of slots that another group still serves.
    Arriving,
    /// Those of a flushed database, or of slots that the group has given up.
    Leaving,
}

impl SizeEstimator {
    /// The size of a group, from the bytes that it stores and the keys that it serves.
    pub fn measure(
        &mut self,
        machine: &StateMachine,
        stored_bytes: u64,
        keys: u64,
        now: Instant,
    ) -> u64 {
        self.estimate(Surplus::of(machine), Size { stored_bytes, keys }, now)
    }

    fn estimate(&mut self, surplus: Surplus, size: Size, now: Instant) -> u64 {
        let recent = self.exact.filter(|(_, measured)| now.since(*measured) <= SILENCE_MAX);
        let exact = match (surplus, recent) {
            (Surplus::None, _) => size,
            (_, Some((exact, _))) => exact,
            // None of the stored bytes is known to be served.
            (_, None) => Size { keys: 0, ..size },
        };
        self.exact = Some((exact, now));
        let served_bytes = match surplus {
            Surplus::None => size.stored_bytes,
            Surplus::Arriving => {
                let key_bytes = exact.stored_bytes.checked_div(exact.keys).unwrap_or(0);
                key_bytes.saturating_mul(size.keys).min(size.stored_bytes)
            }
            Surplus::Leaving => size.stored_bytes.saturating_sub(exact.stored_bytes),
        };
        size.keys * RECORD_BYTES + served_bytes
    }
}

impl Surplus {
    /// A staged change has no surplus, because its chunks are not among the stored bytes.
    fn of(machine: &StateMachine) -> Self {
        let shifts = machine.shifts();
        let is_giving = shifts.iter().any(|it| matches!(it.phase, Phase::Frozen | Phase::Going));
        if is_giving || machine.remap().is_some_and(|it| it.dropped() > 0) {
            Self::Leaving
        } else if shifts.is_empty() {
            Self::None
        } else {
            Self::Arriving
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_data_counts_during_a_migration_or_flush_and_the_surplus_does_not() {
        let (mut estimator, mut now) = (SizeEstimator::default(), Instant::from_nanos(0));
        for (pause, surplus, stored_bytes, keys, expected) in [
            (0, Surplus::None, 1_000, 10, 1_000),
            (4, Surplus::Arriving, 9_000, 10, 1_000),
            (4, Surplus::Arriving, 9_500, 15, 1_500),
            (0, Surplus::None, 9_500, 95, 9_500),
            (0, Surplus::Leaving, 9_000, 1, 0),
            (0, Surplus::Leaving, 12_000, 30, 2_500),
            // Another node has led the group meanwhile.
            (6, Surplus::Leaving, 50_000, 30, 0),
            (0, Surplus::Leaving, 50_100, 31, 100),
        ] {
            now = now.after(Duration::from_secs(pause));
            let bytes = estimator.estimate(surplus, Size { stored_bytes, keys }, now);
            assert_eq!(bytes, expected + keys * RECORD_BYTES, "{surplus:?} {stored_bytes}");
        }
    }
}
