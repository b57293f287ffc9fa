//! The history of recent changes, from which watches are served and resumed.

mod block;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use stdx::{ByteSize, LogIndex};

use self::block::BLOCK_BYTES;
pub use self::block::{Block, PlainBlock, StoredBytes};
use crate::effects::Effects;
use crate::patched::{Deferred, resolve, resolved_len};
use crate::planted::{Planted, planted};

/// The changes of one entry.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Revision {
    /// The entry's log index.
    pub index: LogIndex,
    /// For [`crate::Change::all`]; never empty.
    pub changes: Bytes,
}

/// A range of the history.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Piece {
    /// The entries that changed something, in order.
    pub revisions: Vec<Revision>,
    /// All changes through this index are in `revisions`.
    pub through: LogIndex,
}

/// A [`Piece`] that is still compressed, or lacks the values of large strings that were changed in
/// place. Building it takes time, so a caller that holds a lock does it afterwards.
#[derive(Clone, Debug)]
pub struct UnresolvedPiece {
    from: LogIndex,
    bytes_max: usize,
    /// Compressed blocks. With `revisions`, which follow them, they cover at least the piece.
    blocks: Vec<Arc<Block>>,
    revisions: Vec<Retained>,
    through: LogIndex,
}

#[derive(Clone, Debug)]
struct Retained {
    index: LogIndex,
    changes: Bytes,
    deferred: Box<[Deferred]>,
}

/// The share of the history that one chain of patches has.
#[derive(Clone, Copy, Debug, Default)]
struct ChainUse {
    changes: usize,
    bytes: u64,
}

impl UnresolvedPiece {
    /// Whether [`Self::resolve`] loads [`StoredBytes`], and so may wait for a disk.
    #[must_use]
    pub const fn is_stored(&self) -> bool {
        !self.blocks.is_empty()
    }

    /// Whether any value has to be built.
    #[must_use]
    pub fn lacks_values(&self) -> bool {
        self.revisions.iter().any(|it| !it.deferred.is_empty())
            || self.blocks.iter().any(|it| it.deferred().next().is_some())
    }

    /// Decompresses it and builds the missing values.
    ///
    /// # Errors
    ///
    /// When the bytes of a block are lost.
    pub fn resolve(self) -> Result<Piece, HistoryGone> {
        self.resolve_under(Some(b""))
    }

    /// Like [`Self::resolve`], but builds only the values of the keys with a prefix, if one is given.
    /// The others stay empty. Each takes as long as copying the whole string.
    ///
    /// # Errors
    ///
    /// When the bytes of a block are lost.
    pub fn resolve_under(self, prefix: Option<&[u8]>) -> Result<Piece, HistoryGone> {
        let older = self.blocks.iter().map(|block| block.revisions());
        let all = (older.collect::<Result<Vec<_>, _>>()?.into_iter().flatten())
            .filter(|it| it.index >= self.from)
            .chain(self.revisions);
        let (mut bytes, mut revisions) = (0, Vec::<Revision>::new());
        for Retained { index, changes, deferred } in all {
            if bytes >= self.bytes_max {
                let through = revisions.last().map_or(self.through, |last| last.index);
                return Ok(Piece { revisions, through });
            }
            let mut deferred = deferred.into_vec();
            deferred.retain(|it| prefix.is_some_and(|prefix| it.key(&changes).starts_with(prefix)));
            let changes = resolve(changes, &deferred);
            bytes += changes.len();
            revisions.push(Revision { index, changes });
        }
        let through = self.through;
        Ok(Piece { revisions, through })
    }
}

/// The requested revisions are no longer retained.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("the history before revision {} has been compacted", .first.get())]
pub struct HistoryGone {
    /// The first retained revision.
    pub first: LogIndex,
}

/// The latest revisions, up to a number of bytes.
#[derive(Clone, Debug)]
pub struct History {
    bytes_max: u64,
    /// The first revision that is fully retained.
    first: LogIndex,
    /// The revision after the last flush of only some slots, which no watch can pass.
    after_flush: LogIndex,
    /// The last applied revision.
    through: LogIndex,
    /// The revisions before `revisions`, which is then not empty.
    blocks: VecDeque<Arc<Block>>,
    revisions: VecDeque<Retained>,
    /// A chain takes its memory until the last of its changes is dropped.
    chains: BTreeMap<usize, ChainUse>,
    bytes: u64,
    planted: Planted,
}

