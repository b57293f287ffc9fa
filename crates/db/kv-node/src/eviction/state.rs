//! What one node knows of `maxmemory`: the settings, its clients' accesses, and the last decision.

use core::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use core::time::Duration;

use kv_core::Batch;
use kv_core::eviction::{AccessTable, Limit, Pressure, Usage, hash_key, is_limited};
use parking_lot::{Mutex, RwLock};
use stdx::{GroupId, Instant, LogIndex};
use thiserror::Error;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use crate::clock;

/// A decision that writes must wait lapses unless it is repeated within this time.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// A decision is overdue after this time, which exceeds the evictor's longest pause.
const OVERDUE_MS: u64 = 120;

/// The data that the access table covers without a limit: a million keys, in 8 MiB.
const UNLIMITED_DATA_BYTES: u64 = 64 << 20;

/// A write was refused, and did not run.
#[derive(Clone, Copy, Debug, Error)]
#[error("the data exceeds maxmemory, and no key can be evicted: delete keys, or raise the limit")]
pub struct OverLimit;

/// A node's part in eviction.
#[derive(Debug, Default)]
pub struct Eviction {
    pub(crate) limit: watch::Sender<Limit>,
    accesses: RwLock<Option<AccessTable>>,
    /// Whether there is a table, so that a request takes no lock otherwise.
    is_recording: AtomicBool,
    /// When the table was allocated.
    recording_since_ms: AtomicU64,
    /// A client has asked for an idle time, so accesses are recorded under any policy.
    is_inspected: AtomicBool,
    pressure: AtomicU64,
    decided: Notify,
    decided_at_ms: AtomicU64,
    /// One more than the bytes that may still be written under that decision; 0 for any number.
    credit: AtomicU64,
    used_bytes: AtomicU64,
    pub(crate) evicted_keys: AtomicU64,
    /// When this node last reported its sizes, and how far the groups that it led had applied.
    pub(crate) reported: Mutex<Option<(Instant, Positions)>>,
    /// Ends the evictor's quiescence.
    pub(crate) measure: Notify,
}

/// Groups, and the index of the last entry that each has applied.
pub(super) type Positions = Vec<(GroupId, LogIndex)>;

impl Eviction {
    /// The cluster's settings.
    pub fn limit(&self) -> Limit {
        *self.limit.borrow()
    }

    /// The size that is compared with the limit; `None` if there is no limit.
    pub fn used_bytes(&self) -> Option<u64> {
        (self.limit().bytes > 0).then(|| self.used_bytes.load(Ordering::Relaxed))
    }

    /// The keys that were evicted in the whole cluster.
    pub fn evicted_keys(&self) -> u64 {
        self.evicted_keys.load(Ordering::Relaxed)
    }

    /// What happens to a command that adds data.
    #[inline]
    pub fn pressure(&self) -> Pressure {
        Pressure::from_number(self.pressure.load(Ordering::Acquire))
    }

    /// Waits for the next decision, if the current one is [`Pressure::Wait`].
    pub async fn wait(&self) {
        let decided = self.decided.notified();
        if self.pressure() == Pressure::Wait && timeout(SILENCE_MAX, decided).await.is_err() {
            self.set_pressure(Pressure::Admit);
        }
    }

    /// Counts the bytes of a batch. If they may have overrun the limit and the next decision is
    /// overdue, as while the evicting node is replaced, later writes wait for that decision.
    #[inline]
    pub(crate) fn count_write(&self, bytes: usize) {
        if self.credit.load(Ordering::Relaxed) != 0 {
            self.spend_credit(bytes as u64, now_ms());
        }
    }

    fn spend_credit(&self, bytes: u64, now_ms: u64) {
        let age_ms = now_ms.saturating_sub(self.decided_at_ms.load(Ordering::Relaxed));
        // The credit ends with the wait, so that writes resume if no node decides at all.
        let least = u64::from(age_ms < OVERDUE_MS);
        let spend = |left: u64| (left != 0).then(|| left.saturating_sub(bytes).max(least));
        let before = self.credit.fetch_update(Ordering::Relaxed, Ordering::Relaxed, spend);
        if before.is_ok_and(|left| spend(left) == Some(0)) {
            self.pressure.fetch_max(Pressure::Wait as u64, Ordering::Release);
        }
    }

