//! Grouping small files into one map task.
//!
//! Scheduling, journaling and fetching make a task cost about as much as a megabyte of input, so
//! thousands of small files share tasks.

use core::ops::Range;

use crate::digest::{Digest, StreamDigest};
use crate::error::InputError;
use crate::input::Reader;
use crate::limits;
use crate::split::{Format, InputOptions, Split};

/// The position of a Parquet split's first row, if it is read in batches. Smaller positions are
/// offsets in its rows as JSON.
pub(super) const ROW_POSITIONS: u64 = 1 << (limits::POSITION_BITS - 1);

/// Groups consecutive splits of a plan into tasks.
///
/// Only whole files of one input are grouped, up to [`InputOptions::split_bytes`] and
/// [`limits::FILES_MAX`], and only where there are more than [`limits::TASKS_MIN`] (or four for
/// each slot): fewer tasks would not be faster, and harder to balance. The same plan always gives
/// the same tasks.
#[must_use]
pub fn group_splits(splits: Vec<Split>, options: &InputOptions) -> Vec<Vec<Split>> {
    let tasks = limits::TASKS_MIN.max(options.splits_min.saturating_mul(4));
    group_splits_into(splits, options, tasks)
}

/// As [`group_splits`], wherever there are more splits than `tasks`.
#[must_use]
pub fn group_splits_into(
    splits: Vec<Split>,
    options: &InputOptions,
    tasks: usize,
) -> Vec<Vec<Split>> {
    let files_max = splits.len().div_ceil(tasks.max(1)).clamp(1, limits::FILES_MAX);
    let mut groups: Vec<Vec<Split>> = Vec::new();
    // The remaining capacity of the last group, if more splits may join it.
    let mut room = None;
    let mut splits = splits.into_iter().peekable();
    while let Some(split) = splits.next() {
        let is_cut = split.start > 0 || splits.peek().is_some_and(|next| is_same(&split, next));
        let bytes = split.file_len;
        match (room, groups.last_mut()) {
            (Some(left), Some(group))
                if !is_cut
                    && bytes <= left
                    && group.len() < files_max
                    && group.iter().all(|other| other.input == split.input) =>
            {
                group.push(split);
                room = Some(left - bytes);
            }
            _ => {
                groups.push(vec![split]);
                room = (!is_cut).then(|| options.split_bytes.saturating_sub(bytes));
            }
        }
    }
    groups
}

fn is_same(one: &Split, other: &Split) -> bool {
    one.input == other.input && one.location == other.location
}

/// A summary of a split's contents.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Contents {
    /// The number of records.
    pub records: u64,
    /// Their decompressed size.
    pub bytes: u64,
    /// The order-dependent digest of the bytes.
    pub digest: Digest,
}

/// Reads a split as a map task does. Also returns the digest without the header.
fn read_contents(split: &Split) -> Result<(Contents, Digest), InputError> {
    let mut contents = Contents::default();
    let mut reader = Reader::open(split)?;
    while let Some(block) = reader.next_block()? {
        contents.records += block.count();
        contents.bytes += block.bytes.len() as u64;
    }
    contents.digest = reader.digest();
    Ok((contents, reader.records_digest()))
}

/// The numbers of the records in one of `count` equal ranges of a split. Text is read to count them.
pub(crate) fn record_range(
    split: &Split,
    (index, count): (u32, u32),
) -> Result<Range<u64>, InputError> {
    let records = match split.format {
        Format::Parquet => super::parquet_size(split)?.0,
        _ => read_contents(split)?.0.records,
    };
    let start = |index: u32| records.saturating_mul(index.into()) / u64::from(count);
    Ok(start(index)..start(index + 1))
}

/// The contents of a split, for a job that may have read only these columns of Parquet files. The
/// digest has several forms, of which the one that `is_expected` is returned.
///
/// # Errors
///
/// When it can't be read.
pub fn read_columns_like(
    split: &Split,
    columns: Option<&[String]>,
    is_expected: &dyn Fn(&Contents) -> bool,
) -> Result<Contents, InputError> {
    #[cfg(feature = "parquet")]
    if split.format == Format::Parquet {
        // A join reads all columns, and stored receipts may have the digest of all.
        for names in columns.map(Some).into_iter().chain([None]) {
            let contents = crate::input::Batches::stored_contents(split, names)?;
            if is_expected(&contents) {
                return Ok(contents);
            }
        }
    }
    let _ = columns;
    let (contents, digest) = read_contents(split)?;
    // Stored receipts may have a digest without the header.
    Ok(Some(Contents { digest, ..contents }).filter(is_expected).unwrap_or(contents))
}

/// The input digest of a task whose splits have these digests. For a single split it is that
/// split's.
#[must_use]
pub fn input_digest(splits: &[Digest]) -> Digest {
    if let [one] = splits {
        return *one;
    }
    let mut all = StreamDigest::new();
    for digest in splits {
        all.update(&digest.to_bytes());
    }
    all.finish()
}

/// A record's position within a task: the split's index in the high bits, the file offset in the
/// low bits. For a task with one split it equals the file offset.
pub(crate) fn position_of(split: usize, at: u64) -> u64 {
    ((split as u64) << limits::POSITION_BITS) + at
}

