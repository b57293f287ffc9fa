//! The read cache and write buffer that rules work on.
//!
//! A rule is a function of a [`Transaction`]. It reads from an in-memory [`Book`]; a cache miss ends the
//! attempt with [`Halt::Missing`], and the rule runs again once the record is loaded. Its writes
//! are visible to later rules in the batch and are committed with theirs, so many purchases of one
//! item become one write.

use core::any::Any;
use core::fmt;
use std::collections::{BTreeMap, btree_map};
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::journal::Entry;
use crate::key::Key;
use crate::limits::{HELD_MAX, ROUND_RECORDS_AIM};
use crate::notice::{Inbox, News, Notice};
use crate::snapshot::{Image, Snapshot, is_audited};
use crate::{Moment, Party, Refusal};

/// A type of stored record.
pub trait Entity:
    Clone + fmt::Debug + DeserializeOwned + Send + Serialize + Sync + 'static
{
    /// Its identifier within its kind.
    type Id: ?Sized;

    /// The record's key.
    fn key(id: &Self::Id) -> Key;
}

/// Reads a record.
///
/// # Errors
///
/// When it is damaged.
pub fn decode<E: Entity>(key: &str, bytes: &[u8]) -> Result<E, Refusal> {
    serde_json::from_slice(bytes).map_err(|_| Refusal::Damaged(key.into()))
}

type AnyRecord = dyn Any + Send + Sync;

/// A type-erased record.
#[derive(Clone)]
struct Record {
    record: Arc<AnyRecord>,
    encode: fn(&AnyRecord) -> Vec<u8>,
}

impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(&self.encoded()))
    }
}

impl Record {
    fn new<E: Entity>(record: E) -> Self {
        let encode = |any: &AnyRecord| {
            let record = any.downcast_ref::<E>().expect("made of this kind below");
            serde_json::to_vec(record).expect("records have keys that are texts")
        };
        Self { record: Arc::new(record), encode }
    }

    fn encoded(&self) -> Vec<u8> {
        (self.encode)(&*self.record)
    }

    fn read<E: Entity>(&self) -> Arc<E> {
        let record = Arc::clone(&self.record).downcast::<E>();
        record.expect("a key belongs to one kind of record")
    }
}

#[derive(Clone, Debug)]
enum Content {
    Absent,
    Bytes(Vec<u8>),
    Record(Record),
}

#[derive(Clone, Debug)]
struct Versioned {
    /// 0 if the record does not exist.
    version: u64,
    content: Content,
}

/// A record as read from the database.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Loaded {
    /// The record's key.
    pub key: Key,
    /// Its bytes and its version; `None` if it does not exist.
    pub found: Option<(Vec<u8>, u64)>,
}

/// Cached records, as last read from or written to the database.
///
/// A two-generation cache. Used records are in the new generation. When it is full it becomes the
/// old one, and unused records of the previous old one are dropped a few per round, because
/// dropping all at once would stall every request.
#[derive(Debug, Default)]
pub(crate) struct Book {
    new: BTreeMap<Key, Versioned>,
    old: BTreeMap<Key, Versioned>,
    gone: btree_map::IntoIter<Key, Versioned>,
}

impl Book {
    pub(crate) fn load(&mut self, loaded: Loaded) {
        let (content, version) = match loaded.found {
            Some((bytes, version)) => (Content::Bytes(bytes), version),
            None => (Content::Absent, 0),
        };
        self.hold(loaded.key, Versioned { version, content });
    }

    fn hold(&mut self, key: Key, held: Versioned) {
        self.old.remove(&key);
        self.new.insert(key, held);
    }

    fn has(&self, key: &Key) -> bool {
        self.new.contains_key(key) || self.old.contains_key(key)
    }

    fn get(&mut self, key: &Key) -> Option<&mut Versioned> {
        if let Some(held) = self.old.remove(key) {
            self.new.insert(key.clone(), held);
        }
        self.new.get_mut(key)
    }

    pub(crate) fn forget(&mut self, key: &Key) {
        self.new.remove(key);
        self.old.remove(key);
    }

    /// Begins a round, and evicts a few unused records.
    pub(crate) fn begin_round(&mut self) {
        if self.new.len() >= HELD_MAX / 2 {
            let new = core::mem::take(&mut self.new);
            self.gone = core::mem::replace(&mut self.old, new).into_iter();
        }
        // Evict as many records as a round can add.
        self.gone.by_ref().take(ROUND_RECORDS_AIM).for_each(drop);
    }
}

