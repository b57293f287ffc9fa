//! The deadlines of records, in order: in memory, and in an index on disk.
//!
//! A checkpoint adds the deadlines of the records that it writes to the index, and deletes those
//! that were removed since the last one. A lazy open reads the index from its start: in the
//! background, and whenever an entry's sweep reaches the unread part. So records expire at the
//! same log position as on every other replica.

use std::collections::{BTreeMap, BTreeSet};

use crate::disk::{Disk, Sink};
use crate::error::EngineError;
use crate::yielder::Yielder;

/// Entries of the index that are read at once: about half a millisecond.
const CHUNK: usize = 2_048;

/// Entries of the index that are written between two reads of the clock.
const YIELD_PERIOD: usize = 64;

/// A cluster time, and the key that expires then.
pub(crate) type Deadline = (u64, Box<[u8]>);

/// Deadlines to add to the index (`true`) or to delete from it. Among duplicates the last wins.
pub(crate) type IndexChanges = Vec<(Deadline, bool)>;

/// The epoch of deadlines that come from disk.
const STORED: u32 = 0;

/// The deadlines of a store.
#[derive(Debug)]
pub(crate) struct Deadlines {
    /// Each with the epoch that added it. One that is removed in the same epoch never reaches the
    /// index.
    known: BTreeMap<Deadline, u32>,
    epoch: u32,
    /// The number of deadlines, loaded or not.
    count: u64,
    changes: IndexChanges,
    unread: Option<Unread>,
}

/// The part of the index that is not in memory yet.
#[derive(Debug)]
struct Unread {
    from: Deadline,
    /// Deadlines in this part that were removed since the open. The index may still have them.
    removed: BTreeSet<Deadline>,
}

/// Consecutive entries of the index.
#[derive(Debug)]
pub(crate) struct Chunk {
    deadlines: Vec<Deadline>,
    next: Option<Deadline>,
}

impl Deadlines {
    /// `count` deadlines that are only in the index, none of them before `earliest_ms`.
    pub(crate) fn unread(count: u64, earliest_ms: u64) -> Self {
        let unread = (count > 0)
            .then(|| Unread { from: (earliest_ms, Box::default()), removed: BTreeSet::new() });
        Self { count, unread, ..Self::default() }
    }

    /// The deadlines of all records on disk. The next checkpoint makes the index agree with them:
    /// an installed snapshot has none, and releases without an index do not update it.
    pub(crate) fn of_records(mut all: Vec<Deadline>, disk: &Disk) -> Result<Self, EngineError> {
        all.sort_unstable();
        let (mut changes, mut expected) = (Vec::new(), all.iter().peekable());
        for indexed in disk.deadlines_from(&Deadline::default())? {
            let indexed = indexed?;
            while let Some(missing) = expected.next_if(|it| **it < indexed) {
                changes.push((missing.clone(), true));
            }
            if expected.next_if_eq(&&indexed).is_none() {
                changes.push((indexed, false));
            }
        }
        changes.extend(expected.map(|missing| (missing.clone(), true)));
        Ok(Self {
            count: all.len() as u64,
            known: all.into_iter().map(|it| (it, STORED)).collect(),
            changes,
            ..Self::default()
        })
    }

    pub(crate) const fn count(&self) -> u64 {
        self.count
    }

    /// A lower bound on all deadlines, which is exact once the index is read.
    pub(crate) fn earliest_ms(&self) -> Option<u64> {
        let known = self.known.first_key_value().map(|(it, _)| it);
        let both = known.into_iter().chain(self.unread_from());
        both.map(|(deadline_ms, _)| *deadline_ms).min()
    }

    /// The first deadline if it is due. Reads as much of the index as it takes to know that.
    pub(crate) fn first_due(
        &mut self,
        now_ms: u64,
        disk: &Disk,
    ) -> Result<Option<&Deadline>, EngineError> {
        while let Some(from) = self.unread_from()
            && from.0 <= now_ms
            && self.known.first_key_value().is_none_or(|it| it.0 >= from)
        {
            self.read_next(disk)?;
        }
        let first = self.known.first_key_value().map(|(first, _)| first);
        Ok(first.filter(|first| first.0 <= now_ms))
    }

