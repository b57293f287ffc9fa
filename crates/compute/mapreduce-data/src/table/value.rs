//! Values as their file stores them: borrowed, and not yet typed.
//!
//! [`Value::cell`] defines what a value means. Every other method is a shortcut that gives the
//! same result without building the [`Cell`].

use crate::fields;
use crate::table::cell::{check_utf8, is_spelled, write_text};
use crate::table::digits::{plain_digits, widen, write_float, write_integer, write_single};
use crate::table::number::{
    FIXED_ONE, Number, fixed_of_float, fixed_of_scaled, fixed_of_text, write_scaled,
};
use crate::table::packed::{self, Tag};
use crate::table::time::Unit;
use crate::table::{Array, Cell, Dialect, Kind, json};

/// One value of a row.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(not(feature = "parquet"), expect(dead_code, reason = "only Parquet has typed values"))]
pub(crate) enum Value<'a> {
    Null,
    /// An empty CSV field, which means null, and its delimiter.
    Missing(&'a [u8], u8),
    /// Any other CSV field, with its quotes, and its delimiter.
    Field(&'a [u8], u8),
    /// Valid UTF-8.
    Text(&'a [u8]),
    /// A row of a Parquet column, whose value none of the other variants holds.
    Array(&'a dyn Array, u32),
    Boolean(bool),
    /// A date or a time.
    Moment(i64, Unit),
    Integer(i64),
    Single(f32),
    Float(f64),
    /// An unscaled value, and its scale from 1 to 18.
    Decimal(i64, u32),
    /// A value that already has the type of its column.
    Cell(&'a Cell<'a>),
}

impl<'a> Value<'a> {
    #[inline]
    pub(super) fn of_field(field: &'a [u8], delimiter: u8, null: Option<&str>) -> Self {
        if matches!(field, b"" | b"\"\"") {
            return Self::Missing(field, delimiter);
        }
        if null.is_some_and(|null| is_spelled(field, null)) {
            return Self::Null;
        }
        Self::Field(field, delimiter)
    }

    /// The value in a column of this type.
    pub(crate) fn cell(self, column: Kind) -> Cell<'a> {
        let mut text = Vec::new();
        self.spell(&mut text).unwrap_or_else(|kind| Cell::new(kind, text)).retyped(self, column)
    }

    /// The same without an allocation: the cell may borrow `text`.
    #[inline]
    pub(crate) fn cell_in<'t>(self, column: Kind, text: &'t mut Vec<u8>) -> Cell<'t>
    where
        'a: 't,
    {
        text.clear();
        let spelled = self.spell(text);
        spelled.unwrap_or_else(|kind| Cell::new(kind, &text[..])).retyped(self, column)
    }

    /// The untyped cell of a value that has a text. Any other is written, and its kind returned.
    #[inline]
    fn spell(self, text: &mut Vec<u8>) -> Result<Cell<'a>, Kind> {
        match self {
            Self::Null => return Ok(Cell::NULL),
            Self::Missing(field, delimiter) | Self::Field(field, delimiter) => {
                return Ok(Cell::of_field(field, delimiter, None));
            }
            Self::Text(text) => return Ok(Cell::new(Kind::Text, text)),
            Self::Cell(cell) => return Ok(cell.borrowed()),
            Self::Boolean(is_true) => return Ok(Cell::new(Kind::Boolean, boolean(is_true))),
            Self::Integer(number) => write_integer(number, text),
            Self::Single(number) if number.is_finite() => write_single(number, text),
            Self::Float(number) if number.is_finite() => write_float(number, text),
            Self::Single(number) => return Self::Float(number.into()).spell(text),
            Self::Float(number) => Number::Special(number).write(text),
            Self::Decimal(number, scale) => write_scaled(number, scale, text),
            Self::Moment(count, unit) => unit.write(count, text),
            Self::Array(array, row) => {
                array.write_json(row as usize, text);
                let kind = json::cell(text).expect("it was just written as JSON").kind();
                // These strings have no escapes.
                text.retain(|byte| kind != Kind::Text || *byte != b'"');
                return Err(kind);
            }
        }
        let is_number = matches!(self, Self::Integer(_) | Self::Single(_))
            || matches!(self, Self::Float(number) if number.is_finite());
        Err(if is_number { Kind::Number } else { Kind::Text })
    }

    #[inline]
    pub(crate) fn is_null(self) -> bool {
        match self {
            Self::Null | Self::Missing(..) => true,
            Self::Cell(cell) => cell.kind() == Kind::Null,
            _ => false,
        }
    }

    /// As [`Cell::may_be_code`].
    #[inline]
    pub(crate) fn may_be_code(self) -> bool {
        let text = match self {
            Self::Field(text, _) | Self::Text(text) => text,
            Self::Cell(cell) => cell.text(),
            _ => return false,
        };
        text.contains(&b'E') && self.cell(Kind::Text).may_be_code()
    }

    /// The count of a date or a time, if it sorts as its text does.
    #[inline(always)]
    pub(crate) fn moment(self) -> Option<i128> {
        match self {
            Self::Moment(count, unit) if unit.is_plain(count) => Some(count.into()),
            _ => None,
        }
    }

    /// As [`Cell::check_utf8`].
    #[inline]
    pub(crate) fn check_utf8(self) -> Result<(), String> {
        match self {
            Self::Field(field, _) => check_utf8(field),
            Self::Cell(cell) => cell.check_utf8(),
            _ => Ok(()),
        }
    }

    /// The value in multiples of 10^-18, if it is a number of ordinary size and spelling.
    #[inline(always)]
    pub(crate) fn fixed(self) -> Option<i128> {
        match self {
            Self::Field(text, _) | Self::Text(text) => fixed_of_text(text),
            Self::Integer(number) => Some(i128::from(number).wrapping_mul(FIXED_ONE)),
            Self::Float(number) => fixed_of_float(number),
            Self::Decimal(number, scale) => Some(fixed_of_scaled(number, scale)),
            Self::Single(number) => fixed_of_float(widen(number)),
            Self::Cell(cell) => fixed_of_text(cell.text()),
            Self::Array(..) => fixed_of_text(self.cell(Kind::Text).text()),
            Self::Null | Self::Missing(..) | Self::Boolean(_) | Self::Moment(..) => None,
        }
    }

    /// Writes the value, which is in a column of this type.
    #[inline(always)]
    pub(crate) fn write(self, column: Kind, dialect: Dialect, out: &mut Vec<u8>) {
        match (self, dialect) {
            (_, Dialect::Packed) => packed::write_value(self, column, out),
            (Self::Field(field, own) | Self::Missing(field, own), Dialect::Csv(delimiter))
                if own == delimiter && field.first() != Some(&b'"') =>
            {
                out.extend_from_slice(field);
            }
            (Self::Text(text), Dialect::Csv(delimiter)) if !text.is_empty() => {
                fields::quote(text, delimiter, out);
            }
            (Self::Integer(number), _) if has_bare_numbers(dialect) => write_integer(number, out),
            (Self::Float(number), _) if number.is_finite() && has_bare_numbers(dialect) => {
                write_float(number, out);
            }
            (Self::Decimal(number, scale), _)
                if column == Kind::Number && has_bare_numbers(dialect) =>
            {
                write_scaled(number, scale, out);
            }
            (Self::Single(number), _) if number.is_finite() && has_bare_numbers(dialect) => {
                write_single(number, out);
            }
            (Self::Boolean(is_true), _) if has_bare_numbers(dialect) => {
                out.extend_from_slice(boolean(is_true));
            }
            (Self::Moment(count, unit), _) if column == Kind::Text && has_bare_numbers(dialect) => {
                out.extend((dialect == Dialect::Json).then_some(b'"'));
                unit.write(count, out);
                out.extend((dialect == Dialect::Json).then_some(b'"'));
            }
            (Self::Text(text), Dialect::Json) if column == Kind::Text => write_text(text, out),
            (Self::Field(text @ [first, ..], _), Dialect::Json)
                if column == Kind::Text && *first != b'"' =>
            {
                write_text(text, out);
            }
            (Self::Field(text, _), _)
                if column == Kind::Number
                    && has_bare_numbers(dialect)
                    && plain_digits(text).is_some() =>
            {
                out.extend_from_slice(text);
            }
            (Self::Array(array, row), Dialect::Json) if column == Kind::Nested => {
                array.write_json(row as usize, out);
            }
            (Self::Cell(cell), _) => dialect.write(cell, out),
            _ => self.write_cell(column, dialect, out),
        }
    }

    #[inline(never)]
    fn write_cell(self, column: Kind, dialect: Dialect, out: &mut Vec<u8>) {
        dialect.write(&self.cell(column), out);
    }

    /// Writes the value as a key of the type `key`: equal values become equal text. Returns true
    /// unless the value was plainly of that type.
    #[inline(always)]
    pub(crate) fn write_key(
        self,
        column: Kind,
        key: Kind,
        dialect: Dialect,
        out: &mut Vec<u8>,
    ) -> bool {
        let is_number = key == Kind::Number && has_bare_numbers(dialect);
        match (self, dialect) {
            (Self::Integer(number), _) if is_number => write_integer(number, out),
            (Self::Integer(number), Dialect::Packed) if key == Kind::Number => {
                let start = out.len();
                packed::write_length(Tag::Text, 0, out);
                write_integer(number, out);
                out[start + 1] = (out.len() - start - 2).to_le_bytes()[0];
            }
            (Self::Text(text), Dialect::Packed) if key == Kind::Text => {
                packed::write_bytes(Tag::Text, text, out);
            }
            (Self::Field(digits @ [b'1'..=b'9', ..], _), _)
                if is_number && digits.len() < 40 && digits.iter().all(u8::is_ascii_digit) =>
            {
                out.extend_from_slice(digits);
            }
            (
                Self::Field(text @ [first, ..], _) | Self::Text(text @ [first, ..]),
                Dialect::Csv(d),
            ) if key == Kind::Text && *first != b'"' => {
                fields::quote(text, d, out);
            }
            _ => {
                dialect.write(&self.cell(column).key(key), out);
                return true;
            }
        }
        false
    }

    /// Writes the value as a text key in which an integer has at least `width` digits.
    #[inline(never)]
    pub(crate) fn write_padded_key(
        self,
        column: Kind,
        width: usize,
        dialect: Dialect,
        out: &mut Vec<u8>,
    ) {
        if let Self::Field(digits, _) | Self::Text(digits) = self
            && digits.len() == width
            && digits.iter().all(u8::is_ascii_digit)
        {
            return dialect.write(&Cell::new(Kind::Text, digits), out);
        }
        let cell = self.cell(column);
        let key = cell.key(column);
        if key.text().is_empty() || !key.text().iter().all(u8::is_ascii_digit) {
            return dialect.write(&key.key(Kind::Text), out);
        }
        let mut padded = vec![b'0'; width.saturating_sub(key.text().len())];
        padded.extend_from_slice(key.text());
        dialect.write(&Cell::new(Kind::Text, padded), out);
    }

    /// Writes the value as a text key in which the seconds of a time have `digits` decimals.
    #[inline(never)]
    pub(crate) fn write_time_key(self, digits: u32, dialect: Dialect, out: &mut Vec<u8>) {
        let cell = self.cell(Kind::Text);
        let text = cell.text();
        let point = text.iter().position(|byte| *byte == b'.');
        let Some(point) = point.filter(|at| matches!(text[..*at], [.., b':', _, _])) else {
            return dialect.write(&cell.key(Kind::Text), out);
        };
        let own = text[point + 1..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        let (time, zone) = text.split_at(point + 1 + own);
        let zeros = vec![b'0'; (digits as usize).saturating_sub(own)];
        dialect.write(&Cell::new(Kind::Text, [time, &zeros, zone].concat()), out);
    }
}

impl Cell<'_> {
    /// Gives the cell of a value the type of its column, unless it has that already.
    #[inline]
    fn retyped(self, value: Value<'_>, column: Kind) -> Self {
        if matches!(value, Value::Cell(_)) { self } else { self.typed(column) }
    }
}

