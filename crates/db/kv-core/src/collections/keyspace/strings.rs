//! Strings of any length.
//!
//! One above [`VALUE_BYTES_MAX`] is a collection, so that a write changes only a few pages. Its
//! header is its length, and its map has chunks by their big-endian numbers. A chunk that is
//! short or missing continues with zeros. Shorter strings stay in one record, because gRPC
//! returns that in reads, listings and watches.
//!
//! During a [staged write](crate::staging::cut), the header also has the range that is left to fill.

use core::cmp::Ordering;
use core::ops::Range;

use super::{Collection, Direction, Done, Failure, Head, Keyspace, Value};
use crate::database::qualify;
use crate::limits::{STRING_BYTES_MAX, VALUE_BYTES_MAX};
use crate::reply::ReplyError;
use crate::value::Kind;

const CHUNK_BYTES: usize = 4 << 10;

static ZEROS: [u8; CHUNK_BYTES] = [0; CHUNK_BYTES];

const TOO_LARGE: Failure = Failure::Reply(ReplyError::TooLarge);

/// The bytes of a string.
pub(crate) enum Content<'s, 'k> {
    Plain(&'s [u8]),
    Large(&'s mut Keyspace<'k>, Collection),
}

impl Content<'_, '_> {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Plain(bytes) => bytes.len(),
            Self::Large(keyspace, collection) => {
                keyspace.header(*collection).get(..4).map_or(0, number)
            }
        }
    }

    /// Visits consecutive parts of a range, each with its offset, until `visit` returns false. The
    /// range may exceed the string.
    pub(crate) fn scan(
        &mut self,
        range: Range<usize>,
        visit: &mut dyn FnMut(usize, &[u8]) -> bool,
    ) -> Done {
        let (mut at, end) = (range.start, range.end.min(self.len()));
        let (keyspace, map) = match self {
            _ if at >= end => return Ok(()),
            Self::Plain(bytes) => {
                visit(at, &bytes[at..end]);
                return Ok(());
            }
            Self::Large(keyspace, collection) => (keyspace, collection.map(0)),
        };
        let (first, _) = keyspace.rank(map, &encode(at / CHUNK_BYTES))?;
        // Visits the zeros before a chunk, and the chunk.
        let mut advance = |start: usize, chunk: &[u8]| {
            while at < end.min(start + chunk.len()) {
                let part = match at.checked_sub(start) {
                    Some(within) => &chunk[within..],
                    None => &ZEROS[..CHUNK_BYTES.min(start - at)],
                };
                let part = &part[..part.len().min(end - at)];
                at = if visit(at, part) { at + part.len() } else { end };
            }
            at < end
        };
        keyspace.scan(map, first..u64::MAX, Direction::Forward, |key, chunk| {
            advance(number(key) * CHUNK_BYTES, chunk)
        })?;
        advance(end, &[]);
        Ok(())
    }

    /// A copy of a range, which may exceed the string.
    pub(crate) fn copy(&mut self, range: Range<usize>) -> Result<Vec<u8>, Failure> {
        let mut bytes = Vec::with_capacity(range.len().min(self.len()));
        self.append_to(&mut bytes, range).map(|()| bytes)
    }

    /// Appends such a range.
    pub(crate) fn append_to(&mut self, bytes: &mut Vec<u8>, range: Range<usize>) -> Done {
        self.scan(range, &mut |_, part| {
            bytes.extend_from_slice(part);
            true
        })
    }
}

/// Calls `read` with a string, or with `None` if the key is absent. Fails with `WRONGTYPE` for
/// another type.
pub(crate) fn with_content<'k, T>(
    keyspace: &mut Keyspace<'k>,
    key: &[u8],
    read: impl FnOnce(Option<Content<'_, 'k>>) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let key = &qualify(keyspace.database, key)[..];
    if let Some(at) = keyspace.entries.position(key) {
        if let Value::String(value) = &keyspace.entries.list[at].value {
            return read(Some(Content::Plain(value)));
        }
    } else {
        match keyspace.pages.user_record(key)?.as_ref().map(|(meta, value)| (meta.kind, value)) {
            None => return read(None),
            Some((Kind::String, value)) => return read(Some(Content::Plain(value))),
            Some((Kind::LargeString, _)) => {}
            Some(_) => return Err(Failure::WRONG_TYPE),
        }
    }
    match keyspace.open(key, Kind::LargeString)? {
        Some(collection) => read(Some(Content::Large(keyspace, collection))),
        None => read(None),
    }
}

/// The length of a string, if the key exists.
pub(crate) fn length(keyspace: &mut Keyspace<'_>, key: &[u8]) -> Result<Option<usize>, Failure> {
    with_content(keyspace, key, |content| Ok(content.map(|it| it.len())))
}