/// The read set and write set of one round.
#[derive(Debug, Default)]
pub(crate) struct Round {
    /// The versions that were read. They must still be current at commit.
    reads: BTreeMap<Key, u64>,
    changes: Changes,
    /// The snapshot that needs before-images of this round's changes.
    snapshot: Option<Arc<Snapshot>>,
}

#[derive(Debug, Default)]
struct Changes {
    writes: BTreeMap<Key, Option<Record>>,
    notices: BTreeMap<Party, Vec<Notice>>,
    journal: Vec<Entry>,
}

/// A round's encoded writes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Written {
    pub(crate) compare: Vec<(Key, u64)>,
    pub(crate) put: Vec<(Key, Vec<u8>)>,
    pub(crate) delete: Vec<Key>,
}

impl Round {
    /// The number of records that it compares or writes.
    pub(crate) fn records(&self) -> usize {
        let Changes { writes, notices, journal } = &self.changes;
        self.reads.len() + writes.len() + notices.len() + journal.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        let Changes { writes, journal, .. } = &self.changes;
        writes.is_empty() && journal.is_empty()
    }

    /// Returns whether the round writes before-images for a snapshot.
    pub(crate) const fn has_snapshot(&self) -> bool {
        self.snapshot.is_some()
    }

    /// Whether the round has ledger entries.
    pub(crate) fn has_entries(&self) -> bool {
        !self.changes.journal.is_empty()
    }

    pub(crate) fn reads(&self) -> impl Iterator<Item = &Key> {
        self.reads.keys()
    }

    /// Encodes the round's writes. `journal` is the key for its ledger entries.
    pub(crate) fn written(&self, journal: Key) -> Written {
        let mut written = Written {
            compare: self.reads.iter().map(|(key, at)| (key.clone(), *at)).collect(),
            ..Written::default()
        };
        for (key, record) in &self.changes.writes {
            match record {
                Some(record) => written.put.push((key.clone(), record.encoded())),
                None => written.delete.push(key.clone()),
            }
        }
        let appended = written.put.len();
        for (party, notices) in &self.changes.notices {
            let last = notices.last().map_or(0, |notice| notice.number);
            written.put.push((Notice::key(party, last), lines(notices)));
        }
        if !self.changes.journal.is_empty() {
            written.put.push((journal, lines(&self.changes.journal)));
        }
        if let Some(snapshot) = &self.snapshot {
            // Notices and ledger entries always get new keys.
            let images = written.put[appended..].iter().map(|(key, _)| {
                let key = Image::key(&(snapshot.id.clone(), key.clone()));
                (key, Record::new(Image(None)).encoded())
            });
            let images: Vec<_> = images.collect();
            written.put.extend(images);
        }
        written
    }

    /// Takes the round's notices, by recipient.
    pub(crate) fn take_notices(&mut self) -> BTreeMap<Party, Vec<Notice>> {
        core::mem::take(&mut self.changes.notices)
    }

    /// Updates the cache with the committed records and their new versions.
    pub(crate) fn settle(self, versions: &BTreeMap<Key, u64>, book: &mut Book) {
        for (key, record) in self.changes.writes {
            let held = match (record, versions.get(&key)) {
                (Some(record), Some(&version)) => {
                    Versioned { version, content: Content::Record(record) }
                }
                (None, _) => Versioned { version: 0, content: Content::Absent },
                (Some(_), None) => {
                    book.forget(&key);
                    continue;
                }
            };
            book.hold(key, held);
        }
    }
}

/// Encodes values as JSON Lines.
pub(crate) fn lines<T: Serialize>(values: &[T]) -> Vec<u8> {
    let mut lines = Vec::new();
    for value in values {
        serde_json::to_writer(&mut lines, value).expect("a vector takes all bytes");
        lines.push(b'\n');
    }
    lines
}

/// Reads [`lines`].
///
/// # Errors
///
/// When a line is damaged.
pub fn read_lines<T: DeserializeOwned>(key: &str, bytes: &[u8]) -> Result<Vec<T>, Refusal> {
    bytes
        .split(|&byte| byte == b'\n')
        .filter(|line| !line.is_empty())
        .map(|line| serde_json::from_slice(line).map_err(|_| Refusal::Damaged(key.into())))
        .collect()
}