/// A record's location, for error messages.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Place {
    /// The file or object.
    pub location: String,
    /// Counted from 1. In Parquet the row, counted from the first of the split's row groups.
    pub line: u64,
}

impl core::fmt::Display for Place {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "{}, line {}", self.location, self.line)
    }
}

/// Locates the record that a task with these splits reported in an error
/// ([`TaskError::User`](crate::TaskError::User)).
///
/// # Errors
///
/// When the file can no longer be read.
pub fn find_record(splits: &[Split], position: u64) -> Result<Option<Place>, InputError> {
    let (number, at) = if splits.len() > 1 {
        let number = usize::try_from(position >> limits::POSITION_BITS).unwrap_or(usize::MAX);
        (number, position & ((1 << limits::POSITION_BITS) - 1))
    } else {
        (0, position)
    };
    let Some(split) = splits.get(number) else {
        return Ok(None);
    };
    if split.format == Format::Parquet && at >= ROW_POSITIONS {
        let (location, line) = (split.location.clone(), at - ROW_POSITIONS + 1);
        return Ok(Some(Place { location, line }));
    }
    // Lines are counted from the start of the file, whatever part of it the task had.
    let whole = match split.format {
        Format::Parquet => split.clone(),
        _ => Split { start: 0, len: split.file_len, ..split.clone() },
    };
    let mut reader = Reader::open(&whole)?;
    let first = reader.position();
    let mut line = 1;
    let mut is_first = true;
    while let Some(block) = reader.next_block()? {
        // Counted in the block, because blank lines may be between the records.
        let lines = |bytes: &[u8]| memchr::memchr_iter(b'\n', bytes).count() as u64;
        for (start, bytes) in block.records() {
            let offset = bytes.as_ptr().addr() - block.bytes.as_ptr().addr();
            if is_first && start > first + offset as u64 {
                // The header is not part of any block.
                line += 1;
            }
            is_first = false;
            if start >= at {
                let (location, line) =
                    (split.location.clone(), line + lines(&block.bytes[..offset]));
                return Ok(Some(Place { location, line }));
            }
        }
        line += lines(block.bytes);
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::split::Compression;

    fn split(location: &str, start: u64, len: u64, file_len: u64) -> Split {
        Split {
            input: 0,
            location: location.to_owned(),
            start,
            len,
            file_len,
            format: Format::Text,
            compression: Compression::None,
            encoding: crate::input::Encoding::Auto,
        }
    }

    fn sizes(groups: &[Vec<Split>]) -> Vec<usize> {
        groups.iter().map(Vec::len).collect()
    }

    #[test]
    fn a_digest_covers_the_header_unless_a_stored_one_does_not() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a.csv").display().to_string();
        let csv = crate::split::CsvOptions { header: true, ..Default::default() };
        let split = Split { format: Format::Csv(csv), ..split(&path, 0, 8, 8) };
        let read = |header: &str, expected: Digest| {
            std::fs::write(&path, format!("{header}\n1,2\n")).unwrap();
            read_columns_like(&split, None, &|it| it.digest == expected).unwrap().digest
        };
        let whole = read("a,b", Digest::EMPTY);
        assert_eq!(read("a,b", whole), whole);
        assert_ne!(read("b,a", whole), whole);
        let mut records = StreamDigest::new();
        records.update(b"1,2\n");
        assert_eq!(read("a,b", records.finish()), records.finish());
    }

    #[test]
    fn a_few_small_files_have_a_task_each() {
        let splits: Vec<Split> = (0..200).map(|n| split(&n.to_string(), 0, 9, 9)).collect();
        let groups = group_splits(splits, &InputOptions::default());
        assert_eq!(sizes(&groups), [1; 200]);
    }

    #[test]
    fn thousands_of_small_files_share_tasks_within_both_bounds() {
        let splits: Vec<Split> = (0..20_000).map(|n| split(&n.to_string(), 0, 15, 15)).collect();
        let options = InputOptions::default();
        let groups = group_splits(splits.clone(), &options);
        assert_eq!(groups.len(), 254);
        assert_eq!(groups.concat(), splits, "each once, in order");
        let options = InputOptions { split_bytes: 150, ..options };
        assert_eq!(sizes(&group_splits(splits, &options)), [10; 2_000]);
    }

    #[test]
    fn parts_of_a_file_and_files_of_different_inputs_stay_apart() {
        let mut splits: Vec<Split> = (0..2_000).map(|n| split(&n.to_string(), 0, 1, 1)).collect();
        splits[999] = split("large", 0, 50, 100);
        splits[1_000] = split("large", 50, 50, 100);
        for split in &mut splits[1_500..] {
            split.input = 1;
        }
        let groups = group_splits(splits, &InputOptions::default());
        for group in &groups {
            let is_large = group.iter().any(|split| split.location == "large");
            assert!(!is_large || group.len() == 1);
            assert!(group.iter().all(|split| split.input == group[0].input));
        }
        assert!(groups.len() < 300, "{}", groups.len());
    }
}
