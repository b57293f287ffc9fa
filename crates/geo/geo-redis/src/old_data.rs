//! Generation zero: the records of releases up to `76200ece`, and their meaning.
//!
//! No command creates them. They cannot be converted at open, because other regions may hold writes
//! to them that have not arrived.
//!
//! Their registers store no deadline. That is in the key's *expiry record*, a last-writer-wins
//! register, which may hold the shorter of two concurrent deadlines. Claims can only extend it, so
//! reads look at them only once it has passed.

mod reclaim;
mod renewal;

use geo_core::{EXPIRY_PREFIX, Kind, Space, Time, split_text};

use crate::keyspace::Keyspace;
use crate::lifetime::{Claim, FOREVER, claim_name};
use crate::name::{Name, concat};
use crate::view::{Cell, Head, View};
pub(crate) use reclaim::{Backdater, evict_zero};

/// The deadline in a claim that only supersedes others.
const NO_CLAIM: i64 = i64::MIN;

impl<'a> View<'a> {
    /// Whether the deadline of a key's generation zero has passed. Its registers remain until they
    /// are reclaimed.
    fn is_expired(self, key: &[u8]) -> bool {
        self.get_expiry(key).is_some() && self.has_expired(key, self.head(key))
    }

    #[inline]
    fn has_expired(self, key: &[u8], head: Head<'_>) -> bool {
        let has_passed = |deadline: &i64| *deadline < self.now_ms;
        let recorded = head.recorded_deadline().filter(has_passed);
        recorded.and_then(|_| self.deadline_of(key, head)).filter(has_passed).is_some()
    }

    /// The deadline of generation zero: the recorded one, extended by claims.
    pub(crate) fn deadline_of(self, key: &[u8], head: Head<'_>) -> Option<i64> {
        self.extend(key, head.recorded_deadline()?)
    }

    /// The deadline of a key's generation zero, in Unix milliseconds.
    pub(crate) fn zero_deadline(self, key: &[u8]) -> Option<i64> {
        self.get_expiry(key)?;
        self.deadline_of(key, self.head(key))
    }

    /// A key's value register, if it stores no deadline. A renewal may hide it.
    fn plain_value(self, key: &[u8]) -> Option<Cell<'a>> {
        let is_plain = |value| split_text(value).1.is_none();
        self.get(Space::Value, key).filter(|cell| cell.value.is_some_and(is_plain))
    }

    /// A key's expiry record, even if it is cancelled or hidden.
    #[inline]
    pub(crate) fn get_expiry(self, key: &[u8]) -> Option<Cell<'a>> {
        self.has(Kind::Expiry).then(|| self.get(Space::Wish, &expiry_name(key)))?
    }

    /// The claims on generation zero.
    fn claims(self, key: &[u8]) -> Vec<Claim<'a>> {
        let mut claims = self.all_claims(key);
        claims.retain(|it| it.generation == Time::ZERO);
        claims
    }

    /// The longest of a recorded deadline and those concurrent with it; `None` if one is unlimited.
    fn extend(self, key: &[u8], recorded_ms: i64) -> Option<i64> {
        let claims = self.claims(key);
        // A later `SET` has replaced the key together with its expiry.
        let replaced = self.plain_value(key).map_or(Time::ZERO, |it| it.time);
        let valid =
            claims.iter().filter(|it| it.cell.time > replaced && !it.is_superseded(&claims));
        match valid.map(|it| it.deadline_ms).max() {
            Some(FOREVER) if recorded_ms != FOREVER => None,
            longest => longest.max(Some(recorded_ms)),
        }
    }
}

impl Head<'_> {
    /// The deadline in the expiry record, which claims may extend. A later value cancels it,
    /// unless that stores a deadline of its own.
    fn recorded_deadline(self) -> Option<i64> {
        let expiry = self.expiry?;
        if self.stored_ms.is_none() && self.value.is_some_and(|value| value.time > expiry.time) {
            return None;
        }
        Some(i64::from_le_bytes(expiry.value?.try_into().ok()?))
    }
}

impl Keyspace<'_> {
    /// Sets the deadline of generation zero.
    pub(crate) fn expire_zero(&mut self, key: &[u8], deadline_ms: i64) {
        self.claim(key, deadline_ms, false);
        self.record_expiry(key, Some(deadline_ms));
    }

    /// Removes the expiry of generation zero, also against concurrent ones.
    pub(crate) fn persist_zero(&mut self, key: &[u8]) {
        if self.view_without_values().get_expiry(key).is_some() {
            self.claim(key, FOREVER, false);
            self.record_expiry(key, None);
        }
    }

    /// Drops the expiry of a key that no longer exists.
    pub(crate) fn drop_expiry(&mut self, key: &[u8]) {
        if !self.view_without_values().claims(key).is_empty() {
            self.claim(key, NO_CLAIM, false);
        }
        self.record_expiry(key, None);
    }

    fn record_expiry(&mut self, key: &[u8], deadline_ms: Option<i64>) {
        let value = deadline_ms.map(i64::to_le_bytes);
        self.write(Space::Wish, &expiry_name(key), value.as_ref().map(|it| &it[..]));
    }

    /// Writes this writer's claim, which supersedes all that it has.
    pub(crate) fn claim(&mut self, key: &[u8], deadline_ms: i64, is_deletion: bool) {
        let writer = self.replica.writer().to_be_bytes();
        let mut value = [&[u8::from(is_deletion)][..], &deadline_ms.to_le_bytes()].concat();
        let claims = self.view_without_values().claims(key);
        value.extend(claims.iter().filter(|it| it.cell.name != writer).flat_map(|it| it.id()));
        self.write(Space::Wish, &claim_name(key, &writer), Some(&value));
    }
}

#[inline]
fn expiry_name(key: &[u8]) -> Name {
    concat(EXPIRY_PREFIX, key)
}
