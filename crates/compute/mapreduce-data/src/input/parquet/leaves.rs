//! What the stored integers and bytes of a leaf mean, given its type.

use arrow_buffer::i256;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use half::f16;

use crate::table::time::Unit;
use crate::table::{Type, Value};

/// The largest scale of a [`Value::Decimal`].
pub(super) const SCALE_MAX: u32 = 18;

/// The Julian day of 1970-01-01.
const EPOCH_DAY: i128 = 2_440_588;
const DAY_NANOS: i128 = 86_400_000_000_000;

/// An `INT32` as the `INT64` of the same meaning.
#[inline]
pub(super) fn widen(value: i32, data_type: &Type) -> i64 {
    match data_type {
        Type::Integer { is_signed: false, .. } => value.cast_unsigned().into(),
        _ => value.into(),
    }
}

/// `None` if only [`write_integer`] can express it.
#[inline]
pub(super) fn of_integer(value: i64, data_type: &Type) -> Option<Value<'static>> {
    match *data_type {
        Type::Integer { is_signed, .. } => {
            (is_signed || value >= 0).then_some(Value::Integer(value))
        }
        Type::Decimal { scale: 0, .. } => Some(Value::Integer(value)),
        Type::Decimal { scale, .. } => (scale <= SCALE_MAX).then_some(Value::Decimal(value, scale)),
        _ => Unit::of(data_type).map(|unit| Value::Moment(value, unit)),
    }
}

/// `None` if only [`write_bytes`] can express it.
pub(super) fn of_bytes(bytes: &[u8], data_type: &Type) -> Option<Value<'static>> {
    match data_type {
        Type::Float => Some(Value::Float(f16::from_le_bytes(*bytes.first_chunk()?).into())),
        Type::Decimal { .. } => of_integer(unscaled(bytes).to_i128()?.try_into().ok()?, data_type),
        Type::Timestamp { .. } => {
            let (micros, nanos) = int96(bytes);
            of_integer(micros.checked_mul(1_000)?.checked_add(nanos)?, data_type)
        }
        _ => None,
    }
}

/// Appends an integer as JSON.
pub(super) fn write_integer(value: i64, data_type: &Type, out: &mut Vec<u8>) {
    match *data_type {
        Type::Decimal { scale, .. } => write_decimal(value.into(), scale, out),
        _ => out.extend(value.cast_unsigned().to_string().bytes()),
    }
}

/// Appends bytes as JSON.
pub(super) fn write_bytes(bytes: &[u8], data_type: &Type, out: &mut Vec<u8>) {
    if let Type::Decimal { scale, .. } = *data_type {
        return write_decimal(unscaled(bytes), scale, out);
    }
    out.push(b'"');
    match data_type {
        Type::Timestamp { .. } => {
            let (micros, nanos) = int96(bytes);
            Unit::Local(6).write(micros, out);
            out.extend(format!("{nanos:03} +00:00").bytes());
        }
        Type::Uuid if bytes.len() == 16 => {
            let parts = [0..4, 4..6, 6..8, 8..10, 10..16].map(|part| hex::encode(&bytes[part]));
            out.extend(parts.join("-").bytes());
        }
        _ => out.extend(BASE64_STANDARD.encode(bytes).bytes()),
    }
    out.push(b'"');
}

/// A whole decimal is an integer of any size, and any other a string.
fn write_decimal(unscaled: i256, scale: u32, out: &mut Vec<u8>) {
    let text = unscaled.to_string();
    if scale == 0 {
        return out.extend(text.bytes());
    }
    let (sign, digits) = text.split_at(unscaled.is_negative().into());
    let digits = "0".repeat((scale as usize + 1).saturating_sub(digits.len())) + digits;
    let (whole, fraction) = digits.split_at(digits.len() - scale as usize);
    out.extend(format!("\"{sign}{whole}.{fraction}\"").bytes());
}

#[expect(clippy::cast_precision_loss, reason = "points are floats in the end")]
pub(super) fn number_of_integer(value: i64, data_type: &Type) -> f64 {
    match *data_type {
        Type::Integer { is_signed: false, .. } => value.cast_unsigned() as f64,
        Type::Decimal { scale, .. } => value as f64 / 10_f64.powi(scale.cast_signed()),
        _ => value as f64,
    }
}

/// For a decimal or a half-precision float.
pub(super) fn number_of_bytes(bytes: &[u8], data_type: &Type) -> f64 {
    match (data_type, bytes) {
        (Type::Decimal { scale, .. }, _) => {
            format!("{}e-{scale}", unscaled(bytes)).parse().expect("it is written as a number")
        }
        (_, &[low, high]) => f16::from_le_bytes([low, high]).into(),
        _ => f64::NAN,
    }
}

/// The integer in big-endian two's complement. No decimal has more than 32 significant bytes.
fn unscaled(bytes: &[u8]) -> i256 {
    let is_negative = bytes.first().is_some_and(|first| first.cast_signed() < 0);
    let mut all = [if is_negative { 0xff } else { 0 }; 32];
    all.iter_mut().rev().zip(bytes.iter().rev()).for_each(|(slot, byte)| *slot = *byte);
    i256::from_be_bytes(all)
}

/// The microseconds since 1970 and the further nanoseconds. Stored are the nanoseconds of the day,
/// then the Julian day.
#[expect(
    clippy::cast_possible_truncation,
    reason = "writers count microseconds in 64 bits, which wrap around: the year 290000 is stored \
              as a date long before year 1"
)]
fn int96(bytes: &[u8]) -> (i64, i64) {
    let nanos = bytes.first_chunk().copied().map_or(0, i64::from_le_bytes);
    let day = bytes.last_chunk().copied().map_or(0, i32::from_le_bytes);
    let nanos = (i128::from(day) - EPOCH_DAY) * DAY_NANOS + i128::from(nanos);
    (nanos.div_euclid(1_000) as i64, nanos.rem_euclid(1_000) as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn json(bytes: &[u8], data_type: &Type) -> String {
        let mut text = Vec::new();
        write_bytes(bytes, data_type, &mut text);
        String::from_utf8(text).unwrap()
    }

    #[test]
    fn a_distant_date_is_read_as_spark_writes_it() {
        let nanos = (9_089_380_393_200_000_000_i128 - (1 << 64)) * 1_000;
        let day = i32::try_from(nanos.div_euclid(DAY_NANOS) + EPOCH_DAY).unwrap();
        let nanos = i64::try_from(nanos.rem_euclid(DAY_NANOS)).unwrap();
        let bytes = [&nanos.to_le_bytes()[..], &day.to_le_bytes()].concat();
        let data_type = Type::Timestamp { digits: 9, is_utc: true };
        assert!(of_bytes(&bytes, &data_type).is_none());
        assert_eq!(json(&bytes, &data_type), "\"+290000-12-30 23:00:00.000000000 +00:00\"");
    }

    #[test]
    fn a_long_decimal_keeps_its_sign_and_its_zeros() {
        let decimal = |scale| Type::Decimal { precision: 38, scale };
        assert_eq!(json(&[0xfb], &decimal(20)), "\"-0.00000000000000000005\"");
        assert_eq!(json(&i128::MAX.to_be_bytes(), &decimal(0)), i128::MAX.to_string());
        assert_eq!(json(&[0x30, 0x39], &decimal(2)), "\"123.45\"");
    }
}
