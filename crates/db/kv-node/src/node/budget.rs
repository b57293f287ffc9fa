//! Divides the node's memory and log limits among its groups by max-min fairness: small groups get what
//! they need, and the others equal shares of the rest.

use engine::{Budget, EngineStats};
use stdx::ByteSize;

use crate::config::Config;

/// The dirty bytes of all groups may reach this multiple of the checkpoint threshold, because small
/// checkpoints cost more per byte.
const CHECKPOINTS_WAITING: u64 = 4;

/// Each group's limits until the next check.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shares {
    pub(super) engine: Budget,
    /// The limit on changes that are not yet checkpointed.
    pub(super) dirty_bytes: u64,
    /// The limit on log that was applied since the last checkpoint.
    pub(super) log_bytes: u64,
}

impl Shares {
    /// `logged` has the bytes that each group has applied since its last checkpoint.
    pub(super) fn of(config: &Config, groups: &[EngineStats], logged: Vec<u64>) -> Self {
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
            dirty_bytes: share(dirty.saturating_mul(CHECKPOINTS_WAITING), |it| it.dirty_bytes),
            log_bytes: level(config.checkpoint_log.get(), logged),
        }
    }
}

/// The per-group limit that keeps the sum within `total` if only the largest groups grow.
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
    fn the_limit_of_the_log_is_for_all_groups_together() {
        let config = Config::default();
        let share = |logged| Shares::of(&config, &[], logged).log_bytes;
        let total = config.checkpoint_log.get();
        assert_eq!(share(vec![total]), total);
        assert_eq!(share(vec![total / 8; 16]), total / 16);
    }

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
