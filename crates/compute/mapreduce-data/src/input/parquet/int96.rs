//! INT96 timestamps with all their digits.
//!
//! The library's row reader truncates them to milliseconds. They are stored exactly like byte
//! arrays of 12 bytes, so the reader is told that they are such arrays.

use std::sync::Arc;

use parquet::basic::Type as Physical;
use parquet::errors::Result;
use parquet::file::metadata::{
    ColumnChunkMetaData, FileMetaData, ParquetMetaData, RowGroupMetaData,
};
use parquet::schema::types::{ColumnDescPtr, SchemaDescriptor, Type, TypePtr};

use crate::table::time::timestamp;

/// The Julian day of 1970-01-01.
const EPOCH_DAY: i128 = 2_440_588;
const DAY_NANOS: i128 = 86_400_000_000_000;

/// The timestamp in the stored bytes: the nanoseconds of the day, then the Julian day.
pub(super) fn text(bytes: &[u8]) -> Option<String> {
    let (nanos, day) = bytes.split_first_chunk()?;
    let day = i128::from(i32::from_le_bytes(day.try_into().ok()?)) - EPOCH_DAY;
    let nanos = day * DAY_NANOS + i128::from(i64::from_le_bytes(*nanos));
    #[expect(
        clippy::cast_possible_truncation,
        reason = "writers count microseconds in 64 bits, which wrap around: the year 290000 is \
                  stored as a date long before year 1"
    )]
    let micros = nanos.div_euclid(1_000) as i64;
    Some(format!("{}{:03} +00:00", timestamp(micros, 6), nanos.rem_euclid(1_000)))
}

/// The metadata for reading a file's INT96 columns as bytes; `None` if it has no such column.
pub(super) fn as_bytes(metadata: &ParquetMetaData) -> Result<Option<ParquetMetaData>> {
    let file = metadata.file_metadata();
    let is_int96 = |column: &ColumnDescPtr| column.physical_type() == Physical::INT96;
    if !file.schema_descr().columns().iter().any(is_int96) {
        return Ok(None);
    }
    let schema = Arc::new(SchemaDescriptor::new(retype(&file.schema_descr().root_schema_ptr())));
    let chunk = |(chunk, column): (&ColumnChunkMetaData, &ColumnDescPtr)| {
        ColumnChunkMetaData::builder(Arc::clone(column))
            .set_compression(chunk.compression())
            .set_num_values(chunk.num_values())
            .set_total_compressed_size(chunk.compressed_size())
            .set_total_uncompressed_size(chunk.uncompressed_size())
            .set_data_page_offset(chunk.data_page_offset())
            .set_dictionary_page_offset(chunk.dictionary_page_offset())
            .build()
    };
    let group = |group: &RowGroupMetaData| {
        let chunks = group.columns().iter().zip(schema.columns()).map(chunk);
        RowGroupMetaData::builder(Arc::clone(&schema))
            .set_num_rows(group.num_rows())
            .set_column_metadata(chunks.collect::<Result<_>>()?)
            .build()
    };
    let groups = metadata.row_groups().iter().map(group).collect::<Result<_>>()?;
    let file = FileMetaData::new(file.version(), file.num_rows(), None, None, schema, None);
    Ok(Some(ParquetMetaData::new(file, groups)))
}

fn retype(node: &TypePtr) -> TypePtr {
    let basic_info = node.get_basic_info().clone();
    if node.is_group() {
        let fields = node.get_fields().iter().map(retype).collect();
        return Arc::new(Type::GroupType { basic_info, fields });
    }
    if node.get_physical_type() != Physical::INT96 {
        return Arc::clone(node);
    }
    Arc::new(Type::PrimitiveType {
        basic_info,
        physical_type: Physical::FIXED_LEN_BYTE_ARRAY,
        type_length: 12,
        scale: -1,
        precision: -1,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_distant_date_is_read_as_spark_writes_it() {
        let nanos = (9_089_380_393_200_000_000_i128 - (1 << 64)) * 1_000;
        let day = i32::try_from(nanos.div_euclid(DAY_NANOS) + EPOCH_DAY).unwrap();
        let nanos = i64::try_from(nanos.rem_euclid(DAY_NANOS)).unwrap();
        let bytes = [&nanos.to_le_bytes()[..], &day.to_le_bytes()].concat();
        assert_eq!(text(&bytes).unwrap(), "+290000-12-30 23:00:00.000000000 +00:00");
    }
}
