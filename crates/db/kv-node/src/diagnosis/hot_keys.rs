//! Finds the keys that clients use most, from a sample of their requests.
//!
//! The sampling period follows the load, so that a node takes about a thousand samples per second
//! at most, and an idle node sees every request.

use core::cmp::Reverse;
use std::collections::{HashMap, VecDeque};

use super::report::{HotKey, ROWS_MAX};

/// Longer keys are not sampled.
pub(crate) const KEY_BYTES_MAX: usize = 4 << 10;

/// The period doubles after this many samples in one second.
const SAMPLES_PER_DOUBLING: u32 = 512;
const PERIOD_MAX: u32 = 1 << 14;

/// A window that has this many keys drops the rarer half.
const KEYS_MAX: usize = 512;
const WINDOW_SECONDS: u64 = 5;

/// Fewer samples of a key say nothing about its rate.
const SAMPLES_MIN: u64 = 3;

/// The hottest keys of earlier windows that are remembered.
const USED_KEYS_MAX: usize = 64;

#[derive(Clone, Copy, Debug, Default)]
struct Count {
    samples: u64,
    /// The sum of their periods.
    accesses: u64,
}

/// The samples of the last five to ten seconds.
#[derive(Debug)]
pub(crate) struct HotKeys {
    /// One in this many requests is sampled. It is a power of two.
    pub(super) period: u32,
    /// The samples of the current second.
    samples: u32,
    seconds: u64,
    /// The current window, and the one before it.
    windows: [HashMap<Vec<u8>, Count>; 2],
    /// The latest last.
    pub(crate) used_keys: VecDeque<Vec<u8>>,
}

impl Default for HotKeys {
    fn default() -> Self {
        let (windows, used_keys) = Default::default();
        Self { period: 1, samples: 0, seconds: 0, windows, used_keys }
    }
}

impl HotKeys {
    /// Adds a sample that was drawn with this period.
    pub(super) fn add(&mut self, key: &[u8], period: u32) {
        self.samples = self.samples.wrapping_add(1);
        if self.samples.is_multiple_of(SAMPLES_PER_DOUBLING) {
            self.period = PERIOD_MAX.min(self.period * 2);
        }
        let window = &mut self.windows[0];
        if let Some(count) = window.get_mut(key) {
            count.samples += 1;
            count.accesses += u64::from(period);
        } else if key.len() <= KEY_BYTES_MAX {
            if window.len() >= KEYS_MAX {
                let mut counts = Vec::from_iter(window.values().map(|it| it.accesses));
                let median = *counts.select_nth_unstable(KEYS_MAX / 2).1;
                window.retain(|_, it| it.accesses > median);
            }
            window.insert(key.to_vec(), Count { samples: 1, accesses: period.into() });
        }
    }

    /// Ends a second.
    pub(super) fn tick(&mut self) {
        if core::mem::take(&mut self.samples) < SAMPLES_PER_DOUBLING / 4 {
            self.period = (self.period / 4).max(1);
        }
        self.seconds += 1;
        if self.seconds.is_multiple_of(WINDOW_SECONDS) {
            for hot in self.hottest().into_iter().take(ROWS_MAX / 4).rev() {
                self.used_keys.retain(|it| *it != hot.key);
                self.used_keys.push_back(hot.key);
            }
            self.used_keys.drain(..self.used_keys.len().saturating_sub(USED_KEYS_MAX));
            self.windows = [HashMap::new(), core::mem::take(&mut self.windows[0])];
        }
    }

    /// The hottest first.
    pub(crate) fn hottest(&self) -> Vec<HotKey> {
        let mut counts = HashMap::<_, Count>::new();
        for (key, count) in self.windows.iter().flatten() {
            let sum = counts.entry(key).or_default();
            sum.samples += count.samples;
            sum.accesses += count.accesses;
        }
        let mut counts =
            Vec::from_iter(counts.into_iter().filter(|it| it.1.samples >= SAMPLES_MIN));
        counts.sort_unstable_by_key(|(key, count)| (Reverse(count.accesses), *key));
        let seconds = self.seconds.min(WINDOW_SECONDS + self.seconds % WINDOW_SECONDS);
        // On average, half of the current second has passed.
        let half_seconds = 2 * seconds + 1;
        let hottest = counts.into_iter().take(ROWS_MAX).map(|(key, count)| HotKey {
            key: key.clone(),
            per_minute: count.accesses * 120 / half_seconds,
        });
        hottest.collect()
    }
}

#[cfg(test)]
mod tests {
    use stdx::Prng;

    use super::*;

    /// Runs a second in which one request in 20 is for the key `hot`. Returns the samples.
    fn run_second(keys: &mut HotKeys, requests: u32, prng: &mut Prng) -> u32 {
        for _ in 0..requests {
            if prng.below(keys.period.into()) == 0 {
                let key =
                    if prng.chance(1, 20) { "hot".into() } else { prng.below(1 << 30).to_string() };
                keys.add(key.as_bytes(), keys.period);
            }
        }
        let samples = keys.samples;
        keys.tick();
        samples
    }

    #[test]
    fn a_hot_key_is_found_at_any_load_with_few_samples_and_then_forgotten() {
        let (mut keys, mut prng) = (HotKeys::default(), Prng::from_seed(90));
        for requests in [100, 100_000, 2_000] {
            let samples = (0..15).map(|_| run_second(&mut keys, requests, &mut prng));
            assert!(samples.skip(2).max() < Some(1_100));
            let (hottest, expected) = (keys.hottest(), u64::from(requests) * 3);
            assert_eq!((hottest.len(), &hottest[0].key[..]), (1, &b"hot"[..]));
            assert!((expected / 2..expected * 2).contains(&hottest[0].per_minute), "{hottest:?}");
            assert!(keys.windows.iter().all(|it| it.len() <= KEYS_MAX));
        }
        (0..10).for_each(|_| keys.tick());
        assert_eq!((keys.hottest(), keys.period), (Vec::new(), 1));
        assert_eq!(keys.used_keys, [b"hot"]);
    }
}
