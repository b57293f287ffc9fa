//! The difference between two values of a record, which a script's commit logs instead of the new one.
//!
//! ```text
//! delta   checksum of the new value u16 LE | length of the old value u16 LE | hunks ..
//! hunk    bytes kept | bytes removed | length | bytes inserted
//! pages   for each: bytes of its key that the previous one shares | length | the rest | length | delta
//! ```
//!
//! Whatever follows the last hunk is kept. The checksum is the lowest 16 bits of an XXH3, and the
//! length is cut to 16 bits too. They tell a replica whether its value [fits](Fit) the delta.

use bytes::{BufMut, BytesMut};
use xxhash_rust::xxh3::xxh3_64;

use crate::limits::{BATCH_BYTES_MAX, KEY_BYTES_MAX};
use crate::wire::{put_number, put_string, take_key, take_number, take_string};

/// After a difference, this many equal bytes end a hunk.
const MATCH_BYTES: usize = 16;

/// The longest hunk that is searched for. A single change is found whatever its length.
const SEARCHED_BYTES_MAX: usize = 256;

/// After this many failed searches, the last hunk covers all further differences.
const MISSES_MAX: usize = 3;

/// How a value compares with the one that a delta was made for.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Fit {
    /// The delta cannot be applied: the lengths differ, or the delta is malformed.
    None,
    /// The hunks apply, but some bytes that they keep differ, as after a bit flip in either value.
    Inexact,
    /// The result is the value that the script computed.
    Exact,
}

/// Appends the delta from `old` to `new`. Returns false, and appends nothing, if it would not save
/// half of the bytes.
pub fn encode(old: &[u8], new: &[u8], buf: &mut BytesMut) -> bool {
    let (start, end_max) = (buf.len(), buf.len() + new.len() / 2);
    buf.put_slice(&low_bytes(xxh3_64(new)));
    buf.put_slice(&low_bytes(old.len() as u64));
    let suffix = common_suffix(old, new);
    let (mut old, mut new) = (&old[..old.len() - suffix], &new[..new.len() - suffix]);
    let mut misses = 0;
    while buf.len() <= end_max {
        let kept = common_prefix(old, new);
        (old, new) = (&old[kept..], &new[kept..]);
        if old.is_empty() && new.is_empty() {
            return true;
        }
        let (removed, inserted) = find_hunk(old, new).unwrap_or_else(|| {
            // A replacement of another length leaves an insertion or a removal for the next search.
            misses += 1;
            match misses < MISSES_MAX && old.len().min(new.len()) > 2 * MATCH_BYTES {
                true => (MATCH_BYTES, MATCH_BYTES),
                false => (old.len(), new.len()),
            }
        });
        if buf.len() + inserted > end_max {
            break;
        }
        put_number(buf, kept as u64);
        put_number(buf, removed as u64);
        put_string(buf, &new[..inserted]);
        (old, new) = (&old[removed..], &new[inserted..]);
    }
    buf.truncate(start);
    false
}

/// Replaces `new` with the result of a delta. After [`Fit::None`], `new` is unspecified.
pub fn apply(old: &[u8], delta: &[u8], new: &mut Vec<u8>) -> Fit {
    let Some((&[a, b, c, d], hunks)) = delta.split_first_chunk() else { return Fit::None };
    if [c, d] != low_bytes(old.len() as u64) || apply_hunks(old, hunks, new).is_none() {
        return Fit::None;
    }
    if [a, b] == low_bytes(xxh3_64(new)) { Fit::Exact } else { Fit::Inexact }
}

fn apply_hunks(mut old: &[u8], mut hunks: &[u8], new: &mut Vec<u8>) -> Option<()> {
    new.clear();
    new.reserve(old.len() + hunks.len());
    while !hunks.is_empty() {
        let (kept, removed) = (take_length(&mut hunks)?, take_length(&mut hunks)?);
        let (front, rest) = old.split_at_checked(kept)?;
        new.extend_from_slice(front);
        new.extend_from_slice(take_string(&mut hunks, "a hunk", BATCH_BYTES_MAX).ok()?);
        old = rest.get(removed..)?;
    }
    new.extend_from_slice(old);
    Some(())
}

/// Appends the delta of a page to a list, whose last page is `previous`.
pub fn put_page(buf: &mut BytesMut, previous: &[u8], page: &[u8], delta: &[u8]) {
    let shared = common_prefix(previous, page);
    put_number(buf, shared as u64);
    put_string(buf, &page[shared..]);
    put_string(buf, delta);
}

/// Reads a list of pages and their deltas.
#[derive(Debug)]
pub struct PageDeltas<'a> {
    rest: &'a [u8],
    page: Vec<u8>,
}

impl<'a> PageDeltas<'a> {
    /// Begins at the first page.
    #[must_use]
    pub const fn new(encoded: &'a [u8]) -> Self {
        Self { rest: encoded, page: Vec::new() }
    }

