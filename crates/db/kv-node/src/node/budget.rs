//! Limits of memory are the node's. Groups that need little get what they need, and the others equal parts of the rest.

use engine::{Budget, EngineStats};
use stdx::ByteSize;

use crate::config::Config;

/// All groups together may have so many times the changes that make one's checkpoint due: small checkpoints cost more a byte.
const CHECKPOINTS_WAITING: u64 = 4;

/// What each group may take until the next look.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shares {
    pub(super) engine: Budget,
    /// Changes that wait for a checkpoint.
    pub(super) dirty_bytes: u64,
}

impl Shares {
    pub(super) fn of(config: &Config, groups: &[EngineStats]) -> Self {
        let share = |total: u64, used: fn(&EngineStats) -> u64| {
            level(total, groups.iter().map(used).collect())
        };
        let memory = share(config.engine_memory.get(), |it| it.resident_bytes);
        let history = share(config.watch_history.get(), |it| it.history_bytes);
        let dirty = config.checkpoint_dirty.get();
        Self {
            engine: Budget {
                memory_bytes_max: ByteSize::bytes(memory),
                history_bytes_max: ByteSize::bytes(history),
            },
            dirty_bytes: share(dirty.saturating_mul(CHECKPOINTS_WAITING), |it| {
                it.dirty_bytes
            }),
        }
    }
}

/// The limit for each with which all stay within `total`, if only those grow that use most.
fn level(total: u64, mut used: Vec<u64>) -> u64 {
    used.sort_unstable();
    let (mut left, mut sharers) = (total, used.len().max(1) as u64);
    for used in used {
        if sharers == 1 || used >= left / sharers {
            break;
        }
        left -= used;
        sharers -= 1;
    }
    left / sharers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_needs_little_leaves_the_rest_to_others() {
        for (used, expected) in [
            (&[][..], 100),
            (&[7], 100),
            (&[700], 100),
            (&[0, 500, 0], 100),
            (&[10, 20, 5], 85),
            (&[80, 10, 90], 45),
            (&[50, 50, 50, 50], 25),
        ] {
            assert_eq!(level(100, used.to_vec()), expected, "{used:?}");
        }
    }
}
