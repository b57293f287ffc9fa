//! Rendering rows that are stored by column: each entry of a column once, then rows by copying.

use crate::table::{Dictionary, Rows, Value, Vector};

/// A text up to this long is copied with a fixed length, which needs no call to `memcpy`.
const COPY_BYTES: usize = 32;

/// One column's values as fragments of a line.
#[derive(Default)]
pub(super) struct Rendered {
    dictionary: Dictionary,
    /// The fragments, then [`COPY_BYTES`] of padding.
    bytes: Vec<u8>,
    /// The range of the fragment of a null, or of the column's constant. It comes first.
    null: (usize, usize),
    /// The range of each entry's fragment.
    ranges: Vec<(usize, usize)>,
}

/// The fragments of one column in a batch.
pub(super) struct Fragments<'a> {
    rendered: &'a Rendered,
    /// Empty for a constant.
    indexes: &'a [u32],
}

impl Rendered {
    /// Renders those values of a column in a columnar batch that are not cached.
    #[inline(always)]
    pub(super) fn update<'a>(
        &'a mut self,
        batch: &'a impl Rows,
        column: usize,
        write: impl Fn(Value<'_>, &mut Vec<u8>),
    ) -> Fragments<'a> {
        let vector = batch.vector(column);
        let kept = vector.map_or(0, |vector| vector.reuse(&mut self.dictionary));
        self.ranges.truncate(kept);
        let bytes = &mut self.bytes;
        bytes.truncate(self.ranges.last().map_or(0, |last| last.1));
        if kept == 0 {
            write(vector.map_or_else(|| batch.get(0, column), |_| Value::Null), bytes);
            self.null = (0, bytes.len());
        }
        if let Some(vector) = vector {
            vector.entries.map_into(
                &mut self.ranges,
                #[inline(always)]
                |value| {
                    let start = bytes.len();
                    write(value, bytes);
                    (start, bytes.len())
                },
            );
        }
        bytes.extend_from_slice(&[0; COPY_BYTES]);
        Fragments { rendered: self, indexes: vector.map_or(&[], |vector| &vector.indexes) }
    }
}

impl Fragments<'_> {
    /// Appends a row's fragment, and returns its length.
    #[inline(always)]
    pub(super) fn append(&self, row: usize, out: &mut Vec<u8>) -> usize {
        let Rendered { bytes, ranges, null, .. } = self.rendered;
        let index = *self.indexes.get(row).unwrap_or(&Vector::NULL);
        let (start, end) = *ranges.get(index as usize).unwrap_or(null);
        let (before, len) = (out.len(), end - start);
        match bytes[start..].first_chunk::<COPY_BYTES>() {
            Some(padded) if len <= COPY_BYTES => {
                out.extend_from_slice(padded);
                out.truncate(before + len);
            }
            _ => out.extend_from_slice(&bytes[start..end]),
        }
        len
    }
}
