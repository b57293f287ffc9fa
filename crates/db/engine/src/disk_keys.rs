//! Reads the user keys of a checkpoint, without the engine's lock.

use std::sync::Arc;

use fjall::Readable as _;
use kv_core::Meta;
use kv_core::collections::is_reserved;
use kv_core::layout::{split_key, split_value};

use crate::disk::Disk;
use crate::error::EngineError;

/// After this many pages in a row, a seek past the slot's other pages is cheaper than reading them.
const PAGES_READ_MAX: usize = 16;

/// The keys on disk at one instant.
pub(crate) struct DiskKeys {
    snapshot: fjall::Snapshot,
    disk: Arc<Disk>,
}

impl DiskKeys {
    pub(crate) fn new(disk: &Arc<Disk>) -> Result<Self, EngineError> {
        Ok(Self { snapshot: disk.database()?.snapshot(), disk: Arc::clone(disk) })
    }

    /// Visits the keys by slot from one key on, until `end_slot` or until `visit` returns false.
    pub(crate) fn for_each(
        &self,
        (slot, key): (u16, &[u8]),
        end_slot: u16,
        mut visit: impl FnMut(u16, &[u8], Meta) -> bool,
    ) -> Result<(), EngineError> {
        let disk = &*self.disk;
        let (keyspace, end) = (disk.keyspace()?, disk.slot_prefix(end_slot));
        let mut seek = Some(disk.record_key(slot, key));
        while let Some(from) = seek.take() {
            let mut pages = 0;
            for pair in self.snapshot.range(keyspace, from..end.to_vec()) {
                let (key, stored) = pair.into_inner().map_err(disk.failed("read the keys"))?;
                let (_, slot, _, key) = split_key(&key).ok_or_else(|| disk.corrupt("a key"))?;
                let (meta, _) =
                    split_value(&stored).ok_or_else(|| disk.corrupt("a record's header"))?;
                let is_hidden = meta.kind.is_hidden();
                if !is_hidden && !visit(slot, key, meta) {
                    break;
                }
                pages = if is_hidden && is_reserved(key) { pages + 1 } else { 0 };
                if pages == PAGES_READ_MAX {
                    seek = Some(disk.record_key(slot, &after_pages(key)));
                    break;
                }
            }
        }
        Ok(())
    }
}

/// The first key after a slot's pages, given one of them. They share a prefix that ends with 0.
fn after_pages(page: &[u8]) -> Vec<u8> {
    let length = (1..page.len()).find(|length| is_reserved(&page[..*length]));
    let mut key = page[..length.unwrap_or(page.len()) - 1].to_vec();
    key.push(1);
    key
}
