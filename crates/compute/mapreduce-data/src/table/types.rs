//! The types of columns. They are those that Parquet and Arrow share.
//!
//! Values travel as text, and each type has one *canonical* spelling for them: the one in which
//! Parquet values are read. A [`Kind`] tells how that text is compared and quoted.

use core::fmt;
use core::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::table::Kind;
use crate::table::number::Number;
use crate::table::time::{self, Moment};

/// The most digits of a decimal that Arrow, DuckDB and Spark all accept.
pub(crate) const DECIMAL_DIGITS_MAX: u32 = 38;

/// The type of a column.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(tag = "name", rename_all = "snake_case")]
pub(crate) enum Type {
    /// Neither a file nor the user has declared one, so only the column's kind is known.
    #[default]
    Inferred,
    /// Numbers of unknown precision, not all of them integers.
    Number,
    Boolean,
    Integer {
        bits: u8,
        is_signed: bool,
    },
    Float,
    Double,
    Decimal {
        precision: u32,
        scale: u32,
    },
    Text,
    /// Spelled in Base64.
    Binary,
    Uuid,
    Date,
    /// `digits` are the decimals of the seconds: 3, 6 or 9.
    Time {
        digits: u32,
    },
    Timestamp {
        digits: u32,
        is_utc: bool,
    },
    List {
        element: Box<Self>,
    },
    Map {
        key: Box<Self>,
        value: Box<Self>,
    },
    Struct {
        fields: Vec<(String, Self)>,
    },
}

impl Type {
    pub(crate) const INT64: Self = Self::Integer { bits: 64, is_signed: true };

    /// `None` if the values decide.
    pub(crate) const fn kind(&self) -> Option<Kind> {
        Some(match self {
            Self::Inferred => return None,
            Self::Boolean => Kind::Boolean,
            Self::Number | Self::Integer { .. } | Self::Decimal { .. } => Kind::Number,
            Self::Float | Self::Double => Kind::Number,
            Self::Text | Self::Binary | Self::Uuid => Kind::Text,
            Self::Date | Self::Time { .. } | Self::Timestamp { .. } => Kind::Text,
            Self::List { .. } | Self::Map { .. } | Self::Struct { .. } => Kind::Nested,
        })
    }

    /// Whether the type is a guess from some rows, which later rows may contradict.
    pub(crate) const fn is_inferred(&self) -> bool {
        matches!(self, Self::Inferred | Self::Number)
    }

    /// Whether values from a source of another type must be [cast](Self::cast) to be comparable.
    /// Numbers need not: they are compared by value.
    pub(crate) const fn needs_cast(&self) -> bool {
        matches!(self, Self::Boolean | Self::Date | Self::Time { .. } | Self::Timestamp { .. })
    }

    /// The type that holds the values of both.
    pub(crate) fn unify(&self, other: &Self) -> Self {
        if self == other {
            return self.clone();
        }
        self.widen(other).or_else(|| other.widen(self)).unwrap_or_default()
    }

    /// The cases of [`Self::unify`], each in one order.
    fn widen(&self, other: &Self) -> Option<Self> {
        let is_number = other.kind() == Some(Kind::Number);
        Some(match (self, other) {
            (_, Self::Inferred | Self::Text) if self.needs_cast() => self.clone(),
            (Self::Timestamp { .. }, Self::Date) => self.clone(),
            (Self::Time { digits }, Self::Time { digits: more }) => {
                Self::Time { digits: *digits.max(more) }
            }
            (Self::Timestamp { digits, is_utc }, Self::Timestamp { digits: more, is_utc: or }) => {
                Self::Timestamp { digits: *digits.max(more), is_utc: *is_utc || *or }
            }
            (Self::Number | Self::Float | Self::Double | Self::Decimal { .. }, Self::Inferred) => {
                Self::Number
            }
            (_, Self::Number) if self.kind() == Some(Kind::Number) => Self::Number,
            (Self::Float | Self::Double, _) if other.exceeds_double() => Self::Number,
            (Self::Float | Self::Double, _) if is_number => Self::Double,
            (Self::Integer { bits, is_signed }, Self::Integer { bits: more, is_signed: same })
                if is_signed == same =>
            {
                Self::Integer { bits: *bits.max(more), is_signed: *is_signed }
            }
            _ => {
                let ((whole, scale), (more, finer)) = (self.digits()?, other.digits()?);
                let (whole, scale) = (whole.max(more), scale.max(finer));
                let are_integers =
                    [self, other].iter().all(|it| matches!(it, Self::Integer { .. }));
                match are_integers && whole < 20 {
                    true => Self::INT64,
                    false => Self::Decimal { precision: whole.saturating_add(scale), scale },
                }
            }
        })
    }

