//! One key range of the index: a sorted, front-coded block, and a buffer of later changes.
//!
//! The buffer amortizes rewrites of the block. It holds at most one change per [`BUFFER_SHARE`]
//! keys, so a reader never skips many deleted keys, as it would in an LSM tree used as a queue.

use std::borrow::Cow;
use std::sync::Arc;

use kv_core::layout::{put_varint, split_varint};
use kv_core::limits::KEY_BYTES_MAX;

use super::log::{Change, KeyLog};
use crate::error::EngineError;
use crate::spill::{Block, EXTENT_BYTES, Spill};

/// A block or buffer above this size is rewritten. A page decodes one or two: about 100 us.
const LEAF_BYTES: usize = 32 << 10;

const BUFFER_SHARE: usize = 8;

/// Escape value: the length follows in two bytes.
const LONG: u8 = u8::MAX;

const _: () = assert!(LEAF_BYTES + KEY_BYTES_MAX + 16 <= EXTENT_BYTES);

/// The keys from `start` up to the next leaf's.
#[derive(Debug, Default)]
pub(super) struct Leaf {
    pub(super) start: Box<[u8]>,
    /// Entries of `bytes shared with the previous key | length of the rest | rest | deadline`. The
    /// first key is coded against `start`.
    block: Option<Arc<Block>>,
    block_keys: usize,
    buffer: KeyLog,
}

impl Leaf {
    /// Its memory without the bytes of its block.
    pub(super) fn memory_bytes(&self) -> usize {
        size_of::<Self>() + size_of::<Block>() + self.start.len() + self.buffer.bytes()
    }

    /// Visits the keys in order, with `newer` changes applied. Returns false if `visit` did.
    pub(super) fn for_each<'a>(
        &'a self,
        newer: impl Iterator<Item = Change<'a>>,
        visit: &mut dyn FnMut(&[u8], u64) -> bool,
    ) -> Result<bool, EngineError> {
        let mut changes: Vec<_> = self.buffer.iter().chain(newer).collect();
        // Stable, so that the last change of a key comes last.
        changes.sort_by_key(|&(key, _)| key);
        let changes = changes.chunk_by(|one, other| one.0 == other.0);
        let mut changes = changes.map(|same| same[same.len() - 1]).peekable();
        let block = match &self.block {
            Some(block) => block.bytes()?,
            None => Cow::default(),
        };
        let mut keys = Decoder::new(&self.start, &block);
        while let Some((key, expires_ms)) = keys.next_key() {
            let mut is_superseded = false;
            while let Some((changed, state)) = changes.next_if(|&(changed, _)| changed <= key) {
                is_superseded = changed == key;
                if state.is_some_and(|expires_ms| !visit(changed, expires_ms)) {
                    return Ok(false);
                }
            }
            if !is_superseded && !visit(key, expires_ms) {
                return Ok(false);
            }
        }
        Ok(changes.all(|(changed, state)| state.is_none_or(|it| visit(changed, it))))
    }

    /// Appends the leaves that replace this one after `newer` changes: none if no key is left.
    pub(super) fn update(
        &self,
        newer: &KeyLog,
        spill: &Arc<Spill>,
        leaves: &mut Vec<Arc<Self>>,
    ) -> Result<(), EngineError> {
        if self.buffer.len() + newer.len() <= self.block_keys / BUFFER_SHARE
            && self.buffer.bytes() + newer.bytes() <= LEAF_BYTES
        {
            leaves.push(Arc::new(Self {
                start: self.start.clone(),
                block: self.block.clone(),
                block_keys: self.block_keys,
                buffer: self.buffer.followed_by(newer),
            }));
            return Ok(());
        }
        let mut all = Encoder::new(&self.start);
        self.for_each(newer.iter(), &mut |key, expires_ms| {
            all.push(key, expires_ms);
            true
        })?;
        match all.bytes.len().div_ceil(LEAF_BYTES) {
            0 => {}
            1 => leaves.push(all.finish(spill)),
            pieces => all.split(pieces, spill, leaves),
        }
        Ok(())
    }
}

struct Encoder {
    start: Box<[u8]>,
    last: Vec<u8>,
    bytes: Vec<u8>,
    keys: usize,
}

impl Encoder {
    fn new(start: &[u8]) -> Self {
        Self { start: start.into(), last: start.to_vec(), bytes: Vec::new(), keys: 0 }
    }

    fn shared_with(&self, key: &[u8]) -> usize {
        let pairs = self.last.iter().zip(key);
        pairs.take_while(|(one, other)| one == other).count()
    }

    fn push(&mut self, key: &[u8], expires_ms: u64) {
        let shared = self.shared_with(key);
        for length in [shared, key.len() - shared] {
            match u8::try_from(length) {
                Ok(short) if short != LONG => self.bytes.push(short),
                _ => {
                    let long = u16::try_from(length).expect("KEY_BYTES_MAX is below 64 KiB");
                    self.bytes.push(LONG);
                    self.bytes.extend_from_slice(&long.to_le_bytes());
                }
            }
        }
        self.bytes.extend_from_slice(&key[shared..]);
        put_varint(&mut self.bytes, expires_ms);
        self.last.truncate(shared);
        self.last.extend_from_slice(&key[shared..]);
        self.keys += 1;
    }

    fn finish(self, spill: &Arc<Spill>) -> Arc<Leaf> {
        Arc::new(Leaf {
            start: self.start,
            block: Some(Arc::new(spill.store(&self.bytes))),
            block_keys: self.keys,
            buffer: KeyLog::default(),
        })
    }

    /// Appends about `pieces` leaves of equal size.
    fn split(&self, pieces: usize, spill: &Arc<Spill>, leaves: &mut Vec<Arc<Leaf>>) {
        let piece_bytes = self.bytes.len().div_ceil(pieces);
        let mut keys = Decoder::new(&self.start, &self.bytes);
        let mut piece = Self::new(&self.start);
        while let Some((key, expires_ms)) = keys.next_key() {
            if piece.bytes.len() >= piece_bytes {
                // The shortest prefix of the key that is above the previous one.
                let next = Self::new(&key[..=piece.shared_with(key)]);
                leaves.push(core::mem::replace(&mut piece, next).finish(spill));
            }
            piece.push(key, expires_ms);
        }
        leaves.push(piece.finish(spill));
    }
}

struct Decoder<'b> {
    key: Vec<u8>,
    rest: &'b [u8],
}

impl<'b> Decoder<'b> {
    fn new(start: &[u8], block: &'b [u8]) -> Self {
        Self { key: start.to_vec(), rest: block }
    }

    fn next_key(&mut self) -> Option<(&[u8], u64)> {
        let (shared, length) = (self.length()?, self.length()?);
        self.key.truncate(shared);
        self.key.extend_from_slice(self.rest.split_off(..length)?);
        let expires_ms;
        (expires_ms, self.rest) = split_varint(self.rest)?;
        Some((self.key.as_slice(), expires_ms))
    }

    fn length(&mut self) -> Option<usize> {
        Some(match *self.rest.split_off_first()? {
            LONG => {
                let long = self.rest.split_off(..2)?;
                u16::from_le_bytes([long[0], long[1]]).into()
            }
            short => short.into(),
        })
    }
}
