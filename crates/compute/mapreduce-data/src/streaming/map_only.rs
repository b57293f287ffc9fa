//! Map-only jobs: the mappers' lines become the output, unchanged and in input order.
//!
//! A task's lines are a [result file](crate::result_files), or if they are few, are shuffled as
//! values under its number. Values keep their order, and each partition takes a range of tasks.

use std::fs;
use std::path::PathBuf;

use crate::error::UserError;
use crate::function::{Output, Partitioner, Reducer, TaskContext, Values};
use crate::result_files::{Content, LIST, Listed, ResultFile};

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

/// Writes the shuffled lines, and lists them with the result files that lie between them.
pub(super) struct Joining {
    list: PathBuf,
    files: Vec<Listed>,
}

impl Joining {
    pub(super) fn new(context: &TaskContext) -> Self {
        Self { list: context.dir.join(LIST), files: Vec::new() }
    }
}

impl Reducer for Joining {
    fn reduce(
        &mut self,
        key: &[u8],
        values: &mut dyn Values,
        out: &mut dyn Output,
    ) -> Result<(), UserError> {
        while let Some(value) = values.next()? {
            if ResultFile::is_descriptor(key, value) {
                let invalid = |error| UserError::Failed(format!("invalid descriptor: {error}"));
                let file = serde_json::from_slice(value).map_err(invalid)?;
                self.files.push((None, Content::Kept(file)));
                continue;
            }
            out.write_line(value)?;
            let length = value.len() as u64 + 1;
            if let Some((_, Content::Written { bytes, records })) = self.files.last_mut() {
                (*bytes, *records) = (*bytes + length, *records + 1);
            } else {
                self.files.push((None, Content::Written { bytes: length, records: 1 }));
            }
        }
        Ok(())
    }

    fn finish(&mut self, _: &mut dyn Output) -> Result<(), UserError> {
        if let [] | [(_, Content::Written { .. })] = self.files[..] {
            return Ok(());
        }
        let json = serde_json::to_vec(&self.files).expect("a list is plain data");
        fs::write(&self.list, json).map_err(|error| {
            UserError::Failed(format!("cannot write {}: {error}", self.list.display()))
        })
    }
}
