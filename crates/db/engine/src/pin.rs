//! Pins: some keys as they were at one instant, readable while later entries are applied.
//!
//! Nothing is copied at first. A write to a pinned record or page first saves its old *image*. Pins
//! are numbered, and an image carries the number of the newest pin at its time. So a pin reads the
//! first image that is not older than itself, and the cost of a write does not grow with the pins.
//!
//! A flush or a snapshot first copies all that the pins still need. The pin of a plain read is lost
//! when its images would take much memory, or when that copy would read the disk: the read can be
//! repeated. A logged command cannot, so its pin is *firm*, and its images go to a temporary file.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;
use std::sync::Arc;

use kv_core::batch::Rules;
use kv_core::collections::split_page_key;
use kv_core::layout::split_value;
use kv_core::limits::STRING_BYTES_MAX;
use kv_core::pinned::PinnedKey;
use kv_core::{ClusterTime, Meta};
use parking_lot::Mutex;

use crate::disk::Disk;
use crate::entry::Entry;
use crate::error::EngineError;
use crate::slots::{Located, Slots};
use crate::spill::{Block, EXTENT_BYTES, Spill};

/// The memory for one engine's images: enough for the largest string to be deleted while it is read.
const RESIDENT_BYTES_MAX: u64 = STRING_BYTES_MAX as u64 / 4 * 5;

/// Beyond this many bytes of images even a firm pin is lost, before it fills the disk.
const IMAGE_BYTES_MAX: u64 = 32 << 30;

/// The same for those in memory, where they stay if the temporary file cannot be written.
const UNSPILLED_BYTES_MAX: u64 = 4 << 30;

/// Why a pinned key cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum PinError {
    /// The engine no longer has its old state.
    #[error("the data was flushed, or too much of it was overwritten, while it was being read")]
    Lost,
    /// The storage failed.
    #[error(transparent)]
    Storage(#[from] EngineError),
}

/// The pins of a store.
#[derive(Debug)]
pub(crate) struct Pins(Arc<Mutex<Registry>>);

/// One reader's pin. Dropping it frees the images that no other pin needs.
#[derive(Debug)]
pub(crate) struct Pin {
    registry: Arc<Mutex<Registry>>,
    number: u64,
    subjects: BTreeSet<Vec<u8>>,
}

/// The part of a [`crate::PinnedView`] that an engine can keep.
#[derive(Debug)]
pub(crate) struct PinnedState {
    pub(crate) pin: Pin,
    /// The keys that exist, each with its metadata and the key of its record.
    pub(crate) keys: BTreeMap<Vec<u8>, (Meta, Vec<u8>)>,
    pub(crate) time: ClusterTime,
    pub(crate) rules: Rules,
}

impl PinnedState {
    pub(crate) fn new(pin: Pin, keys: Vec<PinnedKey>, time: ClusterTime, rules: Rules) -> Self {
        let keys = keys.into_iter().map(|key| (key.name, (key.meta, key.record))).collect();
        Self { pin, keys, time, rules }
    }
}

/// Where a pin finds a record.
pub(crate) enum Lookup {
    /// In the store, which has not changed it.
    Unchanged,
    /// In an image; `None` if the record did not exist.
    Saved(Option<(Meta, Vec<u8>)>),
}

#[derive(Debug)]
struct Registry {
    /// By the key of a record, or by the prefix of a collection's pages.
    subjects: BTreeMap<Vec<u8>, Subject>,
    next_number: u64,
    spill: Arc<Spill>,
    image_bytes: u64,
    /// The store has dropped its records, so the images are all that is left.
    is_detached: bool,
}

/// A pinned record, or the pages of a pinned collection. A record counts as page 0.
#[derive(Debug, Default)]
struct Subject {
    pins: BTreeSet<u64>,
    firm_pins: BTreeSet<u64>,
    /// The first page that is newer than all pins.
    end: u64,
    /// By page and pin number.
    images: BTreeMap<(u64, u64), Image>,
    /// The keys of the images, the oldest first.
    order: VecDeque<(u64, u64)>,
}

#[derive(Debug)]
struct Image {
    meta: Meta,
    bytes: u64,
    blocks: Vec<Block>,
}

