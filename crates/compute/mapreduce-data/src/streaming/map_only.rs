//! Map-only jobs: the mappers' lines become the output, unchanged and in input order.
//!
//! A line is shuffled as a value under its task's number. Values keep their order, and each
//! partition takes a range of tasks.

use crate::error::UserError;
use crate::function::{Output, Partitioner, Reducer, Values};

/// Partitions the numbers of this many map tasks into equal ranges.
pub(crate) struct TaskRanges(pub(crate) u32);

impl Partitioner for TaskRanges {
    fn partition(&self, key: &[u8], partitions: u32) -> u32 {
        let task = key.first_chunk().map_or(0, |bytes| u32::from_be_bytes(*bytes));
        let at = u64::from(task) * u64::from(partitions) / u64::from(self.0.max(1));
        u32::try_from(at).unwrap_or(u32::MAX).min(partitions - 1)
    }
}

/// Writes each value as a line.
pub(crate) struct Verbatim;

impl Reducer for Verbatim {
    fn reduce(
        &mut self,
        _: &[u8],
        values: &mut dyn Values,
        out: &mut dyn Output,
    ) -> Result<(), UserError> {
        while let Some(line) = values.next()? {
            out.write_line(line)?;
        }
        Ok(())
    }
}
