//! Redis's numbered databases.
//!
//! A key of database 0 is stored as it is. A key of another database is *qualified*:
//!
//! ```text
//! nine fixed bytes | database u8 | {tag} | key
//! ```
//!
//! The tag keeps the key in its hash slot, so a key has the same slot in every database. Only the
//! commands on whole databases tell qualified keys from others.
//!
//! Kontiki's own services keep their state in a further database, [`SERVICES`], which no client can
//! select, flush or swap. Its keys have no tag, so that the services can list them in order.

mod set;

use smallvec::SmallVec;

pub use self::set::DatabaseSet;
pub(crate) use crate::slot::MAGIC;
use crate::slot::{hash_slot, tag_of};

/// The number of databases.
pub const DATABASES: u8 = 16;

/// The database of Kontiki's own services. It holds only strings, and is used from feature level 13.
pub const SERVICES: u8 = DATABASES;

/// The number of keys in each database, and then in [`SERVICES`].
pub type Counts = [u64; DATABASES as usize + 1];

/// A qualified key.
pub type Qualified = SmallVec<[u8; 48]>;

/// The prefix of all keys of a database; empty for database 0.
#[must_use]
pub fn prefix(database: u8) -> Qualified {
    match database {
        0 => Qualified::new(),
        _ => MAGIC.iter().copied().chain([database]).collect(),
    }
}

/// The stored form of a key. A key that is already qualified stays as it is.
#[must_use]
pub fn qualify(database: u8, key: &[u8]) -> Qualified {
    if database == 0 || split(key).0 != 0 {
        return Qualified::from_slice(key);
    }
    let mut qualified = prefix(database);
    if database != SERVICES {
        let [high, low] = tag_of(hash_slot(key));
        qualified.extend_from_slice(&[b'{', high, low, b'}']);
    }
    qualified.extend_from_slice(key);
    qualified
}

/// The database of a stored key, and the key as its client names it.
#[inline]
#[must_use]
pub fn split(key: &[u8]) -> (u8, &[u8]) {
    match key.strip_prefix(MAGIC) {
        Some([database @ 1..DATABASES, b'{', _, _, b'}', bare @ ..]) => (*database, bare),
        Some([SERVICES, bare @ ..]) => (SERVICES, bare),
        _ => (0, key),
    }
}

/// The database whose keys a listing of this prefix asks for, and the prefix of their names.
#[must_use]
pub fn split_prefix(prefix: &[u8]) -> (u8, &[u8]) {
    match prefix.strip_prefix(MAGIC) {
        Some([database @ 1..DATABASES, tag @ ..]) if tag.len() < b"{tt}".len() => (*database, b""),
        _ => split(prefix),
    }
}

/// The place at which an ordered listing continues behind the keys of a database other than 0.
#[must_use]
pub fn end_of(database: u8) -> Qualified {
    match database {
        SERVICES => prefix(SERVICES + 1),
        // The character after the brace that opens every hash tag.
        _ => prefix(database).into_iter().chain([b'|']).collect(),
    }
}

/// The pattern that matches the stored forms of the keys that `pattern` matches. In database 0 it
/// may also match qualified keys.
#[must_use]
pub fn qualify_pattern(database: u8, pattern: &[u8]) -> Vec<u8> {
    let tag: &[u8] = if database == 0 { b"" } else { b"????" };
    [&prefix(database), tag, pattern].concat()
}

/// Counts keys by database.
pub fn count<'k>(keys: impl IntoIterator<Item = &'k [u8]>) -> Counts {
    let mut counts = Counts::default();
    for key in keys {
        counts[usize::from(split(key).0)] += 1;
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::glob_match;

    #[test]
    fn a_key_keeps_its_slot_and_its_patterns_in_every_database() {
        for database in 0..DATABASES {
            for key in [&b"k"[..], b"k{tag}", b"k{}", b"k}{"] {
                let stored = qualify(database, key);
                assert_eq!(split(&stored), (database, key));
                assert_eq!(hash_slot(&stored), hash_slot(key));
                assert_eq!(qualify(database, &stored), stored);
                assert!(glob_match(&qualify_pattern(database, b"k*"), &stored));
                assert!(!crate::collections::is_reserved(&stored));
            }
        }
    }

    #[test]
    fn a_listing_can_name_and_skip_every_database() {
        for database in 1..=SERVICES {
            let stored = qualify(database, b"\xff\xff");
            assert_eq!(split(&stored), (database, &b"\xff\xff"[..]));
            assert_eq!(split_prefix(&prefix(database)), (database, &b""[..]));
            assert_eq!(split_prefix(&stored), split(&stored));
            assert!(stored < end_of(database) && end_of(database) <= prefix(database + 1));
        }
    }
}
