//! Decoding plain and dictionary pages of a flat string column.
//!
//! The library's reader makes a reference-counted buffer of every value, which takes longer than
//! aggregating the row. Here a row of a dictionary page is one lookup.

use bytes::Bytes;
use parquet::basic::Encoding;
use parquet::column::page::{Page, PageReader};
use parquet::errors::{ParquetError, Result};
use parquet::file::metadata::ColumnChunkMetaData;

use crate::table::Texts;

/// Reads one column chunk.
pub(super) struct Strings {
    pages: Box<dyn PageReader>,
    is_optional: bool,
    /// Ranges at the front of the output's buffer.
    dictionary: Vec<(usize, usize)>,
    /// The rows left in the current page.
    left: usize,
    levels: Hybrid,
    values: Values,
    present: Vec<u32>,
    indexes: Vec<u32>,
}

enum Values {
    /// The rest of the page.
    Plain(Bytes),
    Dictionary(Hybrid),
}

impl Strings {
    /// Whether a chunk uses only the encodings that this reader has.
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

    pub(super) fn new(pages: Box<dyn PageReader>, is_optional: bool) -> Self {
        Self {
            pages,
            is_optional,
            dictionary: Vec::new(),
            left: 0,
            levels: Hybrid::default(),
            values: Values::Plain(Bytes::new()),
            present: Vec::new(),
            indexes: Vec::new(),
        }
    }

    /// Replaces the rows of `out` with the next `count`. Every call must get the same `out`.
    pub(super) fn read(&mut self, count: usize, out: &mut Texts) -> Result<()> {
        out.ranges.clear();
        out.codes.clear();
        out.bytes
            .truncate(self.dictionary.last().map_or(0, |last| last.1));
        while out.ranges.len() < count {
            if self.left == 0 {
                self.next_page(out)?;
                continue;
            }
            let rows = self.left.min(count - out.ranges.len());
            self.left -= rows;
            let mut stored = rows;
            if self.is_optional {
                self.levels.read(rows, &mut self.present)?;
                stored = self.present.iter().filter(|level| **level != 0).count();
            }
            let first = out.ranges.len();
            match &mut self.values {
                Values::Plain(page) => read_plain(page, stored, &mut out.bytes, &mut out.ranges)?,
                Values::Dictionary(indexes) => {
                    indexes.read(stored, &mut self.indexes)?;
                    let largest = self.indexes.iter().max();
                    if largest.is_some_and(|index| *index as usize >= self.dictionary.len()) {
                        return Err(damaged("an index is beyond its dictionary"));
                    }
                    let ranges = self.indexes.iter().map(|at| self.dictionary[*at as usize]);
                    out.ranges.extend(ranges);
                    out.codes.extend_from_slice(&self.indexes);
                }
            }
            if stored < rows {
                out.ranges.resize(first + rows, Texts::NULL);
                for row in (0..rows).rev().filter(|row| self.present[*row] != 0) {
                    stored -= 1;
                    out.ranges.swap(first + stored, first + row);
                }
            }
        }
        Ok(())
    }