impl History {
    /// An empty history that starts after the last applied entry.
    #[must_use]
    pub fn new(bytes_max: ByteSize, applied: LogIndex) -> Self {
        Self {
            bytes_max: bytes_max.get(),
            first: applied.next(),
            after_flush: LogIndex::ZERO,
            through: applied,
            blocks: VecDeque::new(),
            revisions: VecDeque::new(),
            chains: BTreeMap::new(),
            bytes: 0,
            planted: Planted::default(),
        }
    }

    /// Changes the size limit.
    pub fn limit(&mut self, bytes_max: ByteSize) {
        self.bytes_max = bytes_max.get();
        self.trim();
    }

    /// The size of the retained changes before compression.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Plants a bug.
    pub const fn plant(&mut self, planted: Planted) {
        self.planted = planted;
    }

    /// Retains the changes of an entry.
    pub fn record(&mut self, effects: &Effects) {
        if effects.is_only_flush {
            self.after_flush = effects.index.next();
        } else if effects.is_reset {
            return self.begin_again(effects.index);
        }
        self.retain(effects.index, effects.changes.clone(), &effects.deferred);
    }

    /// Retains the changes of an entry, given whether a backup was being restored before and after
    /// it. A restore shows no changes, and its end restarts the history.
    pub fn note(&mut self, index: LogIndex, changes: Bytes, restoring: (bool, bool)) {
        match restoring {
            (false, false) => self.push(index, changes),
            (_, true) => self.push(index, Bytes::new()),
            (true, false) => self.begin_again(index),
        }
    }

    /// Restarts the history, because the state was replaced by one whose last entry is `applied`.
    pub fn begin_again(&mut self, applied: LogIndex) {
        (self.first, self.after_flush) = (applied.next(), LogIndex::ZERO);
        self.through = applied;
        (self.blocks, self.revisions) = Default::default();
        self.chains.clear();
        self.bytes = 0;
    }

    /// The revision that the next entry will have.
    #[must_use]
    pub const fn next(&self) -> LogIndex {
        self.through.next()
    }

    /// Revisions from `from` on: about `bytes_max` bytes, at least one if there is one.
    ///
    /// # Errors
    ///
    /// When some of them are no longer kept.
    pub fn since(&self, from: LogIndex, bytes_max: usize) -> Result<Piece, HistoryGone> {
        self.unresolved_since(from, bytes_max)?.resolve()
    }

    /// The fast part of [`Self::since`].
    ///
    /// # Errors
    ///
    /// When some of the revisions are no longer kept.
    pub fn unresolved_since(
        &self,
        from: LogIndex,
        bytes_max: usize,
    ) -> Result<UnresolvedPiece, HistoryGone> {
        if from < self.after_flush {
            return Err(HistoryGone { first: self.first.max(self.after_flush) });
        }
        self.across_flushes_since(from, bytes_max)
    }

    /// As [`Self::unresolved_since`], but a flush of only some slots is a
    /// [`crate::Change::Cleared`] instead of a gap. That suits keyspace events and caches, whereas
    /// a watch would take it for the removal of all keys.
    ///
    /// # Errors
    ///
    /// When some of the revisions are no longer kept.
    pub fn across_flushes_since(
        &self,
        from: LogIndex,
        bytes_max: usize,
    ) -> Result<UnresolvedPiece, HistoryGone> {
        if from < self.first && !planted!(self.planted, WatchSkipsCompacted) {
            return Err(HistoryGone { first: self.first });
        }
        let mut piece = UnresolvedPiece {
            from,
            bytes_max,
            blocks: Vec::new(),
            revisions: Vec::new(),
            through: self.through,
        };
        let (mut bytes, mut last) = (0, self.through);
        let start = self.blocks.partition_point(|it| it.last < from);
        for block in self.blocks.range(start..) {
            if bytes >= bytes_max {
                piece.through = last;
                return Ok(piece);
            }
            // Most of the first block may lie before `from`.
            bytes += if block.first < from { 0 } else { block.bytes };
            last = block.last;
            piece.blocks.push(Arc::clone(block));
        }
        let start = self.revisions.partition_point(|it| it.index < from);
        for revision in self.revisions.range(start..) {
            if bytes >= bytes_max {
                piece.through = last;
                return Ok(piece);
            }
            bytes += resolved_len(&revision.changes, &revision.deferred);
            last = revision.index;
            piece.revisions.push(revision.clone());
        }
        Ok(piece)
    }

