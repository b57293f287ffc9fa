//! Numpy's `.npy` format: a header in Python's notation, then the numbers.

use std::io::Read;

use kmeans_kernels::{MAGNITUDE_MAX, Points};
use mapreduce_data::{Found, open_range};

use crate::input::columns::{Columns, Reading};
use crate::input::{Facts, Format, InputError, Segment, row_objection};

const MAGIC: &[u8] = b"\x93NUMPY";
/// Numpy aligns headers to 64 bytes; a plain array's has one or two lines of that.
const HEADER_BYTES_MAX: u64 = 1 << 16;
/// Rows are read in pieces of about this many bytes.
const PIECE_BYTES: u64 = 1 << 20;
/// Rows that need only a shift are converted in pieces that stay in the L2 cache.
const SHIFTED_BYTES: u64 = 64 << 10;
/// The piece size for a column-major matrix, whose columns are read separately.
const COLUMNS_BYTES: u64 = 32 << 20;

/// The type of the numbers.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Kind {
    number: Number,
    bytes: Bytes,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Number {
    Float,
    Signed,
    Unsigned,
}

/// The size and byte order of a number.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Bytes {
    One,
    Little(u8),
    Big(u8),
}

impl Kind {
    /// The name in a header.
    pub(crate) fn name(self) -> String {
        let number = match self.number {
            Number::Float => 'f',
            Number::Signed => 'i',
            Number::Unsigned => 'u',
        };
        match self.bytes {
            Bytes::One => format!("|{number}1"),
            Bytes::Little(count) => format!("<{number}{count}"),
            Bytes::Big(count) => format!(">{number}{count}"),
        }
    }

    pub(crate) fn from_name(name: &str) -> Option<Self> {
        let &[order, number, count @ b'1'..=b'8'] = name.as_bytes() else {
            return None;
        };
        let count = count - b'0';
        let bytes = match (order, count) {
            (_, 1) => Bytes::One,
            (b'<', 2 | 4 | 8) => Bytes::Little(count),
            (b'>', 2 | 4 | 8) => Bytes::Big(count),
            _ => return None,
        };
        let number = match (number, count) {
            (b'f', 2..) => Number::Float,
            (b'i', _) => Number::Signed,
            // Booleans are 0 and 1.
            (b'u', _) | (b'b', 1) => Number::Unsigned,
            _ => return None,
        };
        Some(Self { number, bytes })
    }

    pub(crate) const fn bytes(self) -> u64 {
        match self.bytes {
            Bytes::One => 1,
            Bytes::Little(count) | Bytes::Big(count) => count as u64,
        }
    }

    /// Decodes bytes into numbers.
    fn decode(self, bytes: &[u8], into: &mut [f64]) {
        /// Numbers of `N` bytes.
        fn each<const N: usize>(
            bytes: &[u8],
            order: Bytes,
            into: &mut [f64],
            number: impl Fn([u8; N]) -> f64,
        ) {
            let (chunks, _) = bytes.as_chunks::<N>();
            let pairs = into.iter_mut().zip(chunks);
            if let Bytes::Big(_) = order {
                for (to, bytes) in pairs {
                    let mut bytes = *bytes;
                    bytes.reverse();
                    *to = number(bytes);
                }
            } else {
                for (to, bytes) in pairs {
                    *to = number(*bytes);
                }
            }
        }
        let order = self.bytes;
        match (self.number, self.bytes()) {
            (Number::Float, 2) => each(bytes, order, into, |b| half(u16::from_le_bytes(b))),
            (Number::Float, 4) => each(bytes, order, into, |b| f64::from(f32::from_le_bytes(b))),
            (Number::Float, _) => each(bytes, order, into, f64::from_le_bytes),
            (Number::Signed, 1) => each(bytes, order, into, |b| f64::from(i8::from_le_bytes(b))),
            (Number::Signed, 2) => each(bytes, order, into, |b| f64::from(i16::from_le_bytes(b))),
            (Number::Signed, 4) => each(bytes, order, into, |b| f64::from(i32::from_le_bytes(b))),
            (Number::Signed, _) => each(bytes, order, into, |b| i64::from_le_bytes(b) as f64),
            (Number::Unsigned, 1) => each(bytes, order, into, |[b]| f64::from(b)),
            (Number::Unsigned, 2) => each(bytes, order, into, |b| f64::from(u16::from_le_bytes(b))),
            (Number::Unsigned, 4) => each(bytes, order, into, |b| f64::from(u32::from_le_bytes(b))),
            (Number::Unsigned, _) => each(bytes, order, into, |b| u64::from_le_bytes(b) as f64),
        }
    }
}

