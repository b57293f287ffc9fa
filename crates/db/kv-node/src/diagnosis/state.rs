//! What a node records all the time.

use core::cell::Cell;
use core::sync::atomic::{AtomicU32, Ordering};
use std::collections::{BTreeMap, VecDeque};

use kv_core::{Batch, SlotSet};
use parking_lot::Mutex;
use stdx::GroupId;

use super::executions::Execution;
use super::hot_keys::HotKeys;
use super::report::{ErrorCount, Flush, ROWS_MAX};
use super::timeline::Timeline;
use crate::clock;
use crate::visitors::Frontend;

/// The keys of one request that are sampled.
const SAMPLED_KEYS_MAX: usize = 64;

/// Scripts can invent kinds of errors, so their number and length are limited, as in Redis.
const ERROR_KINDS_MAX: usize = 128;
const ERROR_KIND_BYTES_MAX: usize = 32;

const FLUSHES_MAX: usize = 256;

thread_local! {
    /// A xorshift generator. Counting requests instead would follow the rhythm of a client.
    static RANDOM: Cell<u32> = const { Cell::new(0x9e37_79b9) };
}

/// Takes the frontends' samples and errors.
#[derive(Debug, Default)]
pub struct Recorder {
    /// [`HotKeys::period`] less one, so that a request which is not sampled takes no lock.
    mask: AtomicU32,
    pub(crate) hot_keys: Mutex<HotKeys>,
    errors: Mutex<Vec<ErrorCount>>,
    /// Those of all nodes, in the order of their arrival, each with its number in that order.
    flushes: Mutex<VecDeque<(u64, Flush)>>,
    /// The latest long ones.
    pub(crate) executions: Mutex<VecDeque<Execution>>,
    pub(crate) timeline: Mutex<Timeline>,
    pub(crate) cpu_percent: Mutex<Option<u64>>,
}

impl Recorder {
    /// Decides whether the next requests are sampled. If so, returns the period for [`Self::add`].
    #[inline]
    #[must_use]
    pub fn draw(&self) -> Option<u32> {
        let mut random = RANDOM.get();
        random ^= random << 13;
        random ^= random >> 17;
        random ^= random << 5;
        RANDOM.set(random);
        let mask = self.mask.load(Ordering::Relaxed);
        (random & mask == 0).then_some(mask + 1)
    }

    /// Takes the slots of each group in a new configuration. Sampling them would miss moves.
    pub(crate) fn note_slots(&self, at_ms: u64, slots: BTreeMap<GroupId, SlotSet>) {
        self.timeline.lock().observe_slots(at_ms, slots);
    }

    /// Adds the keys of a sampled request.
    pub fn add<'k>(&self, period: u32, keys: impl Iterator<Item = &'k [u8]>) {
        let mut hot_keys = self.hot_keys.lock();
        keys.take(SAMPLED_KEYS_MAX).for_each(|key| hot_keys.add(key, period));
        self.mask.store(hot_keys.period - 1, Ordering::Relaxed);
    }

    /// Samples an access to each key.
    #[inline]
    pub fn sample<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) {
        for key in keys {
            if let Some(period) = self.draw() {
                self.add(period, [key].into_iter());
            }
        }
    }

    /// Samples the accesses of some commands.
    #[inline]
    pub fn sample_batch(&self, batch: &Batch) {
        let Some(period) = self.draw() else { return };
        for (command, _) in batch.each() {
            let mut keys = Vec::new();
            command.for_each_key(&mut |key| keys.push(key));
            self.add(period, keys.into_iter());
        }
    }

    /// Ends a second.
    pub(super) fn tick(&self) {
        let mut hot_keys = self.hot_keys.lock();
        hot_keys.tick();
        self.mask.store(hot_keys.period - 1, Ordering::Relaxed);
    }

    /// Counts an error reply by its first word.
    #[cold]
    pub fn count_error(&self, frontend: Frontend, text: &[u8]) {
        let length =
            text.iter().take_while(|it| it.is_ascii_alphanumeric() || **it == b'_').count();
        let word = str::from_utf8(&text[..length]).unwrap_or_default();
        let mut kind = if (1..=ERROR_KIND_BYTES_MAX).contains(&length) { word } else { "ERR" };
        let (protocol, last_ms) = (frontend.name(), clock::wall_nanos() / 1_000_000);
        let mut errors = self.errors.lock();
        let is = |it: &ErrorCount, kind: &str| it.kind == kind && it.protocol == protocol;
        if errors.len() >= ERROR_KINDS_MAX && !errors.iter().any(|it| is(it, kind)) {
            kind = "ERR";
        }
        match errors.iter_mut().find(|it| is(it, kind)) {
            Some(known) => (known.count, known.last_ms) = (known.count + 1, last_ms),
            None => errors.push(ErrorCount {
                protocol: protocol.to_owned(),
                kind: kind.to_owned(),
                count: 1,
                last_ms,
            }),
        }
    }

    /// The error replies of all frontends.
    #[must_use]
    pub fn errors(&self) -> Vec<ErrorCount> {
        self.errors.lock().clone()
    }

    /// Forgets a frontend's error replies.
    pub fn reset_errors(&self, frontend: Frontend) {
        self.errors.lock().retain(|it| it.protocol != frontend.name());
    }

    pub(crate) fn add_execution(&self, execution: Execution) {
        let mut executions = self.executions.lock();
        if executions.len() == ROWS_MAX {
            executions.pop_front();
        }
        executions.push_back(execution);
    }

    pub(crate) fn add_flush(&self, flush: Flush) {
        let mut flushes = self.flushes.lock();
        let number = flushes.back().map_or(0, |it| it.0 + 1);
        if flushes.len() == FLUSHES_MAX {
            flushes.pop_front();
        }
        flushes.push_back((number, flush));
    }

    /// The flushes that have arrived from this number on, with their numbers.
    pub(crate) fn flushes_from(&self, first: u64) -> Vec<(u64, Flush)> {
        self.flushes.lock().iter().filter(|it| it.0 >= first).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_counted_by_their_first_word_and_their_kinds_are_bounded() {
        let recorder = Recorder::default();
        for text in ["OOM no room", "OOM\r\n", "<b> x", &"LONG".repeat(9)] {
            recorder.count_error(Frontend::Redis, text.as_bytes());
        }
        let counts = Vec::from_iter(recorder.errors().into_iter().map(|it| (it.kind, it.count)));
        assert_eq!(counts, [("OOM".to_owned(), 2), ("ERR".to_owned(), 2)]);
        (0..500).for_each(|it| recorder.count_error(Frontend::Redis, format!("E{it}").as_bytes()));
        let errors = recorder.errors();
        assert_eq!((errors.len(), errors.iter().map(|it| it.count).sum()), (ERROR_KINDS_MAX, 504));
    }
}
