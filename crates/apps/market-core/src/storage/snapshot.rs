//! A copy-on-write snapshot of the audited records, taken while the market keeps selling.
//!
//! The database cannot list many records at one point in time, so the market's transactions
//! preserve that point themselves:
//!
//! 1. The reader writes the [`Snapshot`] record. That write is the snapshot's point in time.
//! 2. Every transaction that changes an audited record compares the version of the `Snapshot`
//!    record, so none can miss it. While it exists, the first change to each record also stores
//!    the record's before-image, in the same transaction.
//! 3. The reader lists the records page by page, and removes the `Snapshot` record.
//! 4. It lists the before-images, and [`View::restore`] puts them in place of what it read.
//!
//! A listed record either was unchanged since step 1 or has a before-image, so the result is the
//! state at step 1. No writer waits for the reader.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Refusal;
use crate::key::{Key, kind, parts};
use crate::transaction::{Entity, decode};

/// The key prefix of the before-images of all snapshots. The shell stores them with an expiry.
pub const IMAGES: &str = "market/{image.";

/// The audited kinds of records, besides the ledger and the catalogue.
pub(crate) const KINDS: [&str; 12] = [
    "coupon",
    "coupon-use",
    "inbox",
    "item",
    "listing",
    "notice",
    "order",
    "rated",
    "shelf",
    "wish",
    "wishers",
    "wishing",
];

/// Returns whether the audit reads the record under a key.
pub(crate) fn is_audited(key: &Key) -> bool {
    let kind = kind(key.as_str());
    KINDS.contains(&kind) || matches!(kind, "journal" | "catalogue")
}

/// Announces the snapshot that is being read. There is at most one at a time.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Snapshot {
    /// Letters, digits and dashes that no earlier snapshot used.
    pub id: Box<str>,
}

impl Entity for Snapshot {
    type Id = ();

    fn key((): &()) -> Key {
        Key::of("snapshot", &[])
    }
}

impl Snapshot {
    /// The key prefix of this snapshot's before-images.
    #[must_use]
    pub fn images(&self) -> String {
        format!("{IMAGES}{}}}/", self.id)
    }
}

/// A record's value when the snapshot began; `None` if it did not exist.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(transparent)]
pub(crate) struct Image(pub(crate) Option<String>);

impl Entity for Image {
    /// The snapshot's id and the record's key.
    type Id = (Box<str>, Key);

    fn key((snapshot, record): &Self::Id) -> Key {
        Key::tagged(&format!("image.{snapshot}"), &[record.as_str()])
    }
}

/// The records of a snapshot, as its reader collects them.
#[derive(Debug, Default)]
pub struct View(pub(crate) BTreeMap<String, Vec<u8>>);

impl View {
    /// Adds a listed record. Add all of them before the first [`Self::restore`].
    pub fn add(&mut self, key: &str, bytes: &[u8]) {
        self.0.insert(key.to_owned(), bytes.to_vec());
    }

    /// Applies the before-image that is stored under `key`.
    ///
    /// # Errors
    ///
    /// When it is damaged.
    pub fn restore(&mut self, key: &str, bytes: &[u8]) -> Result<(), Refusal> {
        let record = parts(key).1.pop();
        let record = record.ok_or_else(|| Refusal::Damaged(key.into()))?;
        match decode::<Image>(key, bytes)?.0 {
            Some(value) => self.0.insert(record, value.into_bytes()),
            None => self.0.remove(&record),
        };
        Ok(())
    }
}