    fn renew_credit(&self, limit: Limit, used_bytes: u64) {
        let credit = limit.credit(used_bytes).map_or(0, |bytes| bytes.saturating_add(1));
        self.decided_at_ms.store(now_ms(), Ordering::Relaxed);
        self.credit.store(credit, Ordering::Relaxed);
    }

    /// Admits a client's commands: waits while eviction catches up with those that add data, and
    /// records the accesses of all. The Redis frontend does both by its table of commands instead.
    ///
    /// # Errors
    ///
    /// When a command adds data, and nothing can be evicted.
    pub async fn admit(&self, batch: &Batch) -> Result<(), OverLimit> {
        while self.pressure_on(batch) == Pressure::Wait {
            self.wait().await;
        }
        self.check(batch)?;
        if self.is_recording() {
            let mut keys = Vec::new();
            batch.each().for_each(|(command, _)| command.for_each_key(&mut |key| keys.push(key)));
            self.touch(keys.into_iter());
        }
        Ok(())
    }

    /// Checks, without waiting, that commands are not refused.
    ///
    /// # Errors
    ///
    /// As [`Self::admit`].
    pub fn check(&self, batch: &Batch) -> Result<(), OverLimit> {
        if self.pressure_on(batch) == Pressure::Refuse { Err(OverLimit) } else { Ok(()) }
    }

    /// Whether [`Self::admit`] has any effect at present.
    #[inline]
    pub fn is_active(&self) -> bool {
        self.is_recording() || self.pressure() != Pressure::Admit
    }

    /// Whether some commands are refused at present.
    #[inline]
    pub fn is_refusing(&self) -> bool {
        self.pressure() == Pressure::Refuse
    }

    fn pressure_on(&self, batch: &Batch) -> Pressure {
        let pressure = self.pressure();
        let applies = pressure != Pressure::Admit && batch.each().any(|it| is_limited(&it.0));
        if applies { pressure } else { Pressure::Admit }
    }

    /// Waits while `used_bytes` has outrun eviction, unless nothing can be evicted. Returns true if
    /// it had. During a backlog it waits for one round only. The caller must limit the time.
    pub(crate) async fn catch_up(&self, used_bytes: impl Fn() -> u64) -> bool {
        let (mut was_overrun, mut had_backlog) = (false, false);
        loop {
            let (decided, limit) = (self.decided.notified(), self.limit());
            if limit.bytes == 0 || !limit.is_overrun(used_bytes()) {
                return was_overrun;
            }
            if self.is_refusing() || had_backlog {
                return true;
            }
            had_backlog = self.pressure() == Pressure::Admit
                && limit.is_overrun(self.used_bytes.load(Ordering::Relaxed));
            was_overrun = true;
            decided.await;
        }
    }

    /// Whether [`Self::touch`] has an effect.
    #[inline]
    pub fn is_recording(&self) -> bool {
        self.is_recording.load(Ordering::Relaxed)
    }

