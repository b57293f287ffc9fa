//! The context in which a write runs, and the record operations that all data types share.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;

use crate::allowance::Allowance;
use crate::batch::Rules;
use crate::effects::Effect;
use crate::lock::Locks;
use crate::opcode::{Found, Records};
use crate::options::{Condition, Deadline, Expiry};
use crate::remap::Location;
use crate::reply::{Reply, ReplyError};
use crate::table::{Patch, Record, Table};
use crate::time::ClusterTime;
use crate::value::{Kind, Meta};
use crate::versions::Versions;

/// One command being executed.
pub(crate) struct Execution<'t, T> {
    pub(crate) table: &'t mut T,
    pub(crate) time: ClusterTime,
    pub(crate) versions: &'t mut Option<Versions>,
    pub(crate) locks: &'t mut Arc<Locks>,
    pub(crate) allowance: &'t mut Allowance,
    pub(crate) wanted: bool,
}

impl<T: Table> Execution<'_, T> {
    /// Writes a string, or removes it if its deadline has passed. Returns its version; 0 if
    /// removed.
    pub(crate) fn store(
        &mut self,
        key: T::Key<'_>,
        current: Option<Meta>,
        deadline: NewDeadline,
        value: &[u8],
    ) -> Result<u64, T::Error> {
        if deadline == NewDeadline::Past {
            if current.is_some() {
                self.remove(key)?;
            }
            return Ok(0);
        }
        if current.is_some_and(|meta| meta.kind.is_collection()) {
            self.free_pages(key)?;
        }
        let next = Meta {
            kind: Kind::String,
            version: self.next_version(key, current),
            expires_ms: deadline.expires_ms(current),
        };
        self.put_record(key, next, value)?;
        Ok(next.version)
    }

    /// Changes some bytes of an existing string.
    pub(crate) fn patch(
        &mut self,
        key: T::Key<'_>,
        current: Meta,
        patch: Patch<'_>,
    ) -> Result<(), T::Error> {
        let version = current.version + 1;
        if let Some(versions) = self.versions {
            versions.reached(version);
        }
        self.table.patch(key, Meta { version, ..current }, patch)
    }

    /// Changes the deadline of a record of any type.
    pub(crate) fn retime(
        &mut self,
        key: T::Key<'_>,
        current: Meta,
        deadline: NewDeadline,
    ) -> Result<(), T::Error> {
        if deadline == NewDeadline::Past {
            return self.remove(key).map(drop);
        }
        let next = Meta {
            version: current.version + 1,
            expires_ms: deadline.expires_ms(Some(current)),
            ..current
        };
        if let Some(versions) = self.versions {
            versions.reached(next.version);
        }
        self.table.retime(key, next)
    }

    /// Emits a keyspace event. `class` is its letter in `notify-keyspace-events`.
    pub(crate) fn notify(&mut self, class: u8, name: &str, key: T::Key<'_>) {
        let key = T::bytes(key);
        self.table.emit(Effect::Keyspace { class, name, key });
    }

    /// Emits the event of a deadline that was set or removed.
    pub(crate) fn notify_deadline(&mut self, deadline: NewDeadline, key: T::Key<'_>) {
        match deadline {
            NewDeadline::At(_) => self.notify(b'g', "expire", key),
            NewDeadline::Past => self.notify(b'g', "del", key),
            NewDeadline::Never => self.notify(b'g', "persist", key),
            NewDeadline::Same => {}
        }
    }

    /// The version of a key after one more write.
    pub(crate) fn next_version(&self, key: T::Key<'_>, current: Option<Meta>) -> u64 {
        current.map_or_else(|| first(self.versions.as_ref(), T::slot(key)), |meta| meta.version + 1)
    }

    pub(crate) fn put_record(
        &mut self,
        key: T::Key<'_>,
        meta: Meta,
        value: &[u8],
    ) -> Result<(), T::Error> {
        if let Some(versions) = self.versions {
            versions.reached(meta.version);
        }
        self.table.put(key, meta, value)
    }

    pub(crate) fn overwrite(&mut self, key: T::Key<'_>, value: &[u8]) -> Result<(), T::Error> {
        if self.table.has_pages() {
            self.free_pages(key)?;
        }
        overwrite(self.table, self.versions, key, value)
    }

    /// Removes a key. Returns true if it existed.
    pub(crate) fn remove(&mut self, key: T::Key<'_>) -> Result<bool, T::Error> {
        if self.table.has_pages() {
            self.free_pages(key)?;
        }
        self.remove_record(key)
    }

    /// Removes a key without freeing a collection's pages.
    pub(crate) fn remove_record(&mut self, key: T::Key<'_>) -> Result<bool, T::Error> {
        let removed = self.table.remove(key)?;
        if let (Some(version), Some(versions)) = (removed, &mut *self.versions) {
            versions.removed(T::bytes(key), T::slot(key), version);
        }
        Ok(removed.is_some())
    }

    /// The record of a key, wherever a remap has left it.
    #[inline]
    fn find(&mut self, key: &[u8]) -> Result<Option<Found<'_>>, T::Error> {
        let Some(remap) = Versions::remap(self.versions.as_ref()) else {
            return self.page(key);
        };
        let (table, version) = (&mut *self.table, remap.version());
        let stored = |key: &[u8]| table.get(table.key(key)).map(|it| it.map(|it| it.meta));
        Ok(match remap.locate(key, stored)? {
            Location::Settled => self.page(key)?,
            Location::Old(key) => self.page(&key)?.map(|it| (Meta { version, ..it.0 }, it.1)),
            Location::Absent => None,
        })
    }

    /// Resolves an expiry against the entry's time.
    pub(crate) fn resolve(&self, expiry: Expiry) -> Result<NewDeadline, ReplyError> {
        let now_ms = self.time.now_ms();
        let at_ms = match expiry {
            Expiry::Keep => return Ok(NewDeadline::Same),
            Expiry::Clear => return Ok(NewDeadline::Never),
            Expiry::Set(Deadline::At(date_ms)) => self.time.count_at(date_ms),
            Expiry::Set(Deadline::After(span_ms)) => i64::try_from(now_ms)
                .ok()
                .and_then(|now_ms| now_ms.checked_add(span_ms))
                .ok_or(ReplyError::InvalidExpireTime)?,
        };
        Ok(match u64::try_from(at_ms) {
            Ok(at_ms) if at_ms > now_ms => NewDeadline::At(at_ms),
            _ => NewDeadline::Past,
        })
    }
}