    /// The oldest uncompressed revisions, if those before `end` fill a block. The latest one is
    /// never among them.
    #[must_use]
    pub fn plain_block(&self, end: LogIndex) -> Option<PlainBlock> {
        let end = end.min(self.revisions.back()?.index);
        let (mut bytes, mut revisions) = (0, Vec::new());
        for revision in self.revisions.iter().take_while(|it| it.index < end) {
            bytes += revision.changes.len();
            revisions.push(revision.clone());
            if bytes >= BLOCK_BYTES {
                return Some(PlainBlock(revisions));
            }
        }
        None
    }

    /// Replaces the revisions of [`Self::plain_block`], unless some were dropped since.
    pub fn replace(&mut self, block: Block) {
        if self.revisions.front().is_some_and(|it| it.index == block.first) {
            let count = self.revisions.partition_point(|it| it.index <= block.last);
            self.revisions.drain(..count);
            if self.revisions.len() < self.revisions.capacity() / 8 {
                self.revisions.shrink_to_fit();
            }
            self.blocks.push_back(Arc::new(block));
        }
    }

    fn push(&mut self, index: LogIndex, changes: Bytes) {
        self.retain(index, changes, &[]);
    }

    fn retain(&mut self, index: LogIndex, changes: Bytes, deferred: &[Deferred]) {
        self.through = index;
        if changes.is_empty() {
            return;
        }
        self.bytes += changes.len() as u64;
        for Deferred { value, .. } in deferred {
            let chain = self.chains.entry(value.chain()).or_default();
            let growth = value.chain_bytes().saturating_sub(chain.bytes);
            (chain.changes, chain.bytes) = (chain.changes + 1, chain.bytes + growth);
            self.bytes += growth;
        }
        self.revisions.push_back(Retained { index, changes, deferred: deferred.into() });
        self.trim();
    }

    /// The latest revision is kept however large it is, and a block until none of it fits.
    fn trim(&mut self) {
        while self.bytes > self.bytes_max && self.revisions.len() + self.blocks.len() > 1 {
            if let Some(block) = self.blocks.front().map(Arc::clone) {
                if self.bytes - (block.bytes as u64) < self.bytes_max {
                    return;
                }
                self.blocks.pop_front();
                self.forget(block.last, block.bytes, block.deferred());
            } else {
                let oldest = self.revisions.pop_front().expect("there are several");
                self.forget(oldest.index, oldest.changes.len(), oldest.deferred.iter());
            }
        }
    }