    /// Whether this is a type of exact numbers, some of which a double would round.
    fn exceeds_double(&self) -> bool {
        self.digits().is_some_and(|(whole, scale)| whole.saturating_add(scale) > f64::DIGITS)
    }

    /// The most digits before and after the point of an exact number.
    fn digits(&self) -> Option<(u32, u32)> {
        match *self {
            Self::Decimal { precision, scale } => Some((precision.saturating_sub(scale), scale)),
            Self::Integer { bits, is_signed } => {
                Some(((1_u128 << (bits - u8::from(is_signed))).ilog10() + 1, 0))
            }
            _ => None,
        }
    }

    /// The type of a sum of such values.
    pub(crate) fn of_sum(&self) -> Self {
        match *self {
            Self::Integer { bits: 64, is_signed: false } => {
                Self::Decimal { precision: DECIMAL_DIGITS_MAX, scale: 0 }
            }
            Self::Integer { .. } => Self::INT64,
            Self::Float | Self::Double => Self::Double,
            Self::Decimal { precision, scale } => {
                Self::Decimal { precision: precision.max(DECIMAL_DIGITS_MAX), scale }
            }
            Self::Number => Self::Number,
            _ => Self::Inferred,
        }
    }

    /// Appends the canonical spelling of a value; `None` if it is not of this type. No digit is
    /// ever dropped.
    pub(crate) fn cast(&self, text: &[u8], out: &mut Vec<u8>) -> Option<()> {
        let start = out.len();
        match *self {
            Self::Boolean => out.extend_from_slice(if boolean(text)? { b"true" } else { b"false" }),
            Self::Number | Self::Float | Self::Double if Number::is_inferred(text) => {
                out.extend_from_slice(text.trim_ascii());
            }
            Self::Number | Self::Float | Self::Double => Number::parse(text)?.write(out),
            Self::Integer { bits, is_signed } => {
                Number::parse(text)?.write(out);
                let number: i128 = str::from_utf8(&out[start..]).ok()?.parse().ok()?;
                let least = if is_signed { -(1 << (bits - 1)) } else { 0 };
                return (least..least + (1 << bits)).contains(&number).then_some(());
            }
            Self::Decimal { precision, scale } => {
                let number = Number::parse(text).filter(|it| matches!(it, Number::Finite(_)))?;
                number.write(out);
                let mut parts = out[start..].split(|byte| *byte == b'.');
                let whole = parts.next()?.iter().skip_while(|byte| b"-0".contains(byte)).count();
                let decimals = parts.next().map_or(0, <[u8]>::len);
                let zeros = (scale as usize).checked_sub(decimals)?;
                out.extend((decimals == 0 && zeros > 0).then_some(b'.'));
                out.resize(out.len() + zeros, b'0');
                return (whole + scale as usize <= precision as usize).then_some(());
            }
            Self::Date => time::write_date(Moment::parse(text)?.as_day()?, out),
            Self::Time { digits } => time::write_time(time::parse_time(text)?, digits, out),
            Self::Timestamp { digits, is_utc } => {
                Moment::parse(text).filter(|it| is_utc || !it.has_zone)?.write(digits, out);
                out.extend_from_slice(if is_utc { b" +00:00" } else { b"" });
            }
            _ => out.extend_from_slice(text),
        }
        Some(())
    }

