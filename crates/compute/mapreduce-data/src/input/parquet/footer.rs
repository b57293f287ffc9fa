//! Repairs footers from writers that used the Bloom filter and statistics fields for other data
//! before the format defined them. These fields are not needed here, so they are dropped.

/// The first of these fields in a column's metadata.
const EXTRAS: i16 = 14;
/// The field ids on the path to them: a file's row groups, their columns, a column's metadata.
const PATH: [i16; 3] = [4, 1, 3];
/// The nesting limit; the format needs less.
const DEPTH_MAX: usize = 32;

// The Thrift compact protocol types that are inspected.
const STOP: u8 = 0;
const LIST: u8 = 9;
const STRUCT: u8 = 12;

/// Returns the footer without those fields; `None` if it cannot be parsed.
pub(super) fn without_extras(footer: &[u8]) -> Option<Vec<u8>> {
    let mut kept = Vec::with_capacity(footer.len());
    Cursor { bytes: footer, at: 0 }.copy(&PATH, &mut kept)?;
    Some(kept)
}

struct Cursor<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl Cursor<'_> {
    /// Copies a struct; `path` leads to the nested structs whose fields are dropped.
    fn copy(&mut self, path: &[i16], kept: &mut Vec<u8>) -> Option<()> {
        let mut id = 0;
        loop {
            let start = self.at;
            let kind;
            (id, kind) = self.field(id)?;
            match path {
                _ if kind == STOP => {
                    kept.push(STOP);
                    return Some(());
                }
                // These fields come last, so dropping them breaks no field ID delta.
                [] if id >= EXTRAS => self.pass_value(kind, 0)?,
                [next, rest @ ..] if *next == id => {
                    let count = match kind {
                        STRUCT => 1,
                        LIST => self.list().filter(|(_, kind)| *kind == STRUCT)?.0,
                        _ => return None,
                    };
                    kept.extend_from_slice(&self.bytes[start..self.at]);
                    for _ in 0..count {
                        self.copy(rest, kept)?;
                    }
                }
                _ => {
                    self.pass_value(kind, 0)?;
                    kept.extend_from_slice(&self.bytes[start..self.at]);
                }
            }
        }
    }

    fn byte(&mut self) -> Option<u8> {
        let byte = *self.bytes.get(self.at)?;
        self.at += 1;
        Some(byte)
    }

    fn number(&mut self) -> Option<u64> {
        let (number, rest) = stdx::leb128::split(self.bytes.get(self.at..)?).ok()?;
        self.at = self.bytes.len() - rest.len();
        Some(number)
    }

    /// The number and the type of the next field, given the number of the last one.
    fn field(&mut self, last: i16) -> Option<(i16, u8)> {
        let head = self.byte()?;
        let (step, kind) = (head >> 4, head & 15);
        if kind == STOP || step > 0 {
            return Some((last.checked_add(i16::from(step))?, kind));
        }
        // Long form: the field ID follows, zigzag-encoded.
        let id = i16::try_from(self.number()? >> 1).ok()?;
        Some((id, kind))
    }

    /// The length and the element type of a list.
    fn list(&mut self) -> Option<(u64, u8)> {
        let head = self.byte()?;
        let count = match head >> 4 {
            15 => self.number()?,
            few => u64::from(few),
        };
        Some((count, head & 15))
    }

    fn pass(&mut self, count: u64) -> Option<()> {
        let after = self.at.checked_add(usize::try_from(count).ok()?)?;
        self.at = Some(after).filter(|after| *after <= self.bytes.len())?;
        Some(())
    }

    fn pass_value(&mut self, kind: u8, depth: usize) -> Option<()> {
        if depth > DEPTH_MAX {
            return None;
        }
        match kind {
            // A boolean field's value is encoded in its type.
            1 | 2 => Some(()),
            3 => self.pass(1),
            4..=6 => self.number().map(drop),
            7 => self.pass(8),
            8 => {
                let count = self.number()?;
                self.pass(count)
            }
            LIST | 10 => {
                let (count, kind) = self.list()?;
                (0..count).try_for_each(|_| self.pass_element(kind, depth))
            }
            11 => {
                let count = self.number()?;
                let kinds = if count > 0 { self.byte()? } else { 0 };
                (0..count).try_for_each(|_| {
                    self.pass_element(kinds >> 4, depth)?;
                    self.pass_element(kinds & 15, depth)
                })
            }
            STRUCT => {
                let mut id = 0;
                loop {
                    let kind;
                    (id, kind) = self.field(id)?;
                    if kind == STOP {
                        return Some(());
                    }
                    self.pass_value(kind, depth + 1)?;
                }
            }
            _ => None,
        }
    }

    fn pass_element(&mut self, kind: u8, depth: usize) -> Option<()> {
        match kind {
            // As an element, a boolean takes one byte.
            1 | 2 => self.pass(1),
            kind => self.pass_value(kind, depth + 1),
        }
    }
}

#[cfg(test)]
mod tests {
    use parquet::file::metadata::{ParquetMetaData, ParquetMetaDataReader};

    use super::*;

    /// The parts of the metadata that this crate uses.
    fn facts(metadata: &ParquetMetaData) -> Vec<(i64, i64, i64, String)> {
        let columns = metadata.row_groups().iter().flat_map(|group| {
            let rows = group.num_rows();
            group.columns().iter().map(move |column| (rows, column))
        });
        columns
            .map(|(rows, column)| {
                let place = (column.data_page_offset(), column.compressed_size());
                (rows, place.0, place.1, column.column_path().string())
            })
            .collect()
    }

    #[test]
    fn the_rest_of_a_footer_stays() {
        let mut left_out = 0;
        for file in super::super::fuzz_samples() {
            let tail = file.len() - 8;
            let length = u32::from_le_bytes(*file[tail..].first_chunk().unwrap());
            let footer = &file[tail - length as usize..tail];
            let before = ParquetMetaDataReader::decode_metadata(footer).unwrap();
            let kept = without_extras(footer).unwrap();
            left_out += footer.len() - kept.len();
            let after = ParquetMetaDataReader::decode_metadata(&kept).unwrap();
            assert!(facts(&before).len() == 4, "two groups of two columns");
            assert_eq!(facts(&after), facts(&before));
            for cut in 0..footer.len() {
                assert_eq!(without_extras(&footer[..cut]), None);
            }
        }
        assert!(left_out > 0);
    }
}