    /// Accounts for the removal of the revisions through `last`.
    fn forget<'d>(
        &mut self,
        last: LogIndex,
        bytes: usize,
        deferred: impl Iterator<Item = &'d Deferred>,
    ) {
        self.bytes -= bytes as u64;
        self.first = last.next();
        for Deferred { value, .. } in deferred {
            let chain = self.chains.get_mut(&value.chain());
            let chain = chain.expect("`retain` has counted this change");
            chain.changes -= 1;
            if chain.changes == 0 {
                self.bytes -= chain.bytes;
                self.chains.remove(&value.chain());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history() -> History {
        let mut history = History::new(ByteSize::bytes(10), LogIndex::new(4));
        for (index, changes) in [(5, "aaaa"), (6, ""), (7, "bbbb"), (8, "")] {
            history.push(LogIndex::new(index), Bytes::from(changes));
        }
        history
    }

    fn in_memory(bytes: &[u8]) -> Box<dyn StoredBytes> {
        Box::new(bytes.to_vec())
    }

    fn seen(history: &History, from: u64, bytes_max: usize) -> Result<(Vec<u64>, u64), u64> {
        match history.since(LogIndex::new(from), bytes_max) {
            Ok(piece) => {
                Ok((piece.revisions.iter().map(|it| it.index.get()).collect(), piece.through.get()))
            }
            Err(gone) => Err(gone.first.get()),
        }
    }

    #[test]
    fn a_lower_limit_counts_at_once() {
        let mut history = history();
        assert_eq!(history.bytes(), 8);
        history.limit(ByteSize::bytes(7));
        assert_eq!(history.bytes(), 4);
        assert!(history.since(LogIndex::new(5), 100).is_err());
    }

    #[test]
    fn revisions_come_in_order_and_in_pieces() {
        let history = history();
        assert_eq!(seen(&history, 5, 100), Ok((vec![5, 7], 8)));
        assert_eq!(seen(&history, 5, 1), Ok((vec![5], 5)));
        assert_eq!(seen(&history, 6, 1), Ok((vec![7], 8)));
        assert_eq!(seen(&history, 9, 1), Ok((vec![], 8)));
        assert_eq!(history.next(), LogIndex::new(9));
    }

    #[test]
    fn what_is_gone_is_said() {
        let mut history = history();
        assert_eq!(seen(&history, 4, 100), Err(5));
        history.push(LogIndex::new(9), Bytes::from_static(b"cccc"));
        assert_eq!(seen(&history, 5, 100), Err(6));
        assert_eq!(seen(&history, 6, 100), Ok((vec![7, 9], 9)));
        history.push(LogIndex::new(10), Bytes::from(vec![0; 100]));
        assert_eq!(seen(&history, 9, 100), Err(10));
        assert_eq!(seen(&history, 10, 100), Ok((vec![10], 10)));
        history.begin_again(LogIndex::new(20));
        assert_eq!(seen(&history, 11, 100), Err(21));
        assert_eq!(seen(&history, 21, 100), Ok((vec![], 20)));
    }

    #[test]
    fn compression_changes_no_piece_and_retains_no_less() {
        let mut prng = stdx::Prng::from_seed(1);
        let mut plain = History::new(ByteSize::kib(400), LogIndex::ZERO);
        let (mut compressed, mut blocks_max) = (plain.clone(), 0);
        for index in (1..2_000).map(LogIndex::new) {
            let changes = Bytes::from(vec![index.get().to_le_bytes()[0]; prng.index(4) * 700]);
            plain.push(index, changes.clone());
            compressed.push(index, changes);
            if let Some(block) = compressed.plain_block(index).filter(|_| prng.chance(1, 20)) {
                compressed.replace(block.compress(in_memory));
            }
            blocks_max = blocks_max.max(compressed.blocks.len());
            let from = LogIndex::new(plain.first.get() + prng.below(400));
            let bytes_max = [0, 1, 5_000, 100_000][prng.index(4)];
            assert_eq!(compressed.since(from, bytes_max), plain.since(from, bytes_max));
            assert!(compressed.bytes() < (400 << 10) + 2 * BLOCK_BYTES as u64);
        }
        assert!(blocks_max > 3, "{blocks_max}");
        // A block whose revisions were dropped meanwhile is ignored.
        let late = plain.plain_block(plain.next()).unwrap().compress(in_memory);
        plain.limit(ByteSize::kib(390));
        plain.replace(late);
        assert!(plain.blocks.is_empty());
    }

    #[test]
    fn a_lost_block_is_reported_and_never_skipped() {
        #[derive(Debug)]
        struct Lost;
        impl StoredBytes for Lost {
            fn load(&self) -> Option<Vec<u8>> {
                None
            }
        }
        let mut history = History::new(ByteSize::mib(1), LogIndex::ZERO);
        for index in (1..4).map(LogIndex::new) {
            history.push(index, vec![0; BLOCK_BYTES / 2].into());
        }
        let block = history.plain_block(history.next()).unwrap();
        history.replace(block.compress(|_| Box::new(Lost)));
        assert_eq!(seen(&history, 2, usize::MAX), Err(3));
        assert_eq!(seen(&history, 3, usize::MAX), Ok((vec![3], 3)));
    }

    #[test]
    fn a_partial_restore_is_never_visible() {
        let mut history = history();
        let change = Bytes::from_static(b"cccc");
        history.note(LogIndex::new(9), change.clone(), (false, true));
        history.note(LogIndex::new(10), change.clone(), (true, true));
        assert_eq!(seen(&history, 9, 100), Ok((vec![], 10)));
        history.note(LogIndex::new(11), change, (true, false));
        assert_eq!(seen(&history, 9, 100), Err(12));
    }
}
