//! Reads through a [pin](crate::pin).

use std::borrow::Cow;
use std::sync::Arc;

use kv_core::batch::Rules;
use kv_core::collections::page_count;
use kv_core::opcode::{Found, Records};
use kv_core::pinned::PinnedKey;
use kv_core::remap::Location;
use kv_core::{Batch, ClusterTime, Meta};

use crate::engine::Engine;
use crate::pin::{Lookup, PinError, PinnedState};
use crate::unclaimed::UnclaimedReplies;
use crate::view::{ReadView, Source};

/// Some keys as of one instant. Unlike a view, it can be held for long.
pub struct PinnedView {
    engine: Arc<dyn Engine>,
    state: Arc<PinnedState>,
}

impl UnclaimedReplies {
    /// Takes the command of a handle, and its keys in this `engine`.
    pub fn claim(&self, engine: &Arc<dyn Engine>, id: u64) -> Option<(Batch, PinnedView)> {
        let (command, state) = self.take(id)?;
        Some((command, PinnedView { engine: Arc::clone(engine), state }))
    }
}

impl PinnedView {
    /// Pins keys of a view of `engine`, for reads.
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
        let mut keys = Vec::new();
        for &name in names {
            let Some(found) = view.get(name)? else { continue };
            let record = match view.locate(name)? {
                Location::Old(source) => source.to_vec(),
                Location::Settled | Location::Absent => name.to_vec(),
            };
            let pages = page_count(found.meta.kind, &found.value);
            keys.push(PinnedKey { name: name.to_vec(), record, meta: found.meta, pages });
        }
        let pin = source.store().pins.add(&keys, false);
        let state = PinnedState::new(pin, keys, view.time(), Rules::NEWEST);
        Ok(Self { engine, state: Arc::new(state) })
    }

    fn stored(&self, key: &[u8]) -> Result<Option<(Meta, Vec<u8>)>, PinError> {
        let view = self.engine.view();
        Ok(match self.state.pin.find(key)? {
            Lookup::Saved(record) => record,
            Lookup::Unchanged => view.get_page(key)?.map(|it| (it.meta, it.value.into_owned())),
        })
    }
}

impl Records for PinnedView {
    type Error = PinError;

    fn time(&self) -> ClusterTime {
        self.state.time
    }

    fn rules(&self) -> Rules {
        self.state.rules
    }

    fn get(&mut self, key: &[u8]) -> Result<Option<Found<'_>>, PinError> {
        let Some((meta, record)) = self.state.keys.get(key) else { return Ok(None) };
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