/// Decodes a half-precision float.
fn half(bits: u16) -> f64 {
    let (exponent, fraction) = (i32::from(bits >> 10 & 31), f64::from(bits & 1023));
    let value = match exponent {
        0 => fraction * 2_f64.powi(-24),
        31 if fraction > 0.0 => f64::NAN,
        31 => f64::INFINITY,
        _ => (1024.0 + fraction) * 2_f64.powi(exponent - 25),
    };
    if bits >> 15 == 1 { -value } else { value }
}

/// How a matrix is stored.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Matrix {
    pub(crate) kind: Kind,
    pub(crate) order: Order,
    /// The number of columns.
    pub(crate) width: usize,
    /// The indexes of the coordinate columns, in order.
    pub(crate) take: Vec<usize>,
}

/// Row-major or column-major order.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Order {
    Rows,
    /// Column-major, starting at this offset.
    Columns {
        data: u64,
    },
}

impl Matrix {
    pub(crate) const fn row_bytes(&self) -> u64 {
        self.kind.bytes() * self.width as u64
    }
}

/// A parsed header.
#[derive(Debug, Eq, PartialEq)]
struct Header {
    kind: Kind,
    is_by_columns: bool,
    rows: u64,
    columns: u64,
}

/// Reads a file's header.
pub(crate) fn inspect(
    found: &Found,
    reading: &Reading,
) -> Result<Option<(Segment, Facts)>, InputError> {
    let location = &found.location;
    let most = found.len.min(HEADER_BYTES_MAX);
    let mut bytes = Vec::new();
    open_range(location, 0..most)?.read_to_end(&mut bytes).map_err(InputError::io(location))?;
    let wrong = |what: String| InputError::file(location, what);
    let (header, data) = header(&bytes).map_err(wrong)?;
    if header.rows == 0 {
        return Ok(None);
    }
    let row_bytes = header.columns.checked_mul(header.kind.bytes());
    let length = row_bytes.and_then(|bytes| bytes.checked_mul(header.rows));
    let length = length.filter(|length| data.checked_add(*length) == Some(found.len));
    let length = length
        .ok_or_else(|| wrong("has the wrong length for its header: is it truncated?".to_owned()))?;
    let width = usize::try_from(header.columns).map_err(|_| wrong("is too wide".to_owned()))?;
    let columns = Columns { names: &[], count: width };
    let take = columns.choose(reading, &[]).map_err(wrong)?;
    let facts = Facts {
        dimension: take.len(),
        names: Vec::new(),
        header: Vec::new(),
        width,
        notes: Vec::new(),
    };
    let order = if header.is_by_columns { Order::Columns { data } } else { Order::Rows };
    let segment = Segment {
        location: location.clone(),
        size: found.len,
        format: Format::Npy(Matrix { kind: header.kind, order, width, take }),
        start: data,
        length,
    };
    Ok(Some((segment, facts)))
}

