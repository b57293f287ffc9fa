//! The sequential model's state: keys, locks and saved replies. It shares no code with the server.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use kv_proto::kv::v1::operation_result::Result as GrpcResult;

use super::expect::Expect;

/// The documented limits. They are spelled out here, so that a changed constant fails a test.
pub(super) const KEY_BYTES_MAX: usize = 65_472;
pub(super) const VALUE_BYTES_MAX: usize = 16_710_720;
pub(super) const TOKEN_BYTES_MAX: usize = 256;
pub(super) const LOCK_NAME_BYTES_MAX: usize = 1_024;
pub(super) const OWNER_BYTES_MAX: usize = 256;
pub(super) const LOCK_TTL_MS: std::ops::RangeInclusive<u64> = 100..=86_400_000;
pub(super) const MIB: usize = 1 << 20;

/// How far a deadline may differ from the model's. Generated deadlines are hours apart.
pub(super) const SLACK_MS: i64 = 600_000;

#[derive(Clone, Debug)]
pub(super) struct Record {
    pub(super) value: Bytes,
    /// Unix time.
    pub(super) deadline_ms: Option<i64>,
    /// A lower bound until a reply has shown it: a new key starts at its slot's version floor.
    pub(super) version: u64,
    pub(super) is_version_exact: bool,
}

#[derive(Debug, Default)]
pub(super) struct Model {
    /// Some documented limits apply only to a sharded cluster.
    pub(super) is_sharded: bool,
    pub(super) records: BTreeMap<Bytes, Record>,
    /// The last version of every deleted key.
    deleted: BTreeMap<Bytes, u64>,
    /// The owner and fencing token of every held lock.
    pub(super) locks: BTreeMap<Bytes, (Bytes, u64)>,
    /// Every fencing token that was issued, oldest first.
    pub(super) fencing_tokens: Vec<u64>,
    /// Saved RESP replies by user and idempotency key.
    pub(super) saved_replies: BTreeMap<(&'static str, Bytes), Expect>,
    /// Saved gRPC results by session, with their sequence numbers.
    pub(super) saved_results: BTreeMap<Bytes, (u64, GrpcResult)>,
}

/// Why an increment fails.
pub(super) enum IncrementError {
    NotAnInteger,
    Overflow,
}

impl Model {
    pub(super) fn new(is_sharded: bool) -> Self {
        Self { is_sharded, ..Self::default() }
    }

    pub(super) fn value(&self, key: &[u8]) -> Option<Bytes> {
        self.records.get(key).map(|it| it.value.clone())
    }

    pub(super) fn deadline_ms(&self, key: &[u8]) -> Option<i64> {
        self.records.get(key)?.deadline_ms
    }

    /// The version of a key, or a lower bound; 0 if it is missing.
    pub(super) fn version(&self, key: &[u8]) -> u64 {
        self.records.get(key).map_or(0, |it| it.version)
    }

    /// The version that a reply must show. One that is not known yet is learnt from the reply.
    pub(super) fn observe_version(&mut self, key: &[u8], shown: u64) -> u64 {
        if let Some(record) = self.records.get_mut(key)
            && !record.is_version_exact
        {
            record.version = record.version.max(shown);
            record.is_version_exact = true;
        }
        self.version(key)
    }

    /// Notes that a key may have been written once more.
    pub(super) fn blur_version(&mut self, key: &[u8]) {
        if let Some(record) = self.records.get_mut(key) {
            record.is_version_exact = false;
        }
    }

    /// The last version of every key that has existed.
    pub(super) fn versions(&self) -> BTreeMap<Bytes, u64> {
        let stored = self.records.iter().map(|(key, record)| (key.clone(), record.version));
        self.deleted.clone().into_iter().chain(stored).collect()
    }

