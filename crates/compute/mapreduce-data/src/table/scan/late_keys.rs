//! JSON keys that first occur after a file's sampled rows.

use std::collections::BTreeSet;

use crate::error::{SpecError, TaskError};
use crate::input::{self, Reader};
use crate::progress::Cancel;
use crate::split::{Format, Split};
use crate::table::refine::LATE_KEYS_MAX;
use crate::table::scan::{Columns, File, Scan};
use crate::table::{Column, json, sample};

/// How much of a table's JSON Lines is searched for a key that the job names.
const SEARCH_BYTES_MAX: usize = 256 << 20;

impl Scan<'_> {
    /// Adds the required columns that are JSON keys too rare to be in any file's sample.
    pub(super) fn find_sparse_keys(&mut self, cancel: &Cancel) -> Result<(), TaskError> {
        for name in &self.options.names {
            let has_column = |file: &File<'_>| {
                let partitions = input::partitions(&file.splits[0].location);
                let partitions = partitions.iter().map(|(name, _)| name.as_str());
                let mut names = file.names().chain(partitions);
                names.any(|own| own.eq_ignore_ascii_case(name))
            };
            if name.parse::<usize>().is_ok() || self.files.iter().any(has_column) {
                continue;
            }
            let mut budget = SEARCH_BYTES_MAX;
            for file in &mut self.files {
                if file.format == Format::JsonLines
                    && budget > 0
                    && let Some(key) = find_key(&file.splits[0], name, &mut budget, cancel)?
                {
                    file.columns.push(key);
                    break;
                }
            }
        }
        Ok(())
    }

    /// Adds a column for every other key, for a job that writes CSV. With more than `bytes_max` of
    /// JSON Lines, it leaves them to the mappers, whose failure has the job planned again.
    pub(crate) fn find_late_keys(
        &mut self,
        bytes_max: u64,
        cancel: &Cancel,
    ) -> Result<(), TaskError> {
        let is_json = |file: &File<'_>| file.format == Format::JsonLines;
        let sizes = self.files.iter().filter(|it| is_json(it)).map(|it| it.splits[0].file_len);
        if sizes.sum::<u64>() > bytes_max {
            return Ok(());
        }
        let sampled: BTreeSet<String> = self.names().into_iter().collect();
        let mut all = BTreeSet::new();
        for file in self.files.iter_mut().filter(|it| is_json(it)) {
            let mut late = Columns::default();
            visit(&file.splits[0], cancel, |record| {
                for (name, cell) in json::members(record).into_iter().flatten() {
                    if !sampled.contains(&*name) {
                        late.add(&name, json::suggested_kind(&cell));
                    }
                }
                late.all.len() <= LATE_KEYS_MAX
            })?;
            all.extend(late.index.into_keys());
            if all.len() > LATE_KEYS_MAX {
                return Err(SpecError::Task(format!(
                    "more than {LATE_KEYS_MAX} JSON keys occur only after the first rows, and each \
                     would be a CSV column: use jsonl as the row format"
                ))
                .into());
            }
            file.columns.extend(late.all);
        }
        Ok(())
    }
}

/// Searches a file for a key, until `budget` bytes have been read.
fn find_key(
    split: &Split,
    name: &str,
    budget: &mut usize,
    cancel: &Cancel,
) -> Result<Option<Column>, TaskError> {
    let quoted = format!("\"{name}\"");
    let (finder, mut kind) = (memchr::memmem::Finder::new(&quoted), None);
    visit(split, cancel, |record| {
        *budget = budget.saturating_sub(record.len() + 1);
        let members = finder.find(record).and_then(|_| json::members(record));
        let found = members.iter().flatten().find(|(key, _)| key == name);
        kind = found.map(|(_, cell)| json::suggested_kind(cell));
        kind.is_none() && *budget > 0
    })?;
    Ok(kind.map(|kind| Column { name: name.to_owned(), kind }))
}

/// Passes each line of a split's file to `take`, until that returns false.
fn visit(
    split: &Split,
    cancel: &Cancel,
    mut take: impl FnMut(&[u8]) -> bool,
) -> Result<(), TaskError> {
    let mut reader = Reader::open(&sample::whole(split, Format::JsonLines))?;
    while let Some(block) = reader.next_block()? {
        cancel.check()?;
        if !block.records().all(|(_, record)| take(record)) {
            break;
        }
    }
    Ok(())
}