/// Writes at some offsets of a string whose new `length` is above [`VALUE_BYTES_MAX`].
pub(crate) fn write_large<'p>(
    keyspace: &mut Keyspace<'_>,
    key: &[u8],
    length: usize,
    parts: impl IntoIterator<Item = (usize, &'p [u8])>,
) -> Done {
    let found = with_content(keyspace, key, |content| {
        Ok(match content {
            Some(Content::Large(_, collection)) => Ok(collection),
            Some(Content::Plain(bytes)) => Err(bytes.to_vec()),
            None => Err(Vec::new()),
        })
    })?;
    let collection = found.or_else(|plain| set_large(keyspace, key, &plain))?;
    if !(VALUE_BYTES_MAX + 1..=STRING_BYTES_MAX).contains(&length) {
        return Err(TOO_LARGE);
    }
    keyspace.set_header(collection, &encode(length))?;
    parts.into_iter().try_for_each(|(offset, bytes)| {
        write(keyspace, collection, offset, bytes).and_then(|added| keyspace.charge(added))
    })
}

/// Makes a string this long, and opens a range of it for [`fill`].
pub(crate) fn begin_fill(
    keyspace: &mut Keyspace<'_>,
    key: &[u8],
    length: usize,
    range: Range<usize>,
) -> Done {
    write_large(keyspace, key, length, [])?;
    let string = keyspace.open(key, Kind::LargeString)?.ok_or(Failure::NO_SUCH_KEY)?;
    keyspace.set_header(string, [length, range.start, range.end].map(encode).as_flattened())
}

/// Writes the next bytes of a large string's open range. Does nothing if it has none.
pub(crate) fn fill(keyspace: &mut Keyspace<'_>, key: &[u8], bytes: &[u8]) -> Done {
    let string = keyspace.open(key, Kind::LargeString)?.ok_or(Failure::NO_SUCH_KEY)?;
    let &[length, at, end] = keyspace.header(string).as_chunks::<4>().0 else { return Ok(()) };
    let next = number(&at) + bytes.len();
    match next.cmp(&number(&end)) {
        Ordering::Less => {
            keyspace.set_header(string, [length, encode(next), end].as_flattened())?;
        }
        Ordering::Equal => keyspace.set_header(string, &length)?,
        Ordering::Greater => return Err(TOO_LARGE),
    }
    // The bytes are in the log, so they need no allowance, which another command could exhaust.
    write(keyspace, string, number(&at), bytes).map(drop)
}

/// Replaces whatever the key holds by a large string, and keeps its deadline.
pub(crate) fn set_large(
    keyspace: &mut Keyspace<'_>,
    key: &[u8],
    value: &[u8],
) -> Result<Collection, Failure> {
    if !keyspace.rules().has_large_strings() || value.len() > STRING_BYTES_MAX {
        return Err(TOO_LARGE);
    }
    let expires_ms = keyspace.deadline(key)?;
    let at = keyspace.replace(key, Value::Collection(Head::new(Kind::LargeString)))?;
    keyspace.entries.list[at].expires_ms = expires_ms;
    let collection = Collection(at);
    keyspace.set_header(collection, &encode(value.len()))?;
    // A collection without elements would be deleted.
    keyspace.put(collection.map(0), &encode(0), &[])?;
    let added = write(keyspace, collection, 0, value)?;
    keyspace.charge(added).map(|()| collection)
}

/// Returns the number of bytes that it has added to the chunks.
fn write(
    keyspace: &mut Keyspace<'_>,
    string: Collection,
    mut at: usize,
    mut bytes: &[u8],
) -> Result<usize, Failure> {
    let mut added = 0;
    while !bytes.is_empty() {
        let (key, within) = (encode(at / CHUNK_BYTES), at % CHUNK_BYTES);
        let (part, rest) = bytes.split_at(bytes.len().min(CHUNK_BYTES - within));
        (at, bytes) = (at + part.len(), rest);
        let mut chunk = keyspace.get(string.map(0), &key)?.unwrap_or_default();
        let (stored, end) = (chunk.len(), within + part.len());
        if stored <= within && *part == ZEROS[..part.len()] {
            continue;
        }
        chunk.extend_from_slice(&ZEROS[..end.saturating_sub(stored)]);
        chunk[within..end].copy_from_slice(part);
        added += chunk.len() - stored;
        keyspace.put(string.map(0), &key, &chunk)?;
    }
    Ok(added)
}

fn encode(number: usize) -> [u8; 4] {
    u32::try_from(number).unwrap_or(u32::MAX).to_be_bytes()
}

fn number(bytes: &[u8]) -> usize {
    (bytes.try_into().map_or(0, u32::from_be_bytes) as usize).min(STRING_BYTES_MAX)
}