    /// The key of the next page, and its delta. `None` at the end, or where the list is malformed.
    pub fn next_page(&mut self) -> Option<(&[u8], &'a [u8])> {
        let mut rest = self.rest;
        self.page.truncate(take_length(&mut rest)?);
        self.page.extend_from_slice(take_key(&mut rest).ok()?);
        let delta = take_string(&mut rest, "a delta", BATCH_BYTES_MAX).ok()?;
        if !(1..=KEY_BYTES_MAX).contains(&self.page.len()) {
            return None;
        }
        self.rest = rest;
        Some((&self.page, delta))
    }

    /// Whether all of the list has been read.
    #[must_use]
    pub const fn is_finished(&self) -> bool {
        self.rest.is_empty()
    }
}

fn take_length(input: &mut &[u8]) -> Option<usize> {
    take_number(input, "a length").ok()?.try_into().ok()
}

const fn low_bytes(number: u64) -> [u8; 2] {
    let [low, high, ..] = number.to_le_bytes();
    [low, high]
}

/// The bytes that the shortest replacement, removal or insertion removes and inserts, after which
/// both values agree again.
fn find_hunk(old: &[u8], new: &[u8]) -> Option<(usize, usize)> {
    let at = |bytes: &[u8], offset: usize| bytes.get(offset..)?.first_chunk().copied();
    let (old_first, new_first): ([u8; MATCH_BYTES], _) = (at(old, 0)?, at(new, 0)?);
    (1..=SEARCHED_BYTES_MAX).find_map(|length| match (at(old, length), at(new, length)) {
        (Some(old), Some(new)) if old == new => Some((length, length)),
        (Some(old), _) if old == new_first => Some((length, 0)),
        (_, Some(new)) if new == old_first => Some((0, length)),
        _ => None,
    })
}

fn common_prefix(a: &[u8], b: &[u8]) -> usize {
    let chunks = a.as_chunks::<MATCH_BYTES>().0.iter().zip(b.as_chunks::<MATCH_BYTES>().0);
    let whole = chunks.take_while(|(a, b)| a == b).count() * MATCH_BYTES;
    whole + a[whole..].iter().zip(&b[whole..]).take_while(|(a, b)| a == b).count()
}

fn common_suffix(a: &[u8], b: &[u8]) -> usize {
    let (a_chunks, b_chunks) = (a.as_rchunks::<MATCH_BYTES>().1, b.as_rchunks::<MATCH_BYTES>().1);
    let chunks = a_chunks.iter().rev().zip(b_chunks.iter().rev());
    let whole = chunks.take_while(|(a, b)| a == b).count() * MATCH_BYTES;
    let bytes = a[..a.len() - whole].iter().rev().zip(b[..b.len() - whole].iter().rev());
    whole + bytes.take_while(|(a, b)| a == b).count()
}

#[cfg(test)]
mod tests {
    use stdx::Prng;

    use super::*;

    #[test]
    fn a_delta_gives_the_new_value_and_does_not_spread_a_flipped_bit() {
        let (mut random, mut result, mut short) = (Prng::from_seed(1), Vec::new(), 0);
        for _ in 0..2_000 {
            // Few distinct bytes make for false matches.
            let mask = [1, 255][random.index(2)];
            let bytes = |random: &mut Prng, length_max| {
                let mut bytes = vec![0; random.index(length_max)];
                random.fill(&mut bytes);
                Vec::from_iter(bytes.into_iter().map(|it| it & mask))
            };
            let mut old = bytes(&mut random, 2_000);
            let mut new = old.clone();
            for _ in 0..random.below(5) {
                let start = random.index(new.len() + 1);
                let end = (start + random.index(2) * random.index(40)).min(new.len());
                new.splice(start..end, bytes(&mut random, 40));
            }
            let mut delta = BytesMut::new();
            if !encode(&old, &new, &mut delta) {
                assert!(delta.is_empty());
                continue;
            }
            short += 1;
            assert!(delta.len() <= new.len() / 2);
            assert!(apply(&old, &delta, &mut result) == Fit::Exact && result == new);
            let at = random.index(old.len());
            old[at] ^= 1;
            let fit = apply(&old, &delta, &mut result);
            let differing = result.iter().zip(&new).filter(|(a, b)| a != b).count();
            assert_eq!(result.len(), new.len());
            assert!(matches!((fit, differing), (Fit::Exact, 0) | (Fit::Inexact, 1)));
            assert_eq!(apply(&old[1..], &delta, &mut result), Fit::None);
        }
        assert!(short > 1_200, "only {short} deltas");
    }

    #[test]
    fn a_delta_keeps_its_bytes() {
        let old: Vec<u8> = (0..100).collect();
        let new = [&old[..1], b"x", &old[2..40], &old[45..80], b"yz", &old[80..]].concat();
        let mut delta = BytesMut::new();
        assert!(encode(&old, &new, &mut delta));
        assert_eq!(&delta[..], b"\x6a\x5d\x64\x00\x01\x01\x01x\x26\x05\x00\x23\x00\x02yz");
    }
}