    fn next_page(&mut self, out: &mut Texts) -> Result<()> {
        let page = self.pages.get_next_page()?;
        let page = page.ok_or_else(|| damaged("a column has fewer values than its row group"))?;
        let (mut body, count) = (page.buffer().clone(), page.num_values() as usize);
        let levels = match &page {
            Page::DictionaryPage { .. } if out.bytes.is_empty() && self.dictionary.is_empty() => {
                return read_plain(&mut body, count, &mut out.bytes, &mut self.dictionary);
            }
            Page::DictionaryPage { .. } => return Err(damaged("a dictionary follows other pages")),
            Page::DataPage { .. } if !self.is_optional => Bytes::new(),
            Page::DataPage {
                def_level_encoding: Encoding::RLE,
                ..
            } => {
                let len = length(&body)?;
                take(&mut body, 4 + len)?.slice(4..)
            }
            Page::DataPage { .. } => return Err(damaged("its levels have an undeclared encoding")),
            Page::DataPageV2 {
                rep_levels_byte_len,
                def_levels_byte_len,
                ..
            } => {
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
    matches!(
        encoding,
        Encoding::PLAIN_DICTIONARY | Encoding::RLE_DICTIONARY
    )
}

fn damaged(reason: &str) -> ParquetError {
    ParquetError::General(reason.to_owned())
}

fn truncated() -> ParquetError {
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

/// Moves `count` length-prefixed strings from the front of `page` to the end of `bytes`.
fn read_plain(
    page: &mut Bytes,
    count: usize,
    bytes: &mut Vec<u8>,
    ranges: &mut Vec<(usize, usize)>,
) -> Result<()> {
    let (first, base, mut at) = (ranges.len(), bytes.len(), 0);
    for _ in 0..count {
        let end = at + 4 + length(page.get(at..).unwrap_or_default())?;
        ranges.push((base + at + 4, base + end));
        at = end;
    }
    // With their prefixes, so that this is one copy.
    bytes.extend_from_slice(&take(page, at)?);
    let is_text = |(start, end): &(usize, usize)| str::from_utf8(&bytes[*start..*end]).is_ok();
    if bytes[base..].is_ascii() || ranges[first..].iter().all(is_text) {
        return Ok(());
    }
    Err(damaged("a string is not UTF-8"))
}

/// Integers in Parquet's hybrid of run-length encoding and bit packing.
#[derive(Default)]
struct Hybrid {
    bytes: Bytes,
    width: usize,
    /// The offset of the next run.
    next: usize,
    /// The values left in the current run.
    left: usize,
    /// The run's value, unless it is bit-packed.
    repeated: Option<u32>,
    /// The next bit of a bit-packed run.
    bit: usize,
}

impl Hybrid {
    fn new(bytes: Bytes, width: u8) -> Result<Self> {
        if width > 32 {
            return Err(damaged("an index has more than 32 bits"));
        }
        Ok(Self {
            bytes,
            width: width.into(),
            ..Self::default()
        })
    }

    /// Replaces `out` with the next `count` values.
    fn read(&mut self, count: usize, out: &mut Vec<u32>) -> Result<()> {
        out.clear();
        while out.len() < count {
            if self.left == 0 {
                self.next_run()?;
            }
            let run = self.left.min(count - out.len());
            self.left -= run;
            if let Some(value) = self.repeated {
                out.resize(out.len() + run, value);
                continue;
            }
            let (bytes, start, width) = (&self.bytes[..], self.bit, self.width);
            self.bit += run * width;
            if self.bit > bytes.len() * 8 {
                return Err(truncated());
            }
            out.extend((0..run).map(|at| bits(bytes, start + at * width, width)));
        }
        Ok(())
    }

    fn next_run(&mut self) -> Result<()> {
        let mut header = 0;
        for shift in (0..35).step_by(7) {
            let byte = *self.bytes.get(self.next).ok_or_else(truncated)?;
            self.next += 1;
            header |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                break;
            }
        }
        self.bit = self.next * 8;
        if header & 1 == 1 {
            (self.left, self.repeated) = (header / 2 * 8, None);
            self.next += header / 2 * self.width;
            return Ok(());
        }
        self.next += self.width.div_ceil(8);
        if self.next > self.bytes.len() {
            return Err(truncated());
        }
        self.left = header / 2;
        self.repeated = Some(bits(&self.bytes, self.bit, self.width));
        Ok(())
    }
}

/// The `width` bits from bit `start` on, least significant first.
#[inline]
fn bits(bytes: &[u8], start: usize, width: usize) -> u32 {
    let rest = &bytes[start / 8..];
    let word = match rest.first_chunk() {
        Some(word) => u64::from_le_bytes(*word),
        None => (rest.iter().rev()).fold(0, |word, byte| word << 8 | u64::from(*byte)),
    };
    ((word >> (start % 8)) & ((1 << width) - 1) & 0xffff_ffff) as u32
}