impl<T: Table> Records for Execution<'_, T> {
    type Error = T::Error;

    fn time(&self) -> ClusterTime {
        self.time
    }

    fn get(&mut self, key: &[u8]) -> Result<Option<Found<'_>>, T::Error> {
        if self.allowance.hides_expired {
            let now_ms = self.time.now_ms();
            return Ok(self.find(key)?.filter(|(meta, _)| !meta.is_due(now_ms)));
        }
        self.find(key)
    }

    fn page(&mut self, key: &[u8]) -> Result<Option<Found<'_>>, T::Error> {
        let key = self.table.key(key);
        if self.allowance.reply.is_rerun {
            return self.table.get_uncached(key);
        }
        let record = self.table.get(key)?;
        Ok(record.map(|record| (record.meta, Cow::Borrowed(record.value))))
    }

    fn peek_pages(&self, keys: &[&[u8]], visit: &mut dyn FnMut(Option<&[u8]>)) {
        let keys: Vec<_> = keys.iter().map(|key| self.table.key(key)).collect();
        self.table.peek_pages(&keys, visit);
    }

    fn id_salt(&self, key: &[u8]) -> u64 {
        self.next_version(self.table.key(key), None) ^ self.table.id_salt()
    }

    fn floor_if_missing_since(&self, key: &[u8], since: u64) -> Option<u64> {
        self.versions.as_ref().map_or(Some(0), |it| it.floor_if_missing_since(key, since))
    }

    fn allowance(&self) -> usize {
        self.allowance.bytes()
    }

    fn output_bytes_max(&self) -> usize {
        self.allowance.reply_bytes_max(self.table.output_bytes_max())
    }

    fn is_reply_wanted(&self) -> bool {
        self.wanted
    }

    fn rules(&self) -> Rules {
        self.allowance.rules
    }
}