/// Parses the header, and returns it with the offset of the data.
fn header(bytes: &[u8]) -> Result<(Header, u64), String> {
    let rest = bytes.strip_prefix(MAGIC).ok_or("is not a .npy file")?;
    let ends = || "ends within its header".to_owned();
    let (version, rest) = rest.split_at_checked(2).ok_or_else(ends)?;
    let width = if version[0] == 1 { 2 } else { 4 };
    let (length, rest) = rest.split_at_checked(width).ok_or_else(ends)?;
    let length = length.iter().rev().fold(0, |length, &byte| length << 8 | usize::from(byte));
    let before = MAGIC.len() + 2 + width;
    if (before + length) as u64 > HEADER_BYTES_MAX {
        return Err("has a header that is too long".to_owned());
    }
    let text = rest.get(..length).ok_or_else(ends)?;
    let text = std::str::from_utf8(text).map_err(|_| "has a header that is not text")?;
    Ok((parse(text)?, (before + length) as u64))
}

/// Calls `visit` with every row until it returns false.
pub(crate) fn read(
    segment: &Segment,
    matrix: &Matrix,
    allow_missing: bool,
    mut visit: impl FnMut(&[f64]) -> bool,
) -> Result<(), InputError> {
    let rows = segment.length / matrix.row_bytes();
    let piece_bytes = match matrix.order {
        Order::Rows => PIECE_BYTES,
        Order::Columns { .. } => COLUMNS_BYTES,
    };
    let piece_rows = (piece_bytes / matrix.row_bytes()).max(1);
    let mut source = Source::open(segment, matrix)?;
    let mut row = vec![0.0; matrix.take.len()];
    let mut done = 0;
    while done < rows {
        let count = piece_rows.min(rows - done);
        let count = usize::try_from(count).expect("a piece fits in memory");
        source.fill(done, count)?;
        for at in 0..count {
            source.take(at, &mut row);
            // Branch-free check; NaN fails it too.
            let fine = row.iter().fold(true, |fine, value| fine & (value.abs() <= MAGNITUDE_MAX));
            if let Some(what) = (!fine).then(|| row_objection(&row, allow_missing)).flatten() {
                return Err(InputError::Row {
                    path: segment.location.clone(),
                    row: rows_before(segment, matrix)? + done,
                    what,
                });
            }
            if !visit(&row) {
                return Ok(());
            }
            done += 1;
        }
    }
    Ok(())
}

/// Adds rows of plain floats to `points`, less `shift`, many at a time. Returns the rest of the
/// segment, for [`read`]: from the first piece with an unusual value on, or all of another layout.
pub(crate) fn read_shifted(
    segment: &Segment,
    matrix: &Matrix,
    shift: &[f64],
    points: &mut Points,
) -> Result<Segment, InputError> {
    let mut rest = segment.clone();
    if matrix.kind.number != Number::Float
        || !matches!(matrix.kind.bytes, Bytes::Little(4 | 8))
        || matrix.order != Order::Rows
        || !shift.iter().all(|by| by.abs() <= MAGNITUDE_MAX)
        || !matrix.take.iter().copied().eq(0..matrix.width)
    {
        return Ok(rest);
    }
    let piece = (SHIFTED_BYTES / matrix.row_bytes()).max(1) * matrix.row_bytes();
    let mut source = open_range(&segment.location, rest.start..rest.start + rest.length)?;
    let mut buffer = Vec::new();
    while rest.length >= matrix.row_bytes() {
        let length = piece.min(rest.length - rest.length % matrix.row_bytes());
        buffer.resize(usize::try_from(length).expect("a piece fits in memory"), 0);
        let read = source.read_exact(&mut buffer);
        read.map_err(InputError::io(&segment.location))?;
        let is_added = match matrix.kind.bytes() {
            4 => points.extend_shifted::<4>(buffer.as_chunks().0, shift),
            _ => points.extend_shifted::<8>(buffer.as_chunks().0, shift),
        };
        if !is_added {
            break;
        }
        rest.start += length;
        rest.length -= length;
    }
    Ok(rest)
}