/// The subject and the page of a stored key.
fn subject_of(key: &[u8]) -> (&[u8], u64) {
    split_page_key(key).unwrap_or((key, 0))
}

impl Pins {
    /// `dir` takes the temporary file.
    pub(crate) fn new(dir: &Path) -> Self {
        Self(Arc::new(Mutex::new(Registry {
            subjects: BTreeMap::new(),
            next_number: 0,
            spill: Spill::new(dir.to_owned(), RESIDENT_BYTES_MAX),
            image_bytes: 0,
            is_detached: false,
        })))
    }

    /// Pins keys. The caller holds the store's lock.
    pub(crate) fn add(&self, keys: &[PinnedKey], is_firm: bool) -> Pin {
        let (mut registry, mut subjects) = (self.0.lock(), BTreeSet::new());
        let number = registry.next_number;
        registry.next_number += 1;
        let records = keys.iter().map(|key| (&key.record, 1));
        let pages = keys.iter().filter_map(|key| key.pages.as_ref()).map(|it| (&it.0, it.1));
        for (name, end) in records.chain(pages) {
            let subject = registry.subjects.entry(name.clone()).or_default();
            subject.pins.insert(number);
            subject.firm_pins.extend(is_firm.then_some(number));
            subject.end = subject.end.max(end);
            subjects.insert(name.clone());
        }
        Pin { registry: Arc::clone(&self.0), number, subjects }
    }

    /// Must be called before a record changes, and after it was loaded.
    #[inline]
    pub(crate) fn before_write(&self, key: Located<'_>, slots: &Slots) {
        if Arc::strong_count(&self.0) > 1 {
            self.keep(key, slots);
        }
    }

    /// Copies all pinned records. `evicted` is the disk, if some records are only there; all but
    /// the firm pins are then dropped.
    pub(crate) fn detach(&mut self, resident: &Slots, evicted: Option<&Disk>) {
        let dir = self.0.lock().spill.dir().to_owned();
        let detached = core::mem::replace(self, Self::new(&dir));
        let mut registry = detached.0.lock();
        registry.is_detached = true;
        let (names, mut slots) =
            (Vec::from_iter(registry.subjects.keys().cloned()), BTreeSet::new());
        for name in names {
            let is_firm = registry.subjects.get(&name).is_some_and(|it| !it.firm_pins.is_empty());
            if !is_firm && evicted.is_some() {
                registry.remove(&name);
            } else if let Err(error) = registry.keep_evicted(&name, resident, evicted) {
                tracing::warn!("a large reply is lost: {error}");
                registry.remove(&name);
            } else {
                slots.insert(Located::new(&name).slot);
            }
        }
        for entry in slots.into_iter().flat_map(|slot| resident.slot(slot).iter()) {
            if let Some((meta, value)) = entry.value() {
                registry.keep(entry.key(), meta, value);
            }
        }
    }

    #[cold]
    fn keep(&self, key: Located<'_>, slots: &Slots) {
        if let Some((meta, value)) = slots.find(key).and_then(Entry::value) {
            self.0.lock().keep(key.bytes, meta, value);
        }
    }
}

impl Registry {
    /// Saves the image of a record, unless no pin lacks it.
    fn keep(&mut self, key: &[u8], meta: Meta, value: &[u8]) {
        let (name, page) = subject_of(key);
        let Some(subject) = self.subjects.get_mut(name).filter(|it| page < it.end) else { return };
        let newest = *subject.pins.last().expect("a subject ends with its last pin");
        if subject.image(page, newest).is_some() {
            return;
        }
        let resident_bytes = self.spill.resident_bytes();
        let has_room = match subject.firm_pins.is_empty() {
            true => resident_bytes < RESIDENT_BYTES_MAX,
            false => resident_bytes < UNSPILLED_BYTES_MAX && self.image_bytes < IMAGE_BYTES_MAX,
        };
        if !has_room {
            return self.remove(name);
        }
        let blocks = value.chunks(EXTENT_BYTES).map(|it| self.spill.store(it)).collect();
        let bytes = value.len() as u64;
        subject.images.insert((page, newest), Image { meta, bytes, blocks });
        subject.order.push_back((page, newest));
        self.image_bytes += bytes;
    }

