//! Backpressure for staged transactions. Their steps wait for a checkpoint before the engine is
//! saturated, which would stall the writes of all other keys.

use core::time::Duration;

use tokio::time::{Instant, sleep};

use crate::config::Config;

const CHECK_PERIOD: Duration = Duration::from_millis(10);

/// The longest delay of a step at one node. Its transaction must not time out.
const STEP_DELAY_MAX: Duration = Duration::from_secs(1);

/// Delays a step while its replica is behind with checkpoints.
pub(crate) async fn throttle(config: &Config, is_behind: impl Fn() -> bool) {
    let (began, limit) = (Instant::now(), STEP_DELAY_MAX.min(config.execute_timeout / 4));
    while began.elapsed() < limit && is_behind() {
        sleep(CHECK_PERIOD).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_step_waits_for_the_checkpoint_but_not_until_its_part_times_out() {
        for behind in [Duration::ZERO, 3 * CHECK_PERIOD, Duration::MAX] {
            let began = Instant::now();
            throttle(&Config::default(), || began.elapsed() < behind).await;
            assert_eq!(began.elapsed(), behind.min(STEP_DELAY_MAX));
            // At the coordinator's node, and again at the leader.
            assert!(2 * began.elapsed() < shard_core::STAGED_IDLE_MAX);
        }
    }
}
