//! Decoding the plain and dictionary pages of a flat column of numbers or strings.
//!
//! The library's readers look up every number in the dictionary, which takes longer than
//! aggregating its row. Here rows stay indexes.

use bytes::Bytes;
use parquet::basic::{Encoding, Type as Physical};
use parquet::column::page::{Page, PageReader};
use parquet::errors::{ParquetError, Result};
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::schema::types::ColumnDescPtr;

use crate::input::parquet::entries::{self, index_rows};
use crate::input::parquet::hybrid::Hybrid;
use crate::input::parquet::{leaves, types};
use crate::table::{Entries, Texts, Vector};

/// Reads one column chunk.
pub(super) struct Pages {
    pages: Box<dyn PageReader>,
    column: ColumnDescPtr,
    has_started: bool,
    /// The rows left in the current page.
    left: usize,
    levels: Hybrid,
    values: Values,
    present: Vec<u32>,
}

enum Values {
    /// The rest of the page.
    Plain(Bytes),
    Dictionary(Hybrid),
}

impl Pages {
    /// Whether this reader has all the encodings of a chunk.
    pub(super) fn can_read(chunk: &ColumnChunkMetaData) -> bool {
        // Writers name BIT_PACKED for levels that a column does not have.
        #[expect(deprecated, reason = "old files still name it")]
        let unused_levels = Encoding::BIT_PACKED;
        let has_rle = chunk.encodings().any(|found| found == Encoding::RLE);
        let may_be_unused = has_rle || chunk.column_descr().max_def_level() == 0;
        chunk.encodings().next().is_some()
            && chunk.encodings().all(|found| {
                matches!(found, Encoding::PLAIN | Encoding::RLE)
                    || is_dictionary(found)
                    || (found == unused_levels && may_be_unused)
            })
    }

    pub(super) fn new(pages: Box<dyn PageReader>, column: ColumnDescPtr) -> Self {
        Self {
            pages,
            column,
            has_started: false,
            left: 0,
            levels: Hybrid::default(),
            values: Values::Plain(Bytes::new()),
            present: Vec::new(),
        }
    }

    /// Appends the next `count` rows. Every call must get the same `out`.
    pub(super) fn read(&mut self, mut count: usize, out: &mut Vector) -> Result<()> {
        while count > 0 {
            if self.left == 0 {
                self.next_page(out)?;
                continue;
            }
            let rows = self.left.min(count);
            (self.left, count) = (self.left - rows, count - rows);
            let mut stored = rows;
            if self.column.max_def_level() > 0 && !self.levels.skip_run(1, rows)? {
                self.present.clear();
                self.levels.read(rows, &mut self.present)?;
                stored = self.present.iter().filter(|level| **level != 0).count();
            }
            let first = out.indexes.len();
            match &mut self.values {
                Values::Plain(page) => {
                    read_plain(page, stored, &self.column, &mut out.entries)?;
                    index_rows(stored, out)?;
                }
                Values::Dictionary(indexes) => {
                    indexes.read(stored, &mut out.indexes)?;
                    let (len, read) = (u32::try_from(out.dictionary.len)?, &out.indexes[first..]);
                    // Without an early exit, so that it is vectorized.
                    if read.iter().fold(false, |any, index| any | (*index >= len)) {
                        return Err(damaged("an index is beyond its dictionary"));
                    }
                }
            }
            if stored < rows {
                let present = self.present.iter().map(|level| *level != 0);
                entries::insert_nulls(first, present, &mut out.indexes);
            }
        }
        Ok(())
    }

    /// Skips whole pages within the next `count` rows, undecoded. Returns the rows that remain.
    pub(super) fn skip_pages(&mut self, mut count: usize, out: &mut Vector) -> Result<usize> {
        while self.left <= count {
            count -= core::mem::take(&mut self.left);
            match self.pages.peek_next_page()?.and_then(|page| page.num_levels) {
                Some(rows) if rows <= count => {
                    self.pages.skip_next_page()?;
                    (count, self.has_started) = (count - rows, true);
                }
                _ => self.next_page(out)?,
            }
        }
        Ok(count)
    }

