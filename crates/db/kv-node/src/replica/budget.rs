//! Divides the node's memory and log limits among its groups by max-min fairness: small groups get what
//! they need, and the others equal shares of the rest.

use engine::{Budget, EngineStats};
use stdx::ByteSize;

use crate::config::Config;
use crate::replica::working_memory::LargeOperations;

/// The dirty bytes of all groups may reach this multiple of the checkpoint threshold, because small
/// checkpoints cost more per byte. They cannot be evicted, so half of the memory budget caps them.
const CHECKPOINTS_WAITING: u64 = 4;

/// Nothing is evicted while a checkpoint is written, so dirty data then exceeds the memory budget.
/// It may grow to half of that, within these multiples of the checkpoint threshold, and always to
/// the minimum below.
const DIRTY_MAX_TIMES: [u64; 2] = [2, 8];
const DIRTY_MAX_LEAST: ByteSize = ByteSize::mib(32);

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
    pub(super) fn of(
        config: &Config,
        large: &LargeOperations,
        groups: &[EngineStats],
        logged: Vec<u64>,
    ) -> Self {
        let share = |total: u64, used: fn(&EngineStats) -> u64| {
            level(total, groups.iter().map(used).collect())
        };
        let memory = share(large.left_of(config.engine_memory), |it| it.resident_bytes);
        let history = share(config.watch_history.get(), |it| it.history_bytes);
        let dirty = config.checkpoint_dirty.get().saturating_mul(CHECKPOINTS_WAITING);
        let dirty = dirty.min((config.engine_memory.get() / 2).max(DIRTY_MAX_LEAST.get()));
        Self {
            engine: Budget {
                memory_bytes_max: ByteSize::bytes(memory),
                history_bytes_max: ByteSize::bytes(history),
            },
            dirty_bytes: share(dirty, |it| it.dirty_bytes),
            log_bytes: level(config.checkpoint_log.get(), logged),
        }
    }
}

/// The dirty bytes at which an engine applies nothing more.
pub(super) fn dirty_bytes_max(config: &Config) -> u64 {
    let [least, most] = DIRTY_MAX_TIMES.map(|it| config.checkpoint_dirty.get().saturating_mul(it));
    (config.engine_memory.get() / 2).clamp(least, most).max(DIRTY_MAX_LEAST.get())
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
        let share =
            |logged| Shares::of(&config, &LargeOperations::default(), &[], logged).log_bytes;
        let total = config.checkpoint_log.get();
        assert_eq!(share(vec![total]), total);
        assert_eq!(share(vec![total / 8; 16]), total / 16);
    }

    #[test]
    fn the_dirty_data_of_all_groups_is_checkpointed_within_the_memory_budget() {
        let groups = [(); 8].map(|()| EngineStats { dirty_bytes: 1 << 30, ..Default::default() });
        for (memory, share) in [(16, 4), (128, 8), (4_096, 32)] {
            let config = Config { engine_memory: ByteSize::mib(memory), ..Config::default() };
            let shares = Shares::of(&config, &LargeOperations::default(), &groups, Vec::new());
            assert_eq!(shares.dirty_bytes, share << 20);
        }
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
