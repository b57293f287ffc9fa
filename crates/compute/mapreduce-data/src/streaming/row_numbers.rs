//! The number of a task's first row within its file.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::error::TaskError;
use crate::input::{self, Reader};
use crate::progress::Cancel;
use crate::split::{Format, Split};
use crate::table::{Decoder, Schema};

/// The rows before each split of text that this worker has started, by location and offset. The
/// next split is counted from there, so a worker reads a file about once for all its tasks.
#[derive(Debug, Default)]
pub(super) struct RowNumbers(Mutex<BTreeMap<(String, u64), u64>>);

impl RowNumbers {
    /// The number of the first row that the mapper gets, given the task's share of the split.
    pub(super) fn first(
        &self,
        schema: &Arc<Schema>,
        split: &Split,
        share: Option<(u32, u32)>,
        cancel: &Cancel,
    ) -> Result<u64, TaskError> {
        let before = |start| Split { start, len: split.start - start, ..split.clone() };
        if split.format == Format::Parquet {
            // The mapper gets all rows of a shared row group.
            return Ok(input::parquet_size(&before(0))?.0);
        }
        let at = |start| (split.location.clone(), start);
        let known = self.lock().range(at(0)..=at(split.start)).last().map(|it| (it.0.1, *it.1));
        let (start, mut rows) = known.unwrap_or_default();
        if start < split.start {
            rows += count(schema, &before(start), u64::MAX, cancel)?;
            self.lock().insert(at(split.start), rows);
        }
        if let Some(share) = share {
            rows += count(schema, split, input::record_range(split, share)?.start, cancel)?;
        }
        Ok(rows)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<(String, u64), u64>> {
        // A panic cannot leave the map half changed.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The rows among the first `records` of a split.
fn count(
    schema: &Arc<Schema>,
    split: &Split,
    mut records: u64,
    cancel: &Cancel,
) -> Result<u64, TaskError> {
    let (decoder, mut reader) = (Decoder::open(Arc::clone(schema), split)?, Reader::open(split)?);
    let mut rows = 0;
    while records > 0
        && let Some(block) = reader.next_block()?
    {
        cancel.check()?;
        for ((position, record), _) in block.records().zip(0..records) {
            rows += u64::from(decoder.is_row(position, record));
            records -= 1;
        }
    }
    Ok(rows)
}