    /// The keys of the loaded deadlines.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.known.keys().map(|(_, key)| &**key)
    }

    pub(crate) fn insert(&mut self, deadline_ms: u64, key: &[u8]) {
        self.count += 1;
        self.known.insert((deadline_ms, key.into()), self.epoch);
    }

    pub(crate) fn remove(&mut self, deadline_ms: u64, key: &[u8]) {
        let deadline = (deadline_ms, Box::from(key));
        self.count -= 1;
        if let Some(unread) = self.unread.as_mut().filter(|it| it.from <= deadline) {
            unread.removed.insert(deadline.clone());
        }
        if self.known.remove(&deadline) != Some(self.epoch) {
            self.changes.push((deadline, false));
        }
    }

    /// Begins a checkpoint, and returns its changes beyond the deadlines of its records.
    pub(crate) fn cut(&mut self) -> IndexChanges {
        self.epoch += 1;
        core::mem::take(&mut self.changes)
    }

    /// Restores the changes of a failed checkpoint.
    pub(crate) fn take_back(&mut self, mut changes: IndexChanges) {
        changes.append(&mut self.changes);
        self.changes = changes;
    }

    /// The position at which reading the index resumes.
    pub(crate) fn unread_from(&self) -> Option<&Deadline> {
        self.unread.as_ref().map(|unread| &unread.from)
    }

    /// Reads the next chunk of the index, if there is one.
    pub(crate) fn read_next(&mut self, disk: &Disk) -> Result<(), EngineError> {
        match self.unread_from() {
            Some(from) => self.add(Chunk::read(disk, from)?, disk),
            None => Ok(()),
        }
    }

    /// Adds a chunk that was read from [`Self::unread_from`] at any time since the open.
    pub(crate) fn add(&mut self, chunk: Chunk, disk: &Disk) -> Result<(), EngineError> {
        let Some(unread) = &mut self.unread else {
            return Ok(());
        };
        for deadline in chunk.deadlines {
            if deadline >= unread.from && !unread.removed.contains(&deadline) {
                self.known.entry(deadline).or_insert(STORED);
            }
        }
        match chunk.next {
            Some(next) => unread.from = next.max(core::mem::take(&mut unread.from)),
            None if self.known.len() as u64 == self.count => self.unread = None,
            None => return Err(disk.corrupt("the number of deadlines differs from its summary's")),
        }
        Ok(())
    }
}

impl Default for Deadlines {
    fn default() -> Self {
        Self {
            known: BTreeMap::new(),
            epoch: STORED + 1,
            count: 0,
            changes: Vec::new(),
            unread: None,
        }
    }
}

impl Chunk {
    pub(crate) fn read(disk: &Disk, from: &Deadline) -> Result<Self, EngineError> {
        let mut index = disk.deadlines_from(from)?;
        let deadlines = index.by_ref().take(CHUNK).collect::<Result<Vec<_>, _>>()?;
        let next = (deadlines.len() == CHUNK).then(|| index.next()).flatten();
        let next = next.transpose()?;
        Ok(Self { deadlines, next })
    }
}

/// Writes a checkpoint's part of the index: `changes`, overridden by the deadlines of its records.
pub(crate) fn write_index(
    sink: &mut Sink<'_>,
    changes: &[(Deadline, bool)],
    of_records: &[Deadline],
) -> Result<(), EngineError> {
    let changes = changes.iter().map(|(deadline, exists)| (deadline, *exists));
    let all = changes.chain(of_records.iter().map(|deadline| (deadline, true)));
    // With the time inline, most comparisons follow no pointer.
    let mut all: Vec<_> = all.map(|(it, exists)| (it.0, &*it.1, exists)).collect();
    all.sort_by_key(|&(deadline_ms, key, _)| (deadline_ms, key));
    let (groups, mut yielder) =
        (all.chunk_by(|one, two| (one.0, one.1) == (two.0, two.1)), Yielder::default());
    for (nth, equal) in groups.enumerate() {
        let (deadline_ms, key, exists) = equal[equal.len() - 1];
        sink.put_deadline(deadline_ms, key, exists)?;
        if nth % YIELD_PERIOD == 0 && !sink.hurries {
            yielder.yield_if_due();
        }
    }
    Ok(())
}