    /// Records an access to each key.
    pub fn touch<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) {
        if !self.is_recording() {
            return;
        }
        let (accesses, now_ms) = (self.accesses.read(), now_ms());
        if let Some(table) = accesses.as_ref() {
            keys.for_each(|key| table.touch(hash_key(key), now_ms));
        }
    }

    /// The decayed count of accesses to a key at this node; `None` without an LFU policy.
    pub fn frequency(&self, key: &[u8]) -> Option<u64> {
        self.limit().policy.is_lfu().then(|| self.usage(&[hash_key(key)])[1])
    }

    /// A lower bound on the idle time of a hashed key, and its count. Recording slows every
    /// request, so unless the policy needs it, it begins with the first call.
    pub(crate) fn inspect(&self, hash: u64) -> Usage {
        if !self.limit().policy.is_lfu() && !self.is_inspected.swap(true, Ordering::Relaxed) {
            self.fit_table();
        }
        let (accesses, now_ms) = (self.accesses.read(), now_ms());
        let recorded_ms = now_ms.saturating_sub(self.recording_since_ms.load(Ordering::Relaxed));
        accesses.as_ref().map_or(Usage { idle_ms: 0, count: 0 }, |table| Usage {
            idle_ms: table.idle_ms_min(hash, now_ms).min(recorded_ms),
            count: table.usage(hash, now_ms).count,
        })
    }

    /// The idle time and the count of each hashed key.
    pub(crate) fn usage(&self, hashes: &[u64]) -> Vec<u64> {
        let (accesses, now_ms) = (self.accesses.read(), now_ms());
        let of = |hash: &u64| accesses.as_ref().map_or(Usage::NEVER, |it| it.usage(*hash, now_ms));
        hashes.iter().map(of).flat_map(|it| [it.idle_ms, it.count]).collect()
    }

    /// Takes the settings. New ones void the last decision.
    pub(crate) fn configure(&self, new: Limit) {
        self.limit.send_if_modified(|limit| {
            let has_changed = core::mem::replace(limit, new) != new;
            if has_changed {
                self.renew_credit(new, new.bytes);
                self.set_pressure(Pressure::Admit);
            }
            has_changed
        });
    }

    /// Allocates or frees the access table as the settings need. Too slow for the Raft thread.
    pub(crate) fn fit_table(&self) {
        let mut accesses = self.accesses.write();
        let limit = self.limit();
        let is_needed = limit.needs_usage() || self.is_inspected.load(Ordering::Relaxed);
        let bytes = if limit.bytes == 0 { UNLIMITED_DATA_BYTES } else { limit.bytes };
        if !is_needed || !accesses.as_ref().is_some_and(|it| it.covers(bytes)) {
            *accesses = is_needed.then(|| AccessTable::new(bytes));
            self.recording_since_ms.store(now_ms(), Ordering::Relaxed);
        }
        self.is_recording.store(accesses.is_some(), Ordering::Relaxed);
    }

    /// Takes the evicting node's decision, unless that was made under other settings.
    pub(crate) fn decide(&self, [version, pressure, used_bytes, evicted_keys]: [u64; 4]) {
        self.used_bytes.store(used_bytes, Ordering::Relaxed);
        self.evicted_keys.fetch_max(evicted_keys, Ordering::Relaxed);
        // The borrow excludes `configure`.
        let limit = self.limit.borrow();
        if limit.version == version {
            self.renew_credit(*limit, used_bytes);
            self.set_pressure(Pressure::from_number(pressure));
        }
    }

    /// Some node's data has changed since the last measurement.
    pub(crate) fn request_measurement(&self) {
        self.measure.notify_one();
    }

    fn set_pressure(&self, pressure: Pressure) {
        self.pressure.store(pressure as u64, Ordering::Release);
        self.decided.notify_waiters();
    }
}

fn now_ms() -> u64 {
    clock::now().as_nanos() / 1_000_000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_beyond_the_credit_wait_once_for_an_overdue_decision() {
        let eviction = Eviction::default();
        eviction.configure(Limit { bytes: 1_000, ..Limit::default() });
        let after = |age_ms: u64, bytes: u64| {
            eviction.spend_credit(bytes, eviction.decided_at_ms.load(Ordering::Relaxed) + age_ms);
            eviction.pressure()
        };
        let decide = |pressure: Pressure, used| eviction.decide([0, pressure as u64, used, 0]);
        decide(Pressure::Admit, 600);
        assert_eq!([after(9_000, 500), after(9_000, 1)], [Pressure::Admit, Pressure::Wait]);
        // The wait lapses.
        eviction.set_pressure(Pressure::Admit);
        assert_eq!(after(9_000, 9_000), Pressure::Admit);
        decide(Pressure::Admit, 1_000);
        let pressures = [after(OVERDUE_MS - 1, 9_000), after(OVERDUE_MS, 1)];
        assert_eq!(pressures, [Pressure::Admit, Pressure::Wait]);
        decide(Pressure::Refuse, 1_001);
        assert_eq!(after(9_000, 9_000), Pressure::Refuse);
    }
}
