//! Consecutive revisions, compressed with LZ4.

use core::fmt::Debug;

use bytes::Bytes;
use stdx::LogIndex;

use super::{HistoryGone, Retained};
use crate::layout::{put_varint, split_varint};
use crate::patched::Deferred;

/// A block has at least this many bytes of changes: LZ4's window.
pub(super) const BLOCK_BYTES: usize = 64 << 10;

/// The oldest uncompressed revisions of a [`super::History`]. Compressing them takes time, so a
/// caller that holds a lock does it afterwards.
#[derive(Debug)]
pub struct PlainBlock(pub(super) Vec<Retained>);

/// The bytes of a [`Block`], wherever they are kept.
pub trait StoredBytes: Debug + Send + Sync {
    /// Exactly the bytes that were stored; `None` if they are lost.
    fn load(&self) -> Option<Vec<u8>>;
}

impl StoredBytes for Vec<u8> {
    fn load(&self) -> Option<Vec<u8>> {
        Some(self.clone())
    }
}

/// A compressed [`PlainBlock`].
#[derive(Debug)]
pub struct Block {
    pub(super) first: LogIndex,
    pub(super) last: LogIndex,
    /// The size of its changes.
    pub(super) bytes: usize,
    /// For each revision: its distance from `first`, the length of its changes, and those.
    compressed: Box<dyn StoredBytes>,
    /// The deferred values of the revisions that have any, in order.
    deferred: Vec<(LogIndex, Box<[Deferred]>)>,
}

impl PlainBlock {
    /// Compresses the revisions, and passes the result to `store`.
    #[must_use]
    pub fn compress(self, store: impl FnOnce(&[u8]) -> Box<dyn StoredBytes>) -> Block {
        let (first, last) = (self.0[0].index, self.0[self.0.len() - 1].index);
        let bytes = self.0.iter().map(|it| it.changes.len()).sum();
        let (mut plain, mut deferred) = (Vec::with_capacity(bytes + bytes / 8), Vec::new());
        for revision in self.0 {
            put_varint(&mut plain, revision.index.get() - first.get());
            put_varint(&mut plain, revision.changes.len() as u64);
            plain.extend_from_slice(&revision.changes);
            if !revision.deferred.is_empty() {
                deferred.push((revision.index, revision.deferred));
            }
        }
        Block {
            first,
            last,
            bytes,
            compressed: store(&lz4_flex::compress_prepend_size(&plain)),
            deferred,
        }
    }
}

impl Block {
    pub(super) fn deferred(&self) -> impl Iterator<Item = &Deferred> {
        self.deferred.iter().flat_map(|(_, deferred)| deferred)
    }

    pub(super) fn revisions(&self) -> Result<impl Iterator<Item = Retained>, HistoryGone> {
        let first = self.last.next();
        let compressed = self.compressed.load().ok_or(HistoryGone { first })?;
        let plain = lz4_flex::decompress_size_prepended(&compressed);
        let mut plain = Bytes::from(plain.expect("`compress` has written it"));
        let mut deferred = self.deferred.iter().peekable();
        Ok(core::iter::from_fn(move || {
            let (distance, rest) = split_varint(&plain)?;
            let (length, rest) = split_varint(rest)?;
            let index = LogIndex::new(self.first.get() + distance);
            plain = plain.slice_ref(rest);
            let own = deferred.next_if(|(of, _)| *of == index);
            Some(Retained {
                index,
                changes: plain.split_to(usize::try_from(length).expect("it was a length")),
                deferred: own.map(|(_, it)| it.clone()).unwrap_or_default(),
            })
        }))
    }
}
