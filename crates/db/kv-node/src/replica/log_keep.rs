//! The amount of log that may accumulate before a checkpoint.
//!
//! It scales with the data: a log many times larger only wastes space and slows a restart.

use engine::EngineStats;
use stdx::ByteSize;

use crate::config::Config;

/// A checkpoint is due when the log reaches this multiple of the data. It writes the data at most
/// once, so it adds at most a quarter to the log's I/O.
const LOG_PER_DATA: u64 = 4;

/// The minimum, because even a small checkpoint costs several syncs.
const LOG_LEAST: ByteSize = ByteSize::mib(32);

/// The applied bytes after which a checkpoint is due, so that the log can be compacted.
pub(crate) fn log_max(config: &Config, stats: &EngineStats, is_disk_full: bool) -> u64 {
    let most = config.checkpoint_log.get();
    let least = most.min(LOG_LEAST.get());
    if is_disk_full {
        return least;
    }
    let wanted = stats.data_bytes.saturating_mul(LOG_PER_DATA);
    wanted.clamp(least, most)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_follows_the_data_within_its_limits() {
        let config = Config::default();
        let log = |mib: u64, is_disk_full| {
            let stats = EngineStats { data_bytes: mib << 20, ..EngineStats::default() };
            log_max(&config, &stats, is_disk_full) >> 20
        };
        assert_eq!([0, 10, 20, 1_000].map(|mib| log(mib, false)), [32, 40, 80, 256]);
        assert_eq!(log(1_000, true), 32);
    }
}
