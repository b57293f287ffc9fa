//! The keys that this node's cross-shard writes contend for.

use core::time::Duration;

use foldhash::HashMap;
use tokio::time::Instant;

/// A key becomes hot when one shared transaction repeats it this often.
const REPEATS_MIN: usize = 7;

/// It stays hot until no write has used it for this long.
const IDLE_MAX: Duration = Duration::from_secs(1);

const HOT_KEYS_MAX: usize = 1_024;

/// When each hot key, by its hash, stops being hot.
#[derive(Debug, Default)]
pub(super) struct HotKeys(HashMap<u64, Instant>);

impl HotKeys {
    /// Takes a transaction's keys, without the first use of each.
    pub(super) fn record(&mut self, mut repeats: Vec<u64>, now: Instant) {
        self.0.retain(|_, until| now < *until);
        repeats.sort_unstable();
        let hot = repeats.chunk_by(|a, b| a == b).filter(|it| it.len() >= REPEATS_MIN);
        let room = HOT_KEYS_MAX - self.0.len();
        self.0.extend(hot.take(room).map(|it| (it[0], now + IDLE_MAX)));
    }

    /// Returns true if a write has a hot key, which then stays hot.
    pub(super) fn touch(&mut self, keys: &[u64], now: Instant) -> bool {
        for key in keys {
            if let Some(until) = self.0.get_mut(key)
                && now < *until
            {
                *until = now + IDLE_MAX;
                return true;
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_is_often_repeated_stays_hot_while_it_is_used() {
        let (mut hot, now) = (HotKeys::default(), Instant::now());
        hot.record([1, 2].repeat(REPEATS_MIN)[1..].to_vec(), now);
        assert!(!hot.touch(&[1, 3], now));
        for step in 0..4 {
            assert!(hot.touch(&[1, 2], now + IDLE_MAX / 2 * step));
        }
        assert!(!hot.touch(&[2], now + IDLE_MAX * 3));
    }

    #[test]
    fn their_number_is_bounded() {
        let (mut hot, now) = (HotKeys::default(), Instant::now());
        let keys: Vec<u64> = (0..).take(2 * HOT_KEYS_MAX).collect();
        hot.record(keys.repeat(REPEATS_MIN), now);
        assert_eq!(hot.0.len(), HOT_KEYS_MAX);
        hot.record(Vec::new(), now + IDLE_MAX);
        assert!(hot.0.is_empty());
    }
}
