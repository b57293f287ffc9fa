//! A named pandas index that a file has only in its metadata.
//!
//! pandas stores an index as a column, unless its integers are evenly spaced: then it may store only
//! the range. With a name, such as `id` or `year`, that is data like any other. So the reader
//! presents the file as if pandas had written the column, with its pages behind the file's end.

use std::sync::Arc;

use parquet::basic::{Encoding, Repetition, Type as Physical};
use parquet::column::page::{CompressedPage, Page, PageWriter as _};
use parquet::errors::Result;
use parquet::file::metadata::{ColumnChunkMetaData, FileMetaData, KeyValue, RowGroupMetaData};
use parquet::file::writer::{SerializedPageWriter, TrackedWrite};
use parquet::schema::types::{SchemaDescriptor, Type};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::input::parquet::arrow_schema;

const PANDAS: &str = "pandas";

/// The usual shape of a block in the encoding `DELTA_BINARY_PACKED`.
const BLOCK_VALUES: u32 = 128;
const MINIBLOCKS: u8 = 4;

/// Of pandas's metadata, what is read for every file.
#[derive(Deserialize)]
struct Indexes {
    index_columns: Vec<Value>,
}

#[derive(Deserialize)]
struct Range {
    name: Value,
    start: i64,
    stop: i64,
    step: i64,
}

impl Range {
    fn len(&self) -> Option<i64> {
        let span = self.stop.checked_sub(self.start)?;
        Some((span.checked_div(self.step)? + i64::from(span % self.step != 0)).max(0))
    }
}

/// Adds the column to a file's row groups.
pub(super) struct RangeIndex {
    range: Range,
    /// The file's metadata with the column.
    pub(super) file: FileMetaData,
    /// The offset of `pages`.
    end: u64,
    pages: TrackedWrite<Vec<u8>>,
}

impl RangeIndex {
    /// The index of a file with `len` bytes. As in `PyArrow`, a range counts only if it has the
    /// file's length: programs that filter rows pass the metadata on.
    pub(super) fn of(file: &FileMetaData, len: u64) -> Option<Self> {
        let pairs = file.key_value_metadata()?;
        let text = pairs.iter().find(|pair| pair.key == PANDAS)?.value.as_deref()?;
        let [index] = &serde_json::from_str::<Indexes>(text).ok()?.index_columns[..] else {
            return None;
        };
        let range = Range::deserialize(index).ok()?;
        let mut fields = file.schema().get_fields().to_vec();
        let name = match &range.name {
            Value::Null => return None,
            Value::String(name) => name.clone(),
            other => other.to_string(),
        };
        let is_free = |name: &&str| fields.iter().all(|field| field.name() != *name);
        // As pandas names the column of an index whose name is taken.
        let field = [&name, "__index_level_0__"].into_iter().find(is_free)?;
        if range.len()? != i64::from(u32::try_from(file.num_rows()).ok()?) {
            return None;
        }
        let column = Type::primitive_type_builder(field, Physical::INT64);
        fields.push(Arc::new(column.with_repetition(Repetition::REQUIRED).build().ok()?));
        let root = Type::group_type_builder(file.schema().name()).with_fields(fields);
        let pandas = as_column(text, &name, field)?;
        let describe = |pair: &KeyValue| {
            let value = pair.value.as_deref().and_then(|value| match pair.key.as_str() {
                PANDAS => Some(pandas.clone()),
                arrow_schema::KEY => arrow_schema::with_index(value, field, &pandas),
                _ => Some(value.to_owned()),
            });
            KeyValue::new(pair.key.clone(), value)
        };
        let file = FileMetaData::new(
            file.version(),
            file.num_rows(),
            file.created_by().map(str::to_owned),
            Some(pairs.iter().map(describe).collect()),
            Arc::new(SchemaDescriptor::new(Arc::new(root.build().ok()?))),
            None,
        );
        Some(Self { range, file, end: len, pages: TrackedWrite::new(Vec::new()) })
    }

    /// A row group with the column. `before` is the number of the file's rows before it.
    pub(super) fn add_to(
        &mut self,
        group: &RowGroupMetaData,
        before: i64,
    ) -> Result<RowGroupMetaData> {
        let (rows, Range { start, step, .. }) = (group.num_rows(), &self.range);
        if before < 0 || before.saturating_add(rows) > self.file.num_rows() {
            return Err(super::pages::damaged("its row groups have more rows than the file"));
        }
        let values =
            encode(start.wrapping_add(before.wrapping_mul(*step)), *step, rows.try_into()?);
        let (len, levels) = (values.len(), Encoding::RLE);
        let page = Page::DataPage {
            buf: values.into(),
            num_values: rows.try_into()?,
            encoding: Encoding::DELTA_BINARY_PACKED,
            def_level_encoding: levels,
            rep_level_encoding: levels,
            statistics: None,
        };
        let mut writer = SerializedPageWriter::new(&mut self.pages);
        let written = writer.write_page(CompressedPage::new(page, len))?;
        let (schema, size) = (self.file.schema_descr_ptr(), written.bytes_written.try_into()?);
        let chunk = ColumnChunkMetaData::builder(schema.column(schema.num_columns() - 1))
            .set_encodings(vec![Encoding::DELTA_BINARY_PACKED])
            .set_num_values(rows)
            .set_total_compressed_size(size)
            .set_total_uncompressed_size(size)
            .set_data_page_offset((self.end + written.offset).try_into()?);
        RowGroupMetaData::builder(schema)
            .set_num_rows(rows)
            .set_total_byte_size(group.total_byte_size())
            .set_column_metadata(group.columns().to_vec())
            .add_column_metadata(chunk.build()?)
            .build()
    }

    /// The bytes that follow the file's own.
    pub(super) fn into_pages(self) -> Result<Vec<u8>> {
        self.pages.into_inner()
    }
}

/// pandas's metadata as it is written with `index=True`.
fn as_column(text: &str, name: &str, field: &str) -> Option<String> {
    let mut pandas: Value = serde_json::from_str(text).ok()?;
    *pandas.get_mut("index_columns")? = json!([field]);
    pandas.get_mut("columns")?.as_array_mut()?.push(json!({
        "name": name, "field_name": field, "pandas_type": "int64", "numpy_type": "int64",
        "metadata": null
    }));
    Some(pandas.to_string())
}

/// Evenly spaced integers in `DELTA_BINARY_PACKED`. All differences equal a block's smallest, so they
/// take no bits. The library's encoder would visit every value whenever a file is opened.
fn encode(first: i64, step: i64, count: u32) -> Vec<u8> {
    let zigzag = |number: i64| ((number << 1) ^ (number >> 63)).cast_unsigned();
    let (mut bytes, mut block) = (Vec::new(), Vec::new());
    for number in [BLOCK_VALUES.into(), MINIBLOCKS.into(), count.into(), zigzag(first)] {
        stdx::leb128::write(number, |byte| bytes.push(byte));
    }
    stdx::leb128::write(zigzag(step), |byte| block.push(byte));
    block.extend([0; MINIBLOCKS as usize]);
    bytes.extend(block.repeat(count.saturating_sub(1).div_ceil(BLOCK_VALUES) as usize));
    bytes
}