    /// Notes that all writes to a key since these versions may have been stored as one.
    pub(super) fn merge_writes(&mut self, versions: &BTreeMap<Bytes, u64>) {
        let before = |key: &Bytes| versions.get(key).copied().unwrap_or(0);
        for (key, record) in &mut self.records {
            if record.version > before(key) + 1 {
                (record.version, record.is_version_exact) = (before(key) + 1, false);
            }
        }
        for (key, version) in &mut self.deleted {
            *version = before(key).min(*version);
        }
    }

    /// Writes a key, or deletes it if its deadline has passed.
    pub(super) fn put(&mut self, key: &Bytes, value: Bytes, deadline_ms: Option<i64>) {
        if deadline_ms.is_some_and(|it| it <= now_ms()) {
            self.delete(key);
            return;
        }
        let old = self.records.get(key);
        let floor = self.deleted.get(key).copied().unwrap_or(0);
        let record = Record {
            value,
            deadline_ms,
            version: old.map_or(floor, |it| it.version) + 1,
            is_version_exact: old.is_some_and(|it| it.is_version_exact),
        };
        self.records.insert(key.clone(), record);
    }

    /// Writes a key and keeps its deadline.
    pub(super) fn update(&mut self, key: &Bytes, value: impl Into<Bytes>) {
        self.put(key, value.into(), self.deadline_ms(key));
    }

    /// The new length, or `None` if that would exceed the limit.
    pub(super) fn append(&mut self, key: &Bytes, suffix: &[u8]) -> Option<usize> {
        self.append_within(key, suffix, VALUE_BYTES_MAX)
    }

    pub(super) fn append_within(
        &mut self,
        key: &Bytes,
        suffix: &[u8],
        bytes_max: usize,
    ) -> Option<usize> {
        let old = self.value(key).unwrap_or_default();
        let length = Some(old.len() + suffix.len()).filter(|it| *it <= bytes_max)?;
        self.update(key, [&old, suffix].concat());
        Some(length)
    }

    pub(super) fn increment(&mut self, key: &Bytes, by: i64) -> Result<i64, IncrementError> {
        let old = self.value(key).map_or(Some(0), |it| parse_integer(&it));
        let old = old.ok_or(IncrementError::NotAnInteger)?;
        let sum = old.checked_add(by).ok_or(IncrementError::Overflow)?;
        self.update(key, sum.to_string());
        Ok(sum)
    }

    /// Whether the key existed.
    pub(super) fn delete(&mut self, key: &[u8]) -> bool {
        let removed = self.records.remove_entry(key);
        let removed = removed.map(|(key, record)| self.deleted.insert(key, record.version));
        removed.is_some()
    }

    pub(super) fn clear(&mut self) {
        let records = std::mem::take(&mut self.records).into_iter();
        self.deleted.extend(records.map(|(key, record)| (key, record.version)));
    }

    /// The fencing token that acquiring a lock must return, if it succeeds. A new one is learnt
    /// from the reply, and must exceed all earlier ones.
    pub(super) fn acquire(&mut self, name: &Bytes, owner: &Bytes, shown: u64) -> Option<u64> {
        if let Some((holder, token)) = self.locks.get(name) {
            return (holder == owner).then_some(*token);
        }
        let token = shown.max(self.fencing_tokens.last().map_or(1, |last| last + 1));
        self.fencing_tokens.push(token);
        self.locks.insert(name.clone(), (owner.clone(), token));
        Some(token)
    }

    pub(super) fn is_held(&self, name: &[u8], token: u64) -> bool {
        self.locks.get(name).is_some_and(|(_, it)| *it == token)
    }

    pub(super) fn release(&mut self, name: &[u8], token: u64) -> bool {
        self.is_held(name, token) && self.locks.remove(name).is_some()
    }
}

pub(super) fn now_ms() -> i64 {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    elapsed.as_millis().try_into().unwrap()
}

/// Accepts only the canonical decimal form, as Redis does.
pub(super) fn parse_integer(text: &[u8]) -> Option<i64> {
    let number: i64 = str::from_utf8(text).ok()?.parse().ok()?;
    (number.to_string().as_bytes() == text).then_some(number)
}