    /// An example of the spelling that [`Self::cast`] accepts.
    pub(crate) const fn example(&self) -> &'static str {
        match self {
            Self::Boolean => "true",
            Self::Integer { .. } => "-1234",
            Self::Date => "2024-01-31",
            Self::Time { .. } => "09:30:00",
            Self::Timestamp { is_utc: false, .. } => "2024-01-31 09:30:00",
            Self::Timestamp { is_utc: true, .. } => "2024-01-31 09:30:00+01:00",
            _ => "-1234.5",
        }
    }
}

fn boolean(text: &[u8]) -> Option<bool> {
    let is = |words: [&str; 4]| {
        words.iter().any(|word| text.trim_ascii().eq_ignore_ascii_case(word.as_bytes()))
    };
    let is_true = is(["true", "t", "yes", "1"]);
    (is_true || is(["false", "f", "no", "0"])).then_some(is_true)
}

impl FromStr for Type {
    type Err = String;

    /// Accepts the names of SQL and of Arrow.
    fn from_str(text: &str) -> Result<Self, String> {
        let unknown = || {
            format!(
                "unknown type `{text}`: use text, boolean, integer, float, double, \
                 decimal(PRECISION,SCALE) with at most {DECIMAL_DIGITS_MAX} digits, date, time, \
                 timestamp or timestamptz; the last three also with (3), (6) or (9) decimals"
            )
        };
        let lower = text.trim().to_ascii_lowercase();
        let (name, numbers) = match lower.strip_suffix(')').and_then(|it| it.split_once('(')) {
            Some((name, rest)) => (name, rest.split(',').map(|it| it.trim().parse()).collect()),
            None => (lower.as_str(), Ok(Vec::<u32>::new())),
        };
        let numbers = numbers.map_err(|_: core::num::ParseIntError| unknown())?;
        let digits = numbers.first().copied().unwrap_or(6);
        Ok(match (name.trim(), numbers.as_slice()) {
            ("text" | "string" | "varchar", []) => Self::Text,
            ("boolean" | "bool", []) => Self::Boolean,
            ("integer" | "int" | "bigint" | "int64", []) => Self::INT64,
            ("int32", []) => Self::Integer { bits: 32, is_signed: true },
            ("float32", []) => Self::Float,
            ("double" | "float" | "float64", []) => Self::Double,
            ("decimal" | "numeric", &[precision @ 1..=DECIMAL_DIGITS_MAX, scale])
                if scale <= precision =>
            {
                Self::Decimal { precision, scale }
            }
            ("date", []) => Self::Date,
            ("time", [] | [3 | 6 | 9]) => Self::Time { digits },
            ("timestamp", [] | [3 | 6 | 9]) => Self::Timestamp { digits, is_utc: false },
            ("timestamptz", [] | [3 | 6 | 9]) => Self::Timestamp { digits, is_utc: true },
            _ => return Err(unknown()),
        })
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Integer { bits, is_signed: true } => return write!(f, "int{bits}"),
            Self::Integer { bits, is_signed: false } => return write!(f, "uint{bits}"),
            Self::Decimal { precision, scale } => return write!(f, "decimal({precision},{scale})"),
            Self::Time { digits } => return write!(f, "time({digits})"),
            Self::Timestamp { digits, is_utc: false } => return write!(f, "timestamp({digits})"),
            Self::Timestamp { digits, is_utc: true } => return write!(f, "timestamptz({digits})"),
            Self::Inferred | Self::Text => "text",
            Self::Number => "number",
            Self::Boolean => "boolean",
            Self::Float => "float32",
            Self::Double => "double",
            Self::Binary => "binary",
            Self::Uuid => "uuid",
            Self::Date => "date",
            Self::List { .. } => "list",
            Self::Map { .. } => "map",
            Self::Struct { .. } => "struct",
        })
    }
}