/// A buffered reader of rows.
struct Source<'a> {
    segment: &'a Segment,
    matrix: &'a Matrix,
    /// The segment's reader, if the matrix is row-major.
    rows: Option<Box<dyn Read>>,
    /// Whether each number of a row is a coordinate.
    is_whole: bool,
    row_bytes: usize,
    /// The rows as they are stored, or a part of a column.
    buffer: Vec<u8>,
    /// One row with all its columns, or all columns of some rows.
    numbers: Vec<f64>,
    /// The number of buffered rows.
    count: usize,
}

impl<'a> Source<'a> {
    fn open(segment: &'a Segment, matrix: &'a Matrix) -> Result<Self, InputError> {
        let range = segment.start..segment.start + segment.length;
        let rows = match matrix.order {
            Order::Rows => Some(open_range(&segment.location, range)?),
            Order::Columns { .. } => None,
        };
        Ok(Self {
            segment,
            matrix,
            rows,
            row_bytes: usize::try_from(matrix.row_bytes()).expect("a row fits in memory"),
            is_whole: matrix.take.iter().copied().eq(0..matrix.width),
            buffer: Vec::new(),
            numbers: vec![0.0; matrix.width],
            count: 0,
        })
    }

    /// Reads `count` rows after the first `done` of the segment.
    fn fill(&mut self, done: u64, count: usize) -> Result<(), InputError> {
        let Self { matrix, segment, .. } = *self;
        let size = usize::try_from(matrix.kind.bytes()).expect("a number is small");
        let failed = InputError::io(&segment.location);
        self.count = count;
        if let Some(rows) = &mut self.rows {
            self.buffer.resize(count * self.row_bytes, 0);
            return rows.read_exact(&mut self.buffer).map_err(failed);
        }
        let Order::Columns { data } = matrix.order else {
            unreachable!("rows are read above");
        };
        let all = (segment.size - data) / matrix.row_bytes();
        let first = (segment.start - data) / matrix.row_bytes() + done;
        self.buffer.resize(count * size, 0);
        self.numbers.resize(count * matrix.width, 0.0);
        for &column in &matrix.take {
            let start = data + (column as u64 * all + first) * matrix.kind.bytes();
            open_range(&segment.location, start..start + self.buffer.len() as u64)?
                .read_exact(&mut self.buffer)
                .map_err(InputError::io(&segment.location))?;
            let into = &mut self.numbers[column * count..(column + 1) * count];
            matrix.kind.decode(&self.buffer, into);
        }
        Ok(())
    }

    /// Takes the coordinates of one of the rows.
    fn take(&mut self, at: usize, row: &mut [f64]) {
        let Matrix { kind, width, take, .. } = self.matrix;
        let (mut first, mut step) = (at, self.count);
        if self.rows.is_some() {
            let bytes = &self.buffer[at * self.row_bytes..(at + 1) * self.row_bytes];
            if self.is_whole {
                return kind.decode(bytes, row);
            }
            kind.decode(bytes, &mut self.numbers[..*width]);
            (first, step) = (0, 1);
        }
        for (to, column) in row.iter_mut().zip(take) {
            *to = self.numbers[first + column * step];
        }
    }
}

/// The rows of the file before this segment.
fn rows_before(segment: &Segment, matrix: &Matrix) -> Result<u64, InputError> {
    let whole = inspect(
        &Found { input: 0, location: segment.location.clone(), len: segment.size },
        &Reading::default(),
    )?;
    Ok(whole.map_or(0, |(whole, _)| (segment.start - whole.start) / matrix.row_bytes()))
}

/// Parses a header for the fuzzer: rows, columns, and the offset of the data.
pub(crate) fn understand(bytes: &[u8]) -> Option<(u64, u64, u64)> {
    let (header, data) = header(bytes).ok()?;
    Some((header.rows, header.columns, data))
}

