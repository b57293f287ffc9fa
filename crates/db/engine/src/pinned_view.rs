//! Reads through a [pin](crate::pin).

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use kv_core::opcode::{Found, Records};
use kv_core::remap::Location;
use kv_core::{ClusterTime, Meta};
use parking_lot::Mutex;

use crate::engine::Engine;
use crate::error::EngineError;
use crate::pin::Pinned;
use crate::view::{ReadView, Source};

/// Some keys as of one view. Unlike that, it can be held for long.
pub struct PinnedView {
    engine: Arc<dyn Engine>,
    time: ClusterTime,
    /// The keys that exist, each with its metadata and the key of its record.
    keys: BTreeMap<Vec<u8>, (Meta, Vec<u8>)>,
    pinned: Arc<Mutex<Pinned>>,
}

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

impl PinnedView {
    /// Pins keys of a view of `engine`.
    ///
    /// # Errors
    ///
    /// When the storage cannot be read, or the engine is the reference model.
    pub fn new(
        engine: Arc<dyn Engine>,
        view: &ReadView<'_>,
        names: &[&[u8]],
    ) -> Result<Self, PinError> {
        let Source::Fjall(source) = &view.0 else { return Err(PinError::Lost) };
        let (mut keys, mut pinned) = (BTreeMap::new(), Pinned::default());
        for &key in names {
            let Some(found) = view.get(key)? else { continue };
            let record = match view.locate(key)? {
                Location::Old(source) => source.to_vec(),
                Location::Settled | Location::Absent => key.to_vec(),
            };
            pinned.add(&record, found.meta, &found.value);
            keys.insert(key.to_vec(), (found.meta, record));
        }
        let pinned = Arc::new(Mutex::new(pinned));
        source.store().pins.add(&pinned);
        Ok(Self { engine, time: view.time(), keys, pinned })
    }

    fn stored(&self, key: &[u8]) -> Result<Option<(Meta, Vec<u8>)>, PinError> {
        let view = self.engine.view();
        if !matches!(&view.0, Source::Fjall(it) if it.store().pins.contains(&self.pinned)) {
            return Err(PinError::Lost);
        }
        let image = self.pinned.lock().image(key);
        if image.is_some() {
            return Ok(image);
        }
        Ok(view.get_page(key)?.map(|it| (it.meta, it.value.into_owned())))
    }
}

impl Records for PinnedView {
    type Error = PinError;

    fn time(&self) -> ClusterTime {
        self.time
    }

    fn get(&mut self, key: &[u8]) -> Result<Option<Found<'_>>, PinError> {
        let Some((meta, record)) = self.keys.get(key) else { return Ok(None) };
        Ok(Some((*meta, Cow::Owned(self.stored(record)?.ok_or(PinError::Lost)?.1))))
    }

    fn page(&mut self, key: &[u8]) -> Result<Option<Found<'_>>, PinError> {
        Ok(self.stored(key)?.map(|(meta, value)| (meta, Cow::Owned(value))))
    }
}

impl core::fmt::Debug for PinnedView {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("PinnedView").finish_non_exhaustive()
    }
}