/// A deadline after [`Execution::resolve`].
#[derive(Clone, Copy, Eq, PartialEq)]
pub(crate) enum NewDeadline {
    Same,
    Never,
    At(u64),
    Past,
}

impl NewDeadline {
    /// The record's deadline after the write; 0 means never.
    pub(crate) fn expires_ms(self, current: Option<Meta>) -> u64 {
        match self {
            Self::Same => current.map_or(0, |meta| meta.expires_ms),
            // Used only in comparisons: a deadline in the past is earlier than any other.
            Self::Never | Self::Past => 0,
            Self::At(at_ms) => at_ms,
        }
    }

    pub(crate) fn changes(self, current: Meta) -> bool {
        self == Self::Past || self.expires_ms(Some(current)) != current.expires_ms
    }
}

/// Unconditionally writes a string without a deadline.
#[inline]
pub(crate) fn overwrite<T: Table>(
    table: &mut T,
    versions: &mut Option<Versions>,
    key: T::Key<'_>,
    value: &[u8],
) -> Result<(), T::Error> {
    let version = table.overwrite(key, value, || first(versions.as_ref(), T::slot(key)))?;
    if let Some(versions) = versions {
        versions.reached(version);
    }
    let (class, name, key) = (b'$', "set", T::bytes(key));
    table.emit(Effect::Keyspace { class, name, key });
    Ok(())
}

/// The version with which a new key of a slot begins.
fn first(versions: Option<&Versions>, slot: u16) -> u64 {
    versions.map_or(1, |versions| versions.first(slot))
}

/// The reply if the condition fails.
pub(crate) fn refuse(condition: Condition<'_>, current: Option<Record<'_>>) -> Option<Reply> {
    let version = current.map_or(0, |record| record.meta.version);
    let is_collection = current.is_some_and(|record| record.meta.kind.is_collection());
    let (holds, refusal) = match condition {
        Condition::IfValue(_) | Condition::IfMatches(_) if is_collection => {
            (false, Reply::Error(ReplyError::WrongType))
        }
        Condition::Always => (true, Reply::Nil),
        Condition::IfAbsent => (current.is_none(), Reply::Nil),
        Condition::IfPresent => (current.is_some(), Reply::Nil),
        Condition::IfVersion(expected) => {
            (version == expected, Reply::Error(ReplyError::VersionMismatch { current: version }))
        }
        Condition::IfValue(expected) => (
            current.is_some_and(|record| record.value == expected),
            Reply::Error(ReplyError::ValueMismatch { current: version }),
        ),
        Condition::IfMatches(it) => (it.holds(current.map(|record| record.value)), Reply::Nil),
    };
    (!holds).then_some(refusal)
}

pub(crate) fn string(record: Record<'_>) -> Result<Record<'_>, ReplyError> {
    match record.meta.kind {
        Kind::String => Ok(record),
        _ => Err(ReplyError::WrongType),
    }
}

/// Counts a value that a write returns, and copies it if the reply is wanted.
pub(crate) fn returned(allowance: &mut Allowance, wanted: bool, bytes: &[u8]) -> Option<Bytes> {
    allowance.count_reply(bytes.len());
    wanted.then(|| Bytes::copy_from_slice(bytes))
}

pub(crate) fn integer(length: usize) -> Reply {
    Reply::Integer(i64::try_from(length).expect("lengths and counts in memory fit 63 bits"))
}