/// Why a rule stopped early.
#[derive(Debug)]
pub enum Halt {
    /// Records must be loaded first; then it runs again.
    Missing,
    /// The request is refused.
    Refused(Refusal),
}

impl From<Refusal> for Halt {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

/// One request's reads and pending writes.
#[derive(Debug)]
pub struct Transaction<'a> {
    now: Moment,
    book: &'a mut Book,
    round: &'a mut Round,
    own: Changes,
    missing: Vec<Key>,
}

impl<'a> Transaction<'a> {
    pub(crate) fn new(now: Moment, book: &'a mut Book, round: &'a mut Round) -> Self {
        Self { now, book, round, own: Changes::default(), missing: Vec::new() }
    }

    /// The time of the decision.
    #[must_use]
    pub const fn now(&self) -> Moment {
        self.now
    }

    /// Whether this request has written or removed a record.
    #[must_use]
    pub fn has_writes(&self) -> bool {
        !self.own.writes.is_empty()
    }

    /// Names records that will be read, so that they are loaded together.
    ///
    /// # Errors
    ///
    /// [`Halt::Missing`] unless all are loaded.
    pub fn need(&mut self, keys: impl IntoIterator<Item = Key>) -> Result<(), Halt> {
        let before = self.missing.len();
        for key in keys {
            if self.written(&key).is_none() && !self.book.has(&key) {
                self.missing.push(key);
            }
        }
        if self.missing.len() > before {
            return Err(Halt::Missing);
        }
        Ok(())
    }

    /// Reads a record.
    ///
    /// # Errors
    ///
    /// [`Halt::Missing`] if it is not loaded yet, and when it is damaged.
    pub fn get<E: Entity>(&mut self, id: &E::Id) -> Result<Option<Arc<E>>, Halt> {
        let key = E::key(id);
        if let Some(written) = self.written(&key) {
            return Ok(written.as_ref().map(Record::read));
        }
        let Some(held) = self.book.get(&key) else {
            self.missing.push(key);
            return Err(Halt::Missing);
        };
        let found = match &held.content {
            Content::Absent => None,
            Content::Record(record) => Some(record.read()),
            Content::Bytes(bytes) => {
                let record = Record::new::<E>(decode(key.as_str(), bytes)?);
                let read = record.read();
                held.content = Content::Record(record);
                Some(read)
            }
        };
        self.round.reads.insert(key, held.version);
        Ok(found)
    }

    /// As [`Self::get`], but optimistically assumes that the record is absent, without loading it.
    /// If it exists, the transaction conflicts and reads it back.
    ///
    /// # Errors
    ///
    /// When it is damaged.
    pub(crate) fn get_new<E: Entity>(&mut self, id: &E::Id) -> Result<Option<Arc<E>>, Halt> {
        let key = E::key(id);
        if self.written(&key).is_none() && !self.book.has(&key) {
            self.round.reads.insert(key, 0);
            return Ok(None);
        }
        self.get::<E>(id)
    }

    /// Writes a record, which was read before.
    pub fn put<E: Entity>(&mut self, id: &E::Id, record: E) {
        let key = E::key(id);
        debug_assert!(
            self.round.reads.contains_key(&key) || self.written(&key).is_some(),
            "{key:?} was not read"
        );
        self.own.writes.insert(key, Some(Record::new(record)));
    }

    /// As [`Self::put`], for a record that was not read. Another record that was read counts it,
    /// which excludes concurrent writers.
    pub(crate) fn put_counted<E: Entity>(&mut self, id: &E::Id, record: E) {
        self.own.writes.insert(E::key(id), Some(Record::new(record)));
    }

    /// Removes the record under a key, whatever its type.
    pub fn remove_at(&mut self, key: &Key) {
        self.own.writes.insert(key.clone(), None);
    }

    /// Removes a record, which was read before.
    pub fn remove<E: Entity>(&mut self, id: &E::Id) {
        self.own.writes.insert(E::key(id), None);
    }