const fn boolean(is_true: bool) -> &'static [u8] {
    if is_true { b"true" } else { b"false" }
}

/// Whether numbers never need quotes.
#[inline]
pub(crate) const fn has_bare_numbers(dialect: Dialect) -> bool {
    matches!(dialect, Dialect::Json | Dialect::Csv(b',' | b';' | b'\t' | b'|'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::number::Sum;

    const KINDS: [Kind; 4] = [Kind::Null, Kind::Boolean, Kind::Number, Kind::Text];
    const DIALECTS: [Dialect; 4] =
        [Dialect::Json, Dialect::Csv(b','), Dialect::Csv(b';'), Dialect::Csv(b'.')];

    fn check(value: Value<'_>) {
        for (column, dialect) in KINDS.into_iter().flat_map(|kind| DIALECTS.map(|d| (kind, d))) {
            let cell = value.cell(column);
            assert_eq!(value.is_null(), cell.kind() == Kind::Null, "{value:?}");
            let (mut found, mut expected) = (Vec::new(), Vec::new());
            value.write(column, dialect, &mut found);
            dialect.write(&cell, &mut expected);
            for key in KINDS {
                value.write_key(column, key, dialect, &mut found);
                dialect.write(&cell.key(key), &mut expected);
            }
            assert_eq!(found, expected, "{value:?} as {column:?} in {dialect:?}");
        }
        if let Some(fixed) = value.fixed() {
            let (mut found, mut expected) = (Sum::default(), Sum::default());
            found.add_fixed(fixed);
            expected.add(Number::parse(value.cell(Kind::Number).text()).unwrap());
            assert_eq!(found.text(), expected.text(), "{value:?}");
        }
    }

    #[test]
    fn shortcuts_agree_with_cells() {
        let mut prng = stdx::Prng::from_seed(2);
        let pieces =
            ["0", "1", "7", "999999", ".", "-", "+", "e", " ", ";", "\"\"", "NA", "true", "\\"];
        for _ in 0..3_000 {
            let text: String =
                (0..prng.index(6)).map(|_| pieces[prng.index(pieces.len())]).collect();
            check(Value::Text(text.as_bytes()));
            for field in [format!("\"{text}\""), text] {
                check(Value::of_field(field.as_bytes(), b',', Some("NA")));
            }
            let integer = prng.next_u64().cast_signed() >> prng.index(64);
            check(Value::Integer(integer));
            check(Value::Float(f64::from_bits(prng.next_u64())));
            check(Value::Single(f32::from_bits((prng.next_u64() >> 32).try_into().unwrap())));
            check(Value::Moment(
                integer,
                [Unit::Local(6), Unit::Utc(9), Unit::Time(3)][prng.index(3)],
            ));
            let decimal = format!("{integer}e-{}", prng.index(12));
            check(Value::Float(decimal.parse().unwrap()));
        }
        for number in [f64::NAN, f64::NEG_INFINITY, -0.0, 1e9, 1e-7] {
            check(Value::Float(number));
        }
        check(Value::Integer(i64::MIN));
        check(Value::Boolean(true));
        check(Value::Null);
    }
}
