//! Smaller Parquet splits for jobs that shuffle every row.
//!
//! Splits are planned by stored size, and rows as text are several times as large. A split that
//! outgrows the sort buffer is written twice: as spills, and merged.

use parquet::file::metadata::RowGroupMetaData;
use parquet::file::reader::FileReader as _;

use crate::error::InputError;
use crate::input::parquet::{Chunks, TableFile, guarded};
use crate::split::{Format, Split};

/// A split with less text than this is left alone: a quarter of a task's default memory.
const TEXT_BYTES_MIN: u64 = 64 << 20;
/// The estimated text of a value, unless its column is larger. Dictionary indexes are much smaller.
const VALUE_BYTES: u64 = 8;
/// The coordinator stores all splits of a job as one value, so larger plans are left alone.
const SPLITS_MAX: usize = 1_024;

/// Cuts Parquet splits into parts that have about as much text as the split has stored bytes.
pub(crate) fn subdivide(splits: Vec<Split>) -> Result<Vec<Split>, InputError> {
    subdivide_above(splits, TEXT_BYTES_MIN)
}

fn subdivide_above(splits: Vec<Split>, text_bytes_min: u64) -> Result<Vec<Split>, InputError> {
    let mut parts = Vec::new();
    for file in splits.chunk_by(|a, b| a.location == b.location) {
        let is_divisible = |split: &Split| split.format == Format::Parquet && split.len > 1;
        let sizes = if file.iter().any(is_divisible) { group_sizes(&file[0])? } else { Vec::new() };
        for split in file {
            let groups = split.start..split.start.saturating_add(split.len);
            let own = (0..).zip(&sizes).filter(|(at, _)| groups.contains(at));
            let (stored, text) = own.fold((0_u64, 0_u64), |sum, (_, size)| {
                (sum.0.saturating_add(size.0), sum.1.saturating_add(size.1))
            });
            let count = text.div_ceil(stored.max(text_bytes_min));
            let count = count.min(split.len).max(1);
            let start = |part: u64| split.start + split.len * part / count;
            parts.extend((0..count).map(|part| Split {
                start: start(part),
                len: start(part + 1) - start(part),
                ..split.clone()
            }));
        }
        if parts.len() > SPLITS_MAX {
            return Ok(splits);
        }
    }
    Ok(parts)
}

/// The stored bytes and the estimated text of each row group in a split's file.
fn group_sizes(split: &Split) -> Result<Vec<(u64, u64)>, InputError> {
    let chunks = Chunks::open(&split.location, split.file_len)?;
    let size = |count: i64| u64::try_from(count).unwrap_or(0);
    let sizes = |group: &RowGroupMetaData| {
        let least = size(group.num_rows()).saturating_mul(VALUE_BYTES);
        let columns = group.columns().iter();
        let text = columns.map(|chunk| size(chunk.uncompressed_size()).max(least));
        (size(group.compressed_size()), text.fold(0, u64::saturating_add))
    };
    let groups = guarded(|| {
        let file = TableFile::open(chunks, |_| true)?;
        Ok(file.metadata().row_groups().iter().map(sizes).collect())
    });
    groups.map_err(|error| InputError::io(&split.location, error))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use parquet::data_type::Int64Type;
    use parquet::file::writer::SerializedFileWriter;
    use parquet::schema::parser::parse_message_type;

    use super::*;
    use crate::input::plan_splits;
    use crate::split::InputOptions;

    #[test]
    fn parts_cover_every_row_group_once() {
        let dir = tempfile::tempdir().unwrap();
        let (path, text) = (dir.path().join("a.parquet"), dir.path().join("b.csv"));
        std::fs::write(&text, "n\n1\n").unwrap();
        let schema = Arc::new(parse_message_type("message m { required int64 n; }").unwrap());
        let file = std::fs::File::create(&path).unwrap();
        let mut writer = SerializedFileWriter::new(file, schema, Arc::default()).unwrap();
        for _ in 0..7 {
            let mut group = writer.next_row_group().unwrap();
            let mut column = group.next_column().unwrap().unwrap();
            let written = column.typed::<Int64Type>().write_batch(&[1; 1_000], None, None);
            written.unwrap();
            column.close().unwrap();
            group.close().unwrap();
        }
        writer.close().unwrap();
        let inputs = [&path, &text, &path].map(|path| path.display().to_string());
        let splits = plan_splits(&inputs, &InputOptions::default()).unwrap();
        assert_eq!(subdivide(splits.clone()).unwrap(), splits);
        let parts = subdivide_above(splits.clone(), 20_000).unwrap();
        let found: Vec<_> = parts.iter().map(|p| (p.input, p.start, p.len)).collect();
        let thirds = |input| [(input, 0, 2), (input, 2, 2), (input, 4, 3)];
        assert_eq!(found, [&thirds(0)[..], &[(1, 0, 4)], &thirds(2)].concat());
        assert_eq!(subdivide_above(splits.clone(), 1).unwrap().len(), 15);
        let many = vec![splits[0].clone(); 200];
        assert_eq!(subdivide_above(many.clone(), 1).unwrap(), many);
    }
}