    /// Sends a notice to a party, with that party's next sequence number.
    ///
    /// # Errors
    ///
    /// [`Halt::Missing`] if their inbox is not loaded yet.
    pub fn notify(&mut self, party: &Party, news: News) -> Result<(), Halt> {
        let last = self.get::<Inbox>(party)?.map_or(0, |inbox| inbox.last);
        let number = last + 1;
        self.put(party, Inbox { last: number });
        let notice = Notice { number, at: self.now, news };
        let notices = self.own.notices.entry(party.clone()).or_default();
        notices.push(notice);
        Ok(())
    }

    /// Returns the notices that this request has written so far, by recipient.
    pub(crate) fn own_news(&self) -> impl Iterator<Item = (&Party, &News)> {
        let notices = self.own.notices.iter();
        notices.flat_map(|(party, notices)| notices.iter().map(move |it| (party, &it.news)))
    }

    /// Returns whether this request has stored a record whose key starts with `prefix`.
    #[must_use]
    pub fn has_put(&self, prefix: &str) -> bool {
        let mut writes = self.own.writes.iter();
        writes.any(|(key, record)| record.is_some() && key.as_str().starts_with(prefix))
    }

    /// Records a movement of goods or money permanently.
    pub fn note(&mut self, entry: Entry) {
        self.own.journal.push(entry);
    }

    /// Drops everything that this request has written so far.
    pub(crate) fn discard(&mut self) {
        self.own = Changes::default();
    }

    /// The pending write of this request or of an earlier one in the round.
    fn written(&self, key: &Key) -> Option<&Option<Record>> {
        let own = self.own.writes.get(key);
        own.or_else(|| self.round.changes.writes.get(key))
    }

    /// Stores before-images of the audited records that this request changes, if a
    /// [snapshot](crate::snapshot) is being read.
    fn preserve(&mut self) -> Result<(), Halt> {
        if !self.own.writes.keys().any(is_audited) {
            return Ok(());
        }
        let Some(snapshot) = self.get_new::<Snapshot>(&())? else {
            return Ok(());
        };
        let changed = self.own.writes.keys().filter(|key| is_audited(key));
        for key in changed.cloned().collect::<Vec<_>>() {
            let id = (snapshot.id.clone(), key);
            if self.get_new::<Image>(&id)?.is_none() {
                let image = Image(self.stored(&id.1));
                self.put(&id, image);
            }
        }
        self.round.snapshot = Some(snapshot);
        Ok(())
    }

    /// A record's value before this round. Rules write an audited record unread only if it is new.
    fn stored(&mut self, key: &Key) -> Option<String> {
        self.round.reads.get(key)?;
        let bytes = match &self.book.get(key)?.content {
            Content::Absent => return None,
            Content::Bytes(bytes) => bytes.clone(),
            Content::Record(record) => record.encoded(),
        };
        Some(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Adds this request's changes to the round if `keep` is set. Returns the keys to load.
    pub(crate) fn finish(mut self, keep: bool) -> Vec<Key> {
        if keep && self.missing.is_empty() {
            // It loads nothing, so it fails only on a damaged snapshot record. That must not stop
            // sales: the snapshot's reader finds the same damage and reports it.
            let _damaged = self.preserve();
            let all = &mut self.round.changes;
            all.writes.extend(self.own.writes);
            all.journal.extend(self.own.journal);
            for (party, notices) in self.own.notices {
                all.notices.entry(party).or_default().extend(notices);
            }
        }
        self.missing
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_records_are_evicted_incrementally() {
        const HALF: usize = HELD_MAX / 2;
        let key = |number: usize| Key::of("item", &[&number.to_string()]);
        let mut book = Book::default();
        let load = |book: &mut Book, numbers: core::ops::Range<usize>| {
            for number in numbers {
                let (key, found) = (key(number), None);
                book.load(Loaded { key, found });
            }
            book.begin_round();
        };
        load(&mut book, 0..HALF - 1);
        assert_eq!((book.new.len(), book.old.len()), (HALF - 1, 0));
        load(&mut book, HALF - 1..HALF);
        assert_eq!((book.new.len(), book.old.len()), (0, HALF));
        assert!(book.get(&key(7)).is_some());
        load(&mut book, HALF..2 * HALF);
        assert!(book.has(&key(7)) && !book.has(&key(8)));
        assert_eq!(book.gone.len(), HALF - 1 - ROUND_RECORDS_AIM);
    }
}
