//! The counts that a checkpoint stores so that an open need not read the records.
//!
//! ```text
//! version u8 | applied index | saved replies | their bytes | pages | deadlines | the earliest | key counts
//! ```
//!
//! Version 2 adds the bytes of each slot, and version 3 the counts of the services' database. Numbers
//! are LEB128. Releases without summaries leave the last one behind when they write a checkpoint, so
//! it counts only if its applied index is that of the group's state.

use kv_core::database::DATABASES;
use kv_core::layout::{put_varint, split_varint};
use stdx::LogIndex;

use crate::deadlines::Deadlines;
use crate::disk::{Disk, Saved};
use crate::error::EngineError;
use crate::key_counts::KeyCounts;
use crate::slot_bytes::SlotBytes;
use crate::store::{Answers, Store};

/// Stored once the services have keys, which they have from feature level 13.
const WITH_SERVICES: u8 = 3;
const WITHOUT_SERVICES: u8 = 2;
/// Stored below feature level 12.
const WITHOUT_SLOT_BYTES: u8 = 1;

/// A store's aggregate data about records that are not in memory.
#[derive(Debug, Default)]
pub(crate) struct Summary {
    pub(crate) answers: Answers,
    pub(crate) deadlines: Deadlines,
    pub(crate) counts: KeyCounts,
    pub(crate) slot_bytes: SlotBytes,
}

/// The databases whose counts a version has.
fn databases(version: u8) -> u8 {
    DATABASES + u8::from(version == WITH_SERVICES)
}

impl Summary {
    pub(crate) fn encode(store: &Store, applied: LogIndex) -> Vec<u8> {
        let version = if store.counts.has_services() { WITH_SERVICES } else { WITHOUT_SERVICES };
        let mut bytes = vec![version];
        for number in [
            applied.get(),
            store.answers.count,
            store.answers.bytes,
            store.answers.pages,
            store.deadlines.count(),
            store.deadlines.earliest_ms().unwrap_or(0),
        ] {
            put_varint(&mut bytes, number);
        }
        store.counts.encode(databases(version), &mut bytes);
        store.slot_bytes.encode(&mut bytes);
        bytes
    }

    /// The summary of the last checkpoint, if it has one of a known version.
    pub(crate) fn read(disk: &Disk, saved: &Saved) -> Result<Option<Self>, EngineError> {
        let stored = disk.summary()?;
        let Some([version @ WITHOUT_SLOT_BYTES..=WITH_SERVICES, bytes @ ..]) = stored.as_deref()
        else {
            return Ok(None);
        };
        let decoded = Self::decode(*version, bytes, saved.data_bytes);
        let (applied, summary) = decoded.ok_or_else(|| disk.corrupt("the summary"))?;
        Ok((applied == saved.applied).then_some(summary))
    }

    fn decode(version: u8, mut bytes: &[u8], data_bytes: u64) -> Option<(LogIndex, Self)> {
        let mut number = || {
            let number;
            (number, bytes) = split_varint(bytes)?;
            Some(number)
        };
        let applied = LogIndex::new(number()?);
        let answers = Answers { count: number()?, bytes: number()?, pages: number()? };
        let deadlines = Deadlines::unread(number()?, number()?);
        let counts = KeyCounts::decode(databases(version), &mut number)?;
        let slot_bytes = match version {
            WITHOUT_SLOT_BYTES => SlotBytes::estimate(data_bytes, &counts),
            _ => SlotBytes::decode(&mut number)?,
        };
        let summary = Self { answers, deadlines, counts, slot_bytes };
        bytes.is_empty().then_some((applied, summary))
    }
}