    fn next_page(&mut self, out: &mut Vector) -> Result<()> {
        let page = self.pages.get_next_page()?;
        let page = page.ok_or_else(|| damaged("a column has fewer values than its row group"))?;
        let (mut body, count) = (page.buffer().clone(), page.num_values() as usize);
        let is_first = !core::mem::replace(&mut self.has_started, true);
        let levels = match &page {
            Page::DictionaryPage { .. } if is_first => {
                out.dictionary.len = count;
                return read_plain(&mut body, count, &self.column, &mut out.entries);
            }
            Page::DictionaryPage { .. } => return Err(damaged("a dictionary follows other pages")),
            Page::DataPage { .. } if self.column.max_def_level() == 0 => Bytes::new(),
            Page::DataPage { def_level_encoding: Encoding::RLE, .. } => {
                let len = length(&body)?;
                take(&mut body, 4 + len)?.slice(4..)
            }
            Page::DataPage { .. } => return Err(damaged("its levels have an undeclared encoding")),
            Page::DataPageV2 { rep_levels_byte_len, def_levels_byte_len, .. } => {
                take(&mut body, *rep_levels_byte_len as usize)?;
                take(&mut body, *def_levels_byte_len as usize)?
            }
        };
        self.levels = Hybrid::new(levels, 1)?;
        self.values = match page.encoding() {
            Encoding::PLAIN => Values::Plain(body),
            // A page of nulls may have no values at all.
            found if is_dictionary(found) && body.is_empty() => Values::Plain(body),
            found if is_dictionary(found) => {
                Values::Dictionary(Hybrid::new(body.slice(1..), body[0])?)
            }
            _ => return Err(damaged("a page has an undeclared encoding")),
        };
        self.left = count;
        Ok(())
    }
}

const fn is_dictionary(encoding: Encoding) -> bool {
    matches!(encoding, Encoding::PLAIN_DICTIONARY | Encoding::RLE_DICTIONARY)
}

pub(super) fn damaged(reason: &str) -> ParquetError {
    ParquetError::General(reason.to_owned())
}

pub(super) fn truncated() -> ParquetError {
    damaged("a page ends too early")
}

fn take(bytes: &mut Bytes, len: usize) -> Result<Bytes> {
    if len > bytes.len() {
        return Err(truncated());
    }
    Ok(bytes.split_to(len))
}

#[inline]
fn length(bytes: &[u8]) -> Result<usize> {
    Ok(u32::from_le_bytes(*bytes.first_chunk().ok_or_else(truncated)?) as usize)
}

/// Moves `count` values from the front of `page` to the end of `out`.
fn read_plain(
    page: &mut Bytes,
    count: usize,
    column: &ColumnDescPtr,
    out: &mut Entries,
) -> Result<()> {
    match (column.physical_type(), out) {
        (Physical::BYTE_ARRAY, Entries::Texts(texts)) => read_strings(page, count, texts),
        (Physical::FLOAT, Entries::Singles(out)) => {
            out.extend(
                take(page, 4 * count)?.as_chunks().0.iter().copied().map(f32::from_le_bytes),
            );
            Ok(())
        }
        (Physical::DOUBLE, Entries::Floats(out)) => {
            out.extend(
                take(page, 8 * count)?.as_chunks().0.iter().copied().map(f64::from_le_bytes),
            );
            Ok(())
        }
        (_, Entries::Integers(out) | Entries::Decimals(out, _) | Entries::Moments(out, _)) => {
            read_integers(page, count, column, out)
        }
        _ => unreachable!("the entries were chosen for this column"),
    }
}

fn read_integers(
    page: &mut Bytes,
    count: usize,
    column: &ColumnDescPtr,
    out: &mut Vec<i64>,
) -> Result<()> {
    match column.physical_type() {
        Physical::INT32 => {
            let (bytes, data_type) = (take(page, 4 * count)?, types::leaf(column));
            let values = bytes.as_chunks().0.iter().copied().map(i32::from_le_bytes);
            out.extend(values.map(|it| leaves::widen(it, &data_type)));
        }
        Physical::INT64 => {
            out.extend(
                take(page, 8 * count)?.as_chunks().0.iter().copied().map(i64::from_le_bytes),
            );
        }
        _ => {
            let width = usize::try_from(column.type_length())?;
            out.extend(take(page, width * count)?.chunks_exact(width).map(entries::unscaled));
        }
    }
    Ok(())
}

fn read_strings(page: &mut Bytes, count: usize, Texts { bytes, ranges }: &mut Texts) -> Result<()> {
    let (first, base, mut at) = (ranges.len(), bytes.len(), 0);
    for _ in 0..count {
        let end = at + 4 + length(page.get(at..).unwrap_or_default())?;
        ranges.push((base + at + 4, base + end));
        at = end;
    }
    // Include the length prefixes, so that one copy suffices.
    bytes.extend_from_slice(&take(page, at)?);
    let is_text = |(start, end): &(usize, usize)| str::from_utf8(&bytes[*start..*end]).is_ok();
    if bytes[base..].is_ascii() || ranges[first..].iter().all(is_text) {
        return Ok(());
    }
    Err(damaged("a string is not UTF-8"))
}
