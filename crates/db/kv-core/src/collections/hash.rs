//! The storage of a hash, with the deadlines of its fields.
//!
//! | Map | Key | Value |
//! | --- | --- | --- |
//! | 0 | the [`Dictionary`] of fields | the field's value |
//! | 1 | a field that expires | its deadline |
//! | 2 | that deadline, then the field | |
//!
//! Deadlines are big-endian Unix timestamps, which stay valid when the hash moves to another group.
//! The collection's *alarm*, a replicated timer, is set to the earliest one. An alarm removes a
//! bounded number of fields, so the rest are *due* for a while: stored, but hidden.

use core::ops::Range;

use super::dictionary::Dictionary;
use super::{Collection, Direction, Done, Failure, Keyspace, Map};
use crate::limits::ALARM_ELEMENTS_MAX;
use crate::value::Kind;

#[derive(Clone, Copy)]
pub(super) struct Hash<'a> {
    key: &'a [u8],
    pub(super) fields: Dictionary,
}

/// The fields that are not due, addressed by their own ranks.
pub(super) struct LiveFields {
    fields: Dictionary,
    /// For each due field in the order of the dictionary, the number of live fields before it.
    gaps: Vec<u64>,
}

impl<'a> Hash<'a> {
    pub(super) const fn new(key: &'a [u8], collection: Collection) -> Self {
        let fields = Dictionary(collection);
        Self { key, fields }
    }

    pub(super) fn open(
        keyspace: &mut Keyspace<'_>,
        key: &'a [u8],
    ) -> Result<Option<Self>, Failure> {
        Ok(keyspace.open(key, Kind::Hash)?.map(|it| Self::new(key, it)))
    }

    pub(super) fn open_or_create(
        keyspace: &mut Keyspace<'_>,
        key: &'a [u8],
    ) -> Result<Self, Failure> {
        Ok(Self::new(key, keyspace.open_or_create(key, Kind::Hash)?))
    }

    pub(super) fn len(self, keyspace: &mut Keyspace<'_>) -> Result<u64, Failure> {
        let due = self.due_count(keyspace)?;
        Ok(self.fields.len(keyspace).saturating_sub(due))
    }

    pub(super) fn contains(
        self,
        keyspace: &mut Keyspace<'_>,
        field: &[u8],
    ) -> Result<bool, Failure> {
        Ok(!self.is_due(keyspace, field)? && self.fields.contains(keyspace, field)?)
    }

    pub(super) fn get(
        self,
        keyspace: &mut Keyspace<'_>,
        field: &[u8],
    ) -> Result<Option<Vec<u8>>, Failure> {
        if self.is_due(keyspace, field)? {
            return Ok(None);
        }
        self.fields.get(keyspace, field)
    }

    /// Sets a field and keeps its deadline. Returns true if it is new.
    pub(super) fn update(
        self,
        keyspace: &mut Keyspace<'_>,
        field: &[u8],
        value: &[u8],
    ) -> Result<bool, Failure> {
        if self.is_due(keyspace, field)? {
            self.erase(keyspace, field)?;
            keyspace.notify(b'h', "hexpired", self.key);
        }
        self.fields.put(keyspace, field, value)
    }

    /// Sets a field and removes its deadline. Returns true if it is new.
    pub(super) fn set(
        self,
        keyspace: &mut Keyspace<'_>,
        field: &[u8],
        value: &[u8],
    ) -> Result<bool, Failure> {
        let is_new = self.update(keyspace, field, value)?;
        self.set_deadline(keyspace, field, None)?;
        Ok(is_new)
    }

    /// Removes a field. Returns true if it existed.
    pub(super) fn remove(self, keyspace: &mut Keyspace<'_>, field: &[u8]) -> Result<bool, Failure> {
        let existed = !self.is_due(keyspace, field)? && self.erase(keyspace, field)?;
        // The key must not outlive its last live field.
        if existed && self.len(keyspace)? == 0 {
            self.expire(keyspace)?;
        }
        Ok(existed)
    }

    pub(super) fn has_deadlines(self, keyspace: &Keyspace<'_>) -> bool {
        keyspace.len(self.deadlines()) > 0
    }

    pub(super) fn deadline(
        self,
        keyspace: &mut Keyspace<'_>,
        field: &[u8],
    ) -> Result<Option<u64>, Failure> {
        if !self.has_deadlines(keyspace) {
            return Ok(None);
        }
        let stored = keyspace.get(self.deadlines(), field)?;
        stored.map(|it| Ok(split_deadline(&it)?.0)).transpose()
    }