    /// Saves the images of a subject's records that are only on disk.
    fn keep_evicted(
        &mut self,
        name: &[u8],
        resident: &Slots,
        evicted: Option<&Disk>,
    ) -> Result<(), EngineError> {
        let Some(disk) = evicted else { return Ok(()) };
        for record in disk.records_from(Located::new(name).slot, name)? {
            let (key, stored) = record?;
            if subject_of(&key).0 != name {
                break;
            }
            if resident.find(Located::new(&key)).is_none()
                && let Some((meta, value)) = split_value(&stored)
            {
                self.keep(&key, meta, value);
            }
        }
        Ok(())
    }

    /// Drops a subject. Any pins of it are lost.
    fn remove(&mut self, name: &[u8]) {
        let images = self.subjects.remove(name).into_iter().flat_map(|it| it.images.into_values());
        self.image_bytes -= images.map(|it| it.bytes).sum::<u64>();
    }

    /// Ends one pin of a subject.
    fn release(&mut self, name: &[u8], number: u64) {
        let Some(subject) = self.subjects.get_mut(name) else { return };
        subject.pins.remove(&number);
        subject.firm_pins.remove(&number);
        let Some(&oldest) = subject.pins.first() else { return self.remove(name) };
        while let Some(key) = subject.order.pop_front_if(|(_, number)| *number < oldest) {
            self.image_bytes -= subject.images.remove(&key).map_or(0, |it| it.bytes);
        }
    }
}

impl Subject {
    /// The image of a page that has changed since a pin was taken.
    fn image(&self, page: u64, pin: u64) -> Option<&Image> {
        self.images.range((page, pin)..=(page, u64::MAX)).next().map(|(_, image)| image)
    }
}

impl Pin {
    /// Finds a stored key. The caller holds a view.
    pub(crate) fn find(&self, key: &[u8]) -> Result<Lookup, PinError> {
        let (registry, (name, page)) = (self.registry.lock(), subject_of(key));
        if self.subjects.contains(name) {
            let subject = registry.subjects.get(name).filter(|it| it.pins.contains(&self.number));
            if let Some(image) = subject.ok_or(PinError::Lost)?.image(page, self.number) {
                let mut value = Vec::new();
                for block in &image.blocks {
                    value.extend_from_slice(&block.bytes()?);
                }
                return Ok(Lookup::Saved(Some((image.meta, value))));
            }
        }
        Ok(if registry.is_detached { Lookup::Saved(None) } else { Lookup::Unchanged })
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        let mut registry = self.registry.lock();
        self.subjects.iter().for_each(|name| registry.release(name, self.number));
        if registry.subjects.is_empty() && registry.spill.is_used() {
            // That deletes the file.
            registry.spill = Spill::new(registry.spill.dir().to_owned(), RESIDENT_BYTES_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use kv_core::Kind;

    use super::*;

    #[test]
    fn images_beyond_the_memory_limit_go_to_a_file_and_end_with_their_pins() {
        let dir = tempfile::tempdir().unwrap();
        let (pins, key) = (Pins::new(dir.path()), b"key".to_vec());
        pins.0.lock().spill = Spill::new(dir.path().to_owned(), 0);
        let meta = Meta { kind: Kind::String, version: 1, expires_ms: 0 };
        let keys = [PinnedKey { name: key.clone(), record: key.clone(), meta, pages: None }];
        let values = [1, 2].map(|byte| vec![byte; 2 * EXTENT_BYTES]);
        let taken = values.each_ref().map(|value| {
            let pin = pins.add(&keys, true);
            pins.0.lock().keep(&key, meta, value);
            pins.0.lock().keep(&key, meta, b"no pin needs this");
            pin
        });
        assert_eq!(pins.0.lock().spill.resident_bytes(), 0);
        for (pin, value) in taken.into_iter().zip(values) {
            assert!(matches!(pin.find(&key), Ok(Lookup::Saved(Some((_, it)))) if it == value));
        }
        let registry = pins.0.lock();
        assert!(registry.image_bytes == 0 && !registry.spill.is_used());
    }
}
