//! The fields of a hash or the members of a set: unique names with values, in map 0.
//!
//! A *compact* dictionary has an empty header and keeps its names in the order of insertion, as
//! Redis does for small hashes, and as applications have come to expect. It is searched linearly.
//! Once it outgrows the limits it becomes a map in [hash order](super::cursor), for good.

use core::ops::Range;

use super::cursor::{Page, Scan, expect_name, hash_of, hashed, name_of};
use super::insertable::Entries;
use super::lookahead::Lookahead;
use super::{Args, Collection, Direction, Done, Failure, Keyspace, Map};
use crate::limits::{COMPACT_ELEMENT_BYTES_MAX, COMPACT_ELEMENTS_MAX};

/// The header of a dictionary in hash order.
const HASHED: &[u8] = &[1];

/// Adds every `STEP`th argument after the key to the lookahead, as a name.
pub(super) fn expect_every<const STEP: usize>(
    _: &mut Keyspace<'_>,
    collection: Collection,
    calls: &[&Args<'_>],
    lookahead: &mut Lookahead,
) {
    for args in calls {
        let mut names = args.get(2..).unwrap_or_default().chunks(STEP);
        names.all(|it| expect_name(lookahead, Dictionary(collection).map(), it[0]));
    }
}

/// Adds the entry of a direct insertion, unless the dictionary with this header is compact.
#[inline]
pub(super) fn push_entry(header: &[u8], name: &[u8], value: &[u8], to: &mut Entries) -> Option<()> {
    match header {
        HASHED => to.push(hash_of(name), name, value),
        _ => None,
    }
}

#[derive(Clone, Copy)]
pub(super) struct Dictionary(pub(super) Collection);

impl Dictionary {
    pub(super) const fn map(self) -> Map {
        self.0.map(0)
    }

    pub(super) fn len(self, keyspace: &Keyspace<'_>) -> u64 {
        keyspace.len(self.map())
    }

    pub(super) fn is_compact(self, keyspace: &Keyspace<'_>) -> bool {
        keyspace.header(self.0).is_empty()
    }

    /// The rank of a name, if it is present.
    pub(super) fn rank(
        self,
        keyspace: &mut Keyspace<'_>,
        name: &[u8],
    ) -> Result<Option<u64>, Failure> {
        if !self.is_compact(keyspace) {
            let (rank, exists) = keyspace.rank(self.map(), &hashed(name))?;
            return Ok(exists.then_some(rank));
        }
        let (mut rank, mut exists) = (0, false);
        self.scan(keyspace, 0..u64::MAX, |other, _| {
            exists = other == name;
            rank += u64::from(!exists);
            !exists
        })?;
        Ok(exists.then_some(rank))
    }

    pub(super) fn contains(
        self,
        keyspace: &mut Keyspace<'_>,
        name: &[u8],
    ) -> Result<bool, Failure> {
        if !self.is_compact(keyspace) {
            return keyspace.contains(self.map(), &hashed(name));
        }
        Ok(self.rank(keyspace, name)?.is_some())
    }

    pub(super) fn get(
        self,
        keyspace: &mut Keyspace<'_>,
        name: &[u8],
    ) -> Result<Option<Vec<u8>>, Failure> {
        if !self.is_compact(keyspace) {
            return keyspace.get(self.map(), &hashed(name));
        }
        let mut found = None;
        self.scan(keyspace, 0..u64::MAX, |other, value| {
            found = (other == name).then(|| value.to_vec());
            found.is_none()
        })?;
        Ok(found)
    }

    /// Inserts or replaces an element. Returns true if it is new.
    pub(super) fn put(
        self,
        keyspace: &mut Keyspace<'_>,
        name: &[u8],
        value: &[u8],
    ) -> Result<bool, Failure> {
        if self.is_compact(keyspace) {
            let (len, is_short) =
                (self.len(keyspace), name.len().max(value.len()) <= COMPACT_ELEMENT_BYTES_MAX);
            match self.rank(keyspace, name)? {
                Some(rank) if is_short => {
                    keyspace.set_at(self.map(), rank, name, value)?;
                    return Ok(false);
                }
                None if is_short && len < COMPACT_ELEMENTS_MAX => {
                    keyspace.insert_at(self.map(), len, name, value)?;
                    return Ok(true);
                }
                _ => self.rehash(keyspace)?,
            }
        }
        keyspace.put(self.map(), &hashed(name), value)
    }

    /// Removes an element. Returns true if it existed.
    pub(super) fn remove(self, keyspace: &mut Keyspace<'_>, name: &[u8]) -> Result<bool, Failure> {
        if !self.is_compact(keyspace) {
            return keyspace.remove(self.map(), &hashed(name));
        }
        let Some(rank) = self.rank(keyspace, name)? else {
            return Ok(false);
        };
        keyspace.remove_range(self.map(), rank..rank + 1)?;
        Ok(true)
    }

    /// Visits the names and values in a range of ranks, until `visit` returns false.
    pub(super) fn scan(
        self,
        keyspace: &mut Keyspace<'_>,
        ranks: Range<u64>,
        mut visit: impl FnMut(&[u8], &[u8]) -> bool,
    ) -> Done {
        let is_compact = self.is_compact(keyspace);
        keyspace.scan(self.map(), ranks, Direction::Forward, |key, value| {
            visit(if is_compact { key } else { name_of(key) }, value)
        })
    }

    /// One step of `HSCAN` or `SSCAN`. A compact dictionary is a single page, whatever the cursor.
    pub(super) fn page(self, keyspace: &mut Keyspace<'_>, scan: &Scan) -> Result<Page, Failure> {
        if !self.is_compact(keyspace) {
            return scan.page(keyspace, self.map());
        }
        let mut page = Page::default();
        self.scan(keyspace, 0..u64::MAX, |name, value| {
            scan.offer(&mut page, name, value);
            true
        })?;
        Ok(page)
    }

    /// Builds an empty dictionary from elements in hash order.
    pub(super) fn fill(
        self,
        keyspace: &mut Keyspace<'_>,
        elements: impl Iterator<Item = (impl AsRef<[u8]>, impl AsRef<[u8]>)>,
    ) -> Done {
        keyspace.fill(self.map(), elements)?;
        keyspace.set_header(self.0, HASHED)
    }

    fn rehash(self, keyspace: &mut Keyspace<'_>) -> Done {
        let mut elements = Vec::new();
        self.scan(keyspace, 0..u64::MAX, |name, value| {
            elements.push((hashed(name), value.to_vec()));
            true
        })?;
        keyspace.remove_range(self.map(), 0..self.len(keyspace))?;
        elements.sort_unstable();
        for (rank, (key, value)) in (0..).zip(&elements) {
            keyspace.insert_at(self.map(), rank, key, value)?;
        }
        keyspace.set_header(self.0, HASHED)
    }
}
