//! Pins: some keys as a view has seen them, readable while later entries are applied.
//!
//! Nothing is copied at first. A write to a pinned record or page first saves its old image.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use kv_core::Meta;
use kv_core::collections::{page_count, split_page_key};
use kv_core::limits::STRING_BYTES_MAX;
use parking_lot::Mutex;

use crate::entry::Entry;
use crate::slots::{Located, Slots};

/// The images of one engine's pins: enough for the largest string to be deleted while it is read.
/// Beyond this, the pin with the most is lost.
const IMAGE_BYTES_MAX: usize = STRING_BYTES_MAX / 4 * 5;

/// What one reader has pinned.
#[derive(Debug, Default)]
pub(crate) struct Pinned {
    records: BTreeSet<Vec<u8>>,
    /// The prefixes of collections' pages, each with the number of its first later page.
    pages: BTreeMap<Vec<u8>, u64>,
    images: BTreeMap<Vec<u8>, (Meta, Vec<u8>)>,
    bytes: usize,
}

impl Pinned {
    /// Adds a record and its pages.
    pub(crate) fn add(&mut self, key: &[u8], meta: Meta, value: &[u8]) {
        self.records.insert(key.to_vec());
        self.pages.extend(page_count(meta.kind, value));
    }

    pub(crate) fn image(&self, key: &[u8]) -> Option<(Meta, Vec<u8>)> {
        self.images.get(key).cloned()
    }

    fn lacks(&self, key: &[u8]) -> bool {
        let is_pinned = match split_page_key(key) {
            Some((prefix, page)) => self.pages.get(prefix).is_some_and(|end| page < *end),
            None => self.records.contains(key),
        };
        is_pinned && !self.images.contains_key(key)
    }
}

/// The pins that a store maintains. One that is cleared or replaced loses them.
#[derive(Debug, Default)]
pub(crate) struct Pins(Mutex<Vec<Weak<Mutex<Pinned>>>>);

impl Pins {
    pub(crate) fn add(&self, pin: &Arc<Mutex<Pinned>>) {
        let mut pins = self.0.lock();
        pins.retain(|it| it.strong_count() > 0);
        pins.push(Arc::downgrade(pin));
    }

    pub(crate) fn contains(&self, pin: &Arc<Mutex<Pinned>>) -> bool {
        self.0.lock().iter().any(|it| it.as_ptr() == Arc::as_ptr(pin))
    }

    /// Must be called before a record changes, and after it was loaded.
    #[inline]
    pub(crate) fn before_write(&mut self, key: Located<'_>, slots: &Slots) {
        if !self.0.get_mut().is_empty() {
            self.keep(key, slots);
        }
    }

    #[cold]
    fn keep(&mut self, key: Located<'_>, slots: &Slots) {
        let (pins, mut bytes) = (self.0.get_mut(), 0);
        pins.retain(|pin| {
            let Some(pin) = pin.upgrade() else { return false };
            let mut pin = pin.lock();
            if pin.lacks(key.bytes)
                && let Some((meta, value)) = slots.find(key).and_then(Entry::value)
            {
                pin.bytes += key.bytes.len() + value.len();
                pin.images.insert(key.bytes.to_vec(), (meta, value.to_vec()));
            }
            bytes += pin.bytes;
            true
        });
        if bytes > IMAGE_BYTES_MAX
            && let Some(pin) =
                pins.iter().filter_map(Weak::upgrade).max_by_key(|it| it.lock().bytes)
        {
            pins.retain(|it| it.as_ptr() != Arc::as_ptr(&pin));
            *pin.lock() = Pinned::default();
        }
    }
}