/// Parses `code:text,price:decimal(12,2)`. A name that has a comma is quoted as in CSV.
pub(crate) fn parse_declarations(text: &str) -> Result<Vec<(String, Type)>, String> {
    let (mut is_quoted, mut is_type, mut depth) = (false, false, 0);
    let items = text.split(|character| {
        is_quoted ^= character == '"';
        is_type |= character == ':' && !is_quoted;
        if is_type {
            depth += i32::from(character == '(') - i32::from(character == ')');
        }
        let is_end = character == ',' && !is_quoted && depth == 0;
        is_type &= !is_end;
        is_end
    });
    let parse = |item: &str| {
        let (name, kind) = item
            .rsplit_once(':')
            .ok_or_else(|| format!("write `{item}` as COLUMN:TYPE, as in code:text"))?;
        let name = crate::fields::unquote(name.trim().as_bytes());
        Ok((String::from_utf8_lossy(&name).into_owned(), kind.parse()?))
    };
    items.map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cast(kind: &str, text: &str) -> Option<String> {
        let mut out = Vec::new();
        kind.parse::<Type>().unwrap().cast(text.as_bytes(), &mut out)?;
        Some(String::from_utf8(out).unwrap())
    }

    #[test]
    fn a_cast_gives_one_spelling_and_drops_no_digit() {
        for (kind, text, expected) in [
            ("boolean", "True", Some("true")),
            ("boolean", "maybe", None),
            ("integer", "007", Some("7")),
            ("integer", "-9223372036854775808", Some("-9223372036854775808")),
            ("integer", "9223372036854775808", None),
            ("integer", "1.5", None),
            ("double", "+1.50", Some("1.5")),
            ("decimal(4,2)", "-.5", Some("-0.50")),
            ("decimal(4,2)", "1e1", Some("10.00")),
            ("decimal(4,2)", "100", None),
            ("decimal(4,2)", "0.125", None),
            ("decimal(4,0)", "NaN", None),
            ("date", "2024-02-29 00:00:00", Some("2024-02-29")),
            ("date", "2023-02-29", None),
            ("date", "2024-02-29 00:00:01", None),
            ("date", "01/02/2024", None),
            ("time(3)", "9:30", Some("09:30:00.000")),
            ("time(3)", "24:00", None),
            ("timestamp", "2024-01-01", Some("2024-01-01 00:00:00.000000")),
            ("timestamp(3)", "1969-12-31T23:59:59.12340", Some("1969-12-31 23:59:59.1234")),
            ("timestamp", "2024-01-01 10:00:00Z", None),
            ("timestamptz(3)", "2024-01-01 00:30+01", Some("2023-12-31 23:30:00.000 +00:00")),
            ("timestamptz(3)", "2024-01-01 00:00:00 -0530", Some("2024-01-01 05:30:00.000 +00:00")),
        ] {
            assert_eq!(cast(kind, text).as_deref(), expected, "{text} as {kind}");
            if let Some(canonical) = expected {
                assert_eq!(cast(kind, canonical).as_deref(), expected);
            }
        }
    }

    #[test]
    fn types_unify_in_either_order() {
        for (a, b, expected) in [
            ("int32", "integer", "int64"),
            ("int32", "decimal(5,2)", "decimal(12,2)"),
            ("float32", "int32", "double"),
            ("double", "decimal(15,2)", "double"),
            ("float32", "integer", "number"),
            ("double", "decimal(16,2)", "number"),
            ("date", "timestamp(3)", "timestamp(3)"),
            ("timestamptz(3)", "timestamp(9)", "timestamptz(9)"),
            ("text", "date", "date"),
        ] {
            let [a, b]: [Type; 2] = [a, b].map(|it| it.parse().unwrap());
            assert_eq!([a.unify(&b), b.unify(&a)].map(|it| it.to_string()), [expected; 2]);
        }
        assert_eq!(Type::INT64.unify(&Type::Date), Type::Inferred);
        assert_eq!(Type::Double.unify(&Type::Number), Type::Number);
        assert_eq!(Type::Number.unify(&Type::Double), Type::Number);
    }

    #[test]
    fn declarations_may_have_commas_and_colons() {
        let found = parse_declarations("sum(x):decimal(12, 2), \"a,b\":TEXT,t:1:date").unwrap();
        let found: Vec<String> = found.iter().map(|(name, it)| format!("{name} {it}")).collect();
        assert_eq!(found, ["sum(x) decimal(12,2)", "a,b text", "t:1 date"]);
        for wrong in ["", "a", "a:word", "a:decimal(39,2)", "a:decimal(2,3)", "a:time(4)"] {
            assert!(parse_declarations(wrong).is_err(), "{wrong}");
        }
    }
}