/// Parses `{'descr': '<f4', 'fortran_order': False, 'shape': (3, 2), }`.
fn parse(text: &str) -> Result<Header, String> {
    let after = |key: &str| {
        let rest = text.split_once(key).map(|(_, rest)| rest.trim_start());
        rest.and_then(|rest| rest.strip_prefix(':')).map(str::trim_start)
    };
    let quoted = |text: &str| -> Option<String> {
        let rest = text.strip_prefix('\'')?;
        rest.split_once('\'').map(|(name, _)| name.to_owned())
    };
    let descr = after("'descr'").and_then(quoted).ok_or("has no type in its header")?;
    let kind = Kind::from_name(&descr)
        .ok_or_else(|| format!("has dtype `{descr}`: convert it with .astype('f8')"))?;
    let order = after("'fortran_order'").ok_or("has no order in its header")?;
    let is_by_columns = !order.starts_with("False");
    let shape = after("'shape'").and_then(|rest| rest.strip_prefix('(')?.split_once(')'));
    let (shape, _) = shape.ok_or("has no shape in its header")?;
    let sides = shape.split(',').map(str::trim).filter(|side| !side.is_empty());
    let sides: Result<Vec<u64>, _> = sides.map(str::parse).collect();
    let (rows, columns) = match sides.as_deref() {
        Ok(&[rows]) => (rows, 1),
        Ok(&[rows, columns]) if columns > 0 => (rows, columns),
        _ => {
            return Err(format!("has the shape ({shape}): points are rows of a matrix"));
        }
    };
    Ok(Header { kind, is_by_columns, rows, columns })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_understood() {
        let header = parse("{'descr': '<f4', 'fortran_order': False, 'shape': (3, 2), }   \n");
        let expected = Header {
            kind: Kind::from_name("<f4").unwrap(),
            is_by_columns: false,
            rows: 3,
            columns: 2,
        };
        assert_eq!(header, Ok(expected));
        let line = parse("{'descr': '|u1', 'fortran_order': False, 'shape': (7,), }").unwrap();
        assert_eq!((line.rows, line.columns), (7, 1));
    }

    #[test]
    fn what_cannot_be_read_is_named() {
        for (text, part) in [
            ("{}", "no type"),
            ("{'descr': '<c8', 'fortran_order': False, 'shape': (3, 2)}", "<c8"),
            ("{'descr': '<f4', 'fortran_order': False, 'shape': (3, 2, 1)}", "(3, 2, 1)"),
            ("{'descr': '<f4', 'fortran_order': False, 'shape': (3, x)}", "(3, x)"),
        ] {
            assert!(parse(text).unwrap_err().contains(part), "{text}");
        }
    }

    #[test]
    fn every_plain_type_is_read() {
        let check = |name: &str, bytes: &[u8], expected: f64| {
            let kind = Kind::from_name(name).unwrap();
            assert_eq!(Kind::from_name(&kind.name()), Some(kind));
            assert_eq!(kind.bytes(), bytes.len() as u64, "{name}");
            let mut found = [0.0];
            kind.decode(bytes, &mut found);
            assert_eq!(found, [expected], "{name}");
        };
        check("<f2", &[0x00, 0xbe], -1.5);
        check("<f2", &[0x01, 0x00], 2_f64.powi(-24));
        check(">f4", &1.5_f32.to_be_bytes(), 1.5);
        check("<f8", &(-1e9_f64).to_le_bytes(), -1e9);
        check("|i1", &[0xff], -1.0);
        check("|b1", &[1], 1.0);
        check("<i2", &(-300_i16).to_le_bytes(), -300.0);
        check(">u2", &40_000_u16.to_be_bytes(), 40_000.0);
        check("<u4", &u32::MAX.to_le_bytes(), f64::from(u32::MAX));
        check(">i8", &(-7_i64).to_be_bytes(), -7.0);
        for name in ["<c8", "<U3", "|O", "<f16", "<M8", "|f1", "<i3"] {
            assert_eq!(Kind::from_name(name), None, "{name}");
        }
    }
}
