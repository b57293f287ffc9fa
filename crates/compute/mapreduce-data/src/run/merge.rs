//! Merging sorted extents with a loser tree over eight-byte key prefixes.

use core::hint::select_unpredictable;

use crate::run::cursor::Cursor;
use crate::run::format::RunError;

/// In an entry, the length of every key that is longer than its prefix.
const LONG: u128 = 9;
/// The entry of an exhausted extent.
const EXHAUSTED: u128 = u128::MAX;

/// The first eight bytes of a key as an order-preserving integer. Shorter keys are zero-padded, so
/// equal prefixes do not imply equal keys.
#[inline]
pub(crate) fn prefix(key: &[u8]) -> u64 {
    if let Some(head) = key.first_chunk::<8>() {
        return u64::from_be_bytes(*head);
    }
    // Overlapping loads: a variable-length copy would call `memcpy`.
    let len = key.len();
    if let (Some(first), Some(last)) = (key.first_chunk(), key.last_chunk()) {
        let (first, last) = (u32::from_be_bytes(*first), u32::from_be_bytes(*last));
        return u64::from(first) << 32 | u64::from(last) << (64 - 8 * len);
    }
    (0..len).fold(0, |head, at| head | u64::from(key[at]) << (56 - 8 * at))
}

/// An extent's next key as an integer: its prefix, its length up to [`LONG`], and the extent's
/// index. Entries are in the order of the merge, unless both keys are long and share the prefix.
#[inline]
fn entry(key: &[u8], source: usize) -> u128 {
    u128::from(prefix(key)) << 64 | (key.len() as u128).min(LONG) << 32 | source as u128
}

#[inline]
const fn source_of(entry: u128) -> usize {
    (entry & 0xffff_ffff) as usize
}

/// Which of the merged extents failed, and how.
#[derive(Debug)]
pub(crate) struct MergeError {
    pub(crate) source: usize,
    pub(crate) error: RunError,
}

/// A k-way merge of extents by key. Ties are broken by the extent's index.
#[derive(Debug)]
pub(crate) struct Merge {
    cursors: Vec<Cursor>,
    /// Entries: at `1..len` the loser of each match; at 0 the winner.
    tree: Vec<u128>,
}

impl Merge {
    pub(crate) fn new(cursors: Vec<Cursor>) -> Result<Self, MergeError> {
        let count = cursors.len();
        let mut merge = Self { cursors, tree: vec![EXHAUSTED; count.max(1)] };
        let mut winners = vec![EXHAUSTED; 2 * count.max(1)];
        for source in 0..count {
            winners[count + source] = merge.next_entry(source)?;
        }
        for node in (1..count).rev() {
            let (a, b) = (winners[2 * node], winners[2 * node + 1]);
            (winners[node], merge.tree[node]) = if merge.less(a, b) { (a, b) } else { (b, a) };
        }
        merge.tree[0] = winners[1];
        Ok(merge)
    }

    #[inline]
    fn next_entry(&mut self, source: usize) -> Result<u128, MergeError> {
        let cursor = &mut self.cursors[source];
        match cursor.advance() {
            Ok(true) => Ok(entry(cursor.key(), source)),
            Ok(false) => Ok(EXHAUSTED),
            Err(error) => Err(MergeError { source, error }),
        }
    }

    #[inline]
    fn less(&self, a: u128, b: u128) -> bool {
        if (a >> 32) & 0xff == LONG && a >> 32 == b >> 32 {
            return self.less_in_full(source_of(a), source_of(b));
        }
        a < b
    }

    fn less_in_full(&self, a: usize, b: usize) -> bool {
        (self.cursors[a].key(), a) < (self.cursors[b].key(), b)
    }

    /// The cursor at the least pair.
    #[inline]
    pub(crate) fn peek(&self) -> Option<&Cursor> {
        self.cursors.get(source_of(self.tree[0]))
    }

    /// Whether the least pair has this key, whose [`prefix`] is `head`.
    #[inline]
    pub(crate) fn at_key(&self, key: &[u8], head: u64) -> bool {
        let len = (key.len() as u128).min(LONG);
        self.tree[0] >> 32 == u128::from(head) << 32 | len
            && (len < LONG || self.peek().is_some_and(|cursor| cursor.key() == key))
    }

    /// The first eight bytes of the least key.
    #[inline]
    pub(crate) fn head(&self) -> u64 {
        (self.tree[0] >> 64) as u64
    }

    /// Advances past the least pair.
    #[inline]
    pub(crate) fn advance(&mut self) -> Result<(), MergeError> {
        let source = source_of(self.tree[0]);
        let mut winner = self.next_entry(source)?;
        let mut node = usize::midpoint(source, self.cursors.len());
        while node > 0 {
            let other = self.tree[node];
            // The comparison's outcome is unpredictable, so it must not be a branch.
            let is_beaten = self.less(other, winner);
            self.tree[node] = select_unpredictable(is_beaten, winner, other);
            winner = select_unpredictable(is_beaten, other, winner);
            node /= 2;
        }
        self.tree[0] = winner;
        Ok(())
    }

    /// Returns the extents' cursors.
    pub(crate) fn into_cursors(self) -> Vec<Cursor> {
        self.cursors
    }
}
