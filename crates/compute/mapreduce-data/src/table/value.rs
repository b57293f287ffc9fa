//! Values as their file stores them: borrowed, and not yet typed.
//!
//! [`Value::cell`] defines what a value means. Every other method is a shortcut that gives the
//! same result without building the [`Cell`].

use crate::fields;
use crate::table::cell::check_utf8;
use crate::table::cell::is_spelled;
use crate::table::digits::{write_float, write_integer};
use crate::table::number::{
    FIXED_ONE, Number, fixed_of_float, fixed_of_scaled, fixed_of_text, write_scaled,
};
use crate::table::{Cell, Dialect, Kind};

/// One value of a row.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Value<'a> {
    Null,
    /// An empty CSV field, which means null, and its delimiter.
    Missing(&'a [u8], u8),
    /// Any other CSV field, with its quotes, and its delimiter.
    Field(&'a [u8], u8),
    /// Valid UTF-8.
    Text(&'a [u8]),
    /// A value of a Parquet file that none of the other variants holds.
    Stored(&'a Cell<'a>),
    Integer(i64),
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
        match self {
            Self::Null => return Cell::NULL,
            Self::Missing(field, delimiter) | Self::Field(field, delimiter) => {
                return Cell::of_field(field, delimiter, None).typed(column);
            }
            Self::Text(text) => return Cell::new(Kind::Text, text).typed(column),
            Self::Stored(cell) => return cell.borrowed().typed(column),
            Self::Cell(cell) => return cell.borrowed(),
            Self::Integer(number) => write_integer(number, &mut text),
            Self::Decimal(number, scale) => {
                write_scaled(number, scale, &mut text);
                return Cell::new(Kind::Text, text).typed(column);
            }
            Self::Float(number) if number.is_finite() => write_float(number, &mut text),
            Self::Float(number) => {
                Number::Special(number).write(&mut text);
                return Cell::new(Kind::Text, text).typed(column);
            }
        }
        Cell::new(Kind::Number, text)
    }

    #[inline]
    pub(crate) fn is_null(self) -> bool {
        match self {
            Self::Null | Self::Missing(..) => true,
            Self::Stored(cell) | Self::Cell(cell) => cell.kind() == Kind::Null,
            Self::Field(..)
            | Self::Text(_)
            | Self::Integer(_)
            | Self::Float(_)
            | Self::Decimal(..) => false,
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
            Self::Stored(cell) | Self::Cell(cell) => fixed_of_text(cell.text()),
            Self::Null | Self::Missing(..) => None,
        }
    }

    /// Writes the value, which is in a column of this type.
    #[inline(always)]
    pub(crate) fn write(self, column: Kind, dialect: Dialect, out: &mut Vec<u8>) {
        match (self, dialect) {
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
            _ => dialect.write(&self.cell(column), out),
        }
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
            let decimal = format!("{integer}e-{}", prng.index(12));
            check(Value::Float(decimal.parse().unwrap()));
        }
        for number in [f64::NAN, f64::NEG_INFINITY, -0.0, 1e9, 1e-7] {
            check(Value::Float(number));
        }
        check(Value::Integer(i64::MIN));
        check(Value::Null);
    }
}
