//! Maps in hash order, and the cursors of `HSCAN`, `SSCAN` and `ZSCAN`.
//!
//! A key of such a map is the 32-bit hash of a name, followed by the name. A cursor is the first
//! hash that has not been returned. Unlike a rank, it is not shifted by concurrent writes, so a
//! scan returns every element that is present throughout, and returns it once.

use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64;

use super::lookahead::Lookahead;
use super::{Args, Direction, Done, Failure, Keyspace, Map, Output, integer, is};
use crate::glob::Glob;

const HASH_BYTES: usize = 4;

/// Elements per page unless the client asks for another number, as in Redis.
const COUNT_DEFAULT: u64 = 10;

/// A page ends after this many bytes, whatever the count, so that it fits a reply.
const PAGE_BYTES_AIM: usize = 4 << 20;

/// The bytes that an element adds to a page besides its name and value.
const ELEMENT_BYTES: usize = 32;

/// The most comparisons that `MATCH` may need for one page: the pattern's length times the names'.
const MATCH_STEPS_MAX: usize = 1 << 30;

/// The key of a name in a map in hash order.
pub(super) fn hashed(name: &[u8]) -> SmallVec<[u8; 64]> {
    prefixed(&hash_of(name), name)
}

/// Adds a name of a map in hash order to the lookahead. Returns false if there is no room.
#[inline]
pub(super) fn expect_name(lookahead: &mut Lookahead, map: Map, name: &[u8]) -> bool {
    lookahead.expect(map, &hash_of(name), name)
}

#[inline]
pub(super) fn hash_of(name: &[u8]) -> [u8; HASH_BYTES] {
    let [a, b, c, d, ..] = xxh3_64(name).to_be_bytes();
    [a, b, c, d]
}

/// Concatenates two strings. `SmallVec::extend_from_slice` takes several times as long.
#[inline]
pub(super) fn prefixed(prefix: &[u8], name: &[u8]) -> SmallVec<[u8; 64]> {
    let (mut bytes, len) = ([0; 64], prefix.len() + name.len());
    let Some(key) = bytes.get_mut(..len) else {
        return SmallVec::from_vec([prefix, name].concat());
    };
    key[..prefix.len()].copy_from_slice(prefix);
    key[prefix.len()..].copy_from_slice(name);
    SmallVec::from_buf_and_len(bytes, len)
}

/// The inverse of [`hashed`].
pub(super) fn name_of(key: &[u8]) -> &[u8] {
    key.get(HASH_BYTES..).unwrap_or_default()
}

/// Parses a cursor as C's `strtoul` does.
pub(super) fn parse_cursor(text: &[u8]) -> Result<u64, Failure> {
    let parse = |digits| str::from_utf8(digits).ok()?.parse::<u64>().ok();
    let cursor = match text {
        [] => Some(0),
        [b'-', digits @ ..] => parse(digits).map(u64::wrapping_neg),
        digits => parse(digits),
    };
    cursor.ok_or(Failure::fixed("ERR invalid cursor"))
}

/// One step of a scan.
pub(super) struct Scan {
    cursor: u64,
    count: u64,
    /// The pattern and its length.
    pattern: Option<(Glob, usize)>,
    pub(super) with_values: bool,
}

/// The result of a step.
#[derive(Default)]
pub(super) struct Page {
    /// 0 at the end.
    next: u64,
    /// See [`MATCH_STEPS_MAX`].
    match_steps: usize,
    /// Names and values.
    elements: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Scan {
    /// `names_only` is the command's option that leaves out the values, if it has one.
    pub(super) fn parse(
        cursor: u64,
        args: &Args<'_>,
        names_only: Option<&str>,
    ) -> Result<Self, Failure> {
        let mut scan =
            Self { cursor, count: COUNT_DEFAULT, pattern: None, with_values: args[0] != b"sscan" };
        let mut words = args[3..].iter().copied();
        while let Some(word) = words.next() {
            if names_only.is_some_and(|option| is(word, option)) {
                scan.with_values = false;
                continue;
            }
            let value = words.next().ok_or(Failure::SYNTAX)?;
            if is(word, "MATCH") {
                // A longer name fails the command before it is matched.
                let name_bytes_max = MATCH_STEPS_MAX / value.len().max(1);
                scan.pattern = Some((Glob::new(value, name_bytes_max), value.len()));
            } else if is(word, "COUNT") {
                let count = u64::try_from(integer(value)?).ok();
                scan.count = count.filter(|it| *it > 0).ok_or(Failure::SYNTAX)?;
            } else {
                return Err(Failure::SYNTAX);
            }
        }
        Ok(scan)
    }

    /// Adds an element to a page if its name matches the pattern.
    pub(super) fn offer(&self, page: &mut Page, name: &[u8], value: &[u8]) {
        let is_match = self.pattern.as_ref().is_none_or(|(pattern, length)| {
            let steps = length.saturating_mul(name.len() + 1);
            page.match_steps = page.match_steps.saturating_add(steps);
            page.match_steps <= MATCH_STEPS_MAX && pattern.matches(name)
        });
        if is_match {
            let value = if self.with_values { value } else { &[] };
            page.elements.push((name.to_vec(), value.to_vec()));
        }
    }

    /// Reads the next page of a map in hash order.
    pub(super) fn page(&self, keyspace: &mut Keyspace<'_>, map: Map) -> Result<Page, Failure> {
        let mut page = Page::default();
        let Ok(mut previous) = u32::try_from(self.cursor) else {
            return Ok(page);
        };
        let (start, _) = keyspace.rank(map, &previous.to_be_bytes())?;
        let (mut count, mut bytes) = (0, 0);
        keyspace.scan(map, start..u64::MAX, Direction::Forward, |key, value| {
            let hash = key.first_chunk().map_or(0, |it| u32::from_be_bytes(*it));
            // A cursor cannot point between names with the same hash.
            if (count >= self.count || bytes >= PAGE_BYTES_AIM) && hash != previous {
                page.next = hash.into();
                return false;
            }
            (previous, count) = (hash, count + 1);
            bytes += key.len() + value.len() + ELEMENT_BYTES;
            self.offer(&mut page, name_of(key), value);
            true
        })?;
        Ok(page)
    }
}

impl Page {
    /// Writes the reply. `write` writes one element, or nothing.
    pub(super) fn write(
        self,
        out: &mut Output,
        mut write: impl FnMut(&[u8], &[u8], &mut Output) -> Done,
    ) -> Done {
        if self.match_steps > MATCH_STEPS_MAX {
            return Err(Failure::fixed(
                "ERR matching would take too long; use a shorter pattern or a smaller COUNT",
            ));
        }
        out.array();
        out.bulk(self.next.to_string().as_bytes());
        out.array();
        for (name, value) in &self.elements {
            write(name, value, out)?;
        }
        out.end();
        out.end();
        Ok(())
    }

    /// Writes the reply for a key that does not exist.
    pub(super) fn write_empty(out: &mut Output) -> Done {
        Self::default().write(out, |_, _, _| Ok(()))
    }
}