    /// Sets or removes the deadline of an existing field.
    pub(super) fn set_deadline(
        self,
        keyspace: &mut Keyspace<'_>,
        field: &[u8],
        deadline: Option<u64>,
    ) -> Done {
        let old = self.deadline(keyspace, field)?;
        if old == deadline {
            return Ok(());
        }
        let queued = |deadline: u64| [&deadline.to_be_bytes()[..], field].concat();
        if let Some(old) = old {
            keyspace.remove(self.queue(), &queued(old))?;
        }
        if let Some(deadline) = deadline {
            keyspace.put(self.deadlines(), field, &deadline.to_be_bytes())?;
            keyspace.put(self.queue(), &queued(deadline), &[])?;
        } else {
            keyspace.remove(self.deadlines(), field)?;
        }
        self.schedule(keyspace)
    }

    pub(super) fn is_due(self, keyspace: &mut Keyspace<'_>, field: &[u8]) -> Result<bool, Failure> {
        let now_ms = date_ms(keyspace);
        Ok(self.deadline(keyspace, field)?.is_some_and(|at| at <= now_ms))
    }

    /// Takes time linear in the number of due fields.
    pub(super) fn live(self, keyspace: &mut Keyspace<'_>) -> Result<LiveFields, Failure> {
        let (fields, mut gaps) = (self.fields, Vec::new());
        for field in self.due_fields(keyspace, u64::MAX)? {
            gaps.extend(fields.rank(keyspace, &field)?);
        }
        gaps.sort_unstable();
        (0..).zip(&mut gaps).for_each(|(due, rank)| *rank -= due);
        Ok(LiveFields { fields, gaps })
    }

    /// Removes due fields: all if no other field is left, and otherwise a bounded number.
    pub(super) fn expire(self, keyspace: &mut Keyspace<'_>) -> Done {
        let (due, stored) = (self.due_count(keyspace)?, self.fields.len(keyspace));
        if due > 0 {
            keyspace.notify(b'h', "hexpired", self.key);
        }
        if due == stored {
            for map in [self.fields.map(), self.deadlines(), self.queue()] {
                keyspace.remove_range(map, 0..stored)?;
            }
        }
        for field in self.due_fields(keyspace, ALARM_ELEMENTS_MAX)? {
            self.erase(keyspace, &field)?;
        }
        self.schedule(keyspace)
    }

    fn schedule(self, keyspace: &mut Keyspace<'_>) -> Done {
        let earliest = match keyspace.nth(self.queue(), 0)? {
            Some((key, _)) => split_deadline(&key)?.0,
            None => 0,
        };
        keyspace.set_alarm(self.fields.0, earliest)
    }

    const fn deadlines(self) -> Map {
        self.fields.0.map(1)
    }

    const fn queue(self) -> Map {
        self.fields.0.map(2)
    }

    fn erase(self, keyspace: &mut Keyspace<'_>, field: &[u8]) -> Result<bool, Failure> {
        self.set_deadline(keyspace, field, None)?;
        self.fields.remove(keyspace, field)
    }

    fn due_count(self, keyspace: &mut Keyspace<'_>) -> Result<u64, Failure> {
        if keyspace.len(self.queue()) == 0 {
            return Ok(0);
        }
        let next_ms = date_ms(keyspace).saturating_add(1);
        Ok(keyspace.rank(self.queue(), &next_ms.to_be_bytes())?.0)
    }

    fn due_fields(self, keyspace: &mut Keyspace<'_>, limit: u64) -> Result<Vec<Vec<u8>>, Failure> {
        let (count, mut fields) = (self.due_count(keyspace)?.min(limit), Vec::new());
        if count > 0 {
            keyspace.scan(self.queue(), 0..count, Direction::Forward, |key, _| {
                fields.extend(split_deadline(key).map(|(_, field)| field.to_vec()));
                true
            })?;
        }
        Ok(fields)
    }
}

impl LiveFields {
    /// Visits the fields and values in a range of ranks, until `visit` returns false.
    pub(super) fn scan(
        &self,
        keyspace: &mut Keyspace<'_>,
        ranks: Range<u64>,
        mut visit: impl FnMut(&[u8], &[u8]) -> bool,
    ) -> Done {
        let skipped = self.gaps.partition_point(|gap| *gap <= ranks.start);
        let within = self.gaps[skipped..].partition_point(|gap| *gap < ranks.end);
        let mut gaps = self.gaps[skipped..].iter().peekable();
        let end = ranks.end.saturating_add((skipped + within) as u64);
        let mut rank = ranks.start;
        self.fields.scan(keyspace, rank + skipped as u64..end, |field, value| {
            if gaps.next_if(|gap| **gap == rank).is_some() {
                return true;
            }
            rank += 1;
            visit(field, value)
        })
    }
}

/// The replicated date, in milliseconds since 1970.
pub(super) fn date_ms(keyspace: &Keyspace<'_>) -> u64 {
    let time = keyspace.time();
    time.date_of(time.now_ms())
}

fn split_deadline(bytes: &[u8]) -> Result<(u64, &[u8]), Failure> {
    let (deadline, rest) = bytes.split_first_chunk().ok_or(Failure::CORRUPT)?;
    Ok((u64::from_be_bytes(*deadline), rest))
}
