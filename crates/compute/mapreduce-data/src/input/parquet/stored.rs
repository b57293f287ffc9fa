//! Converts the stored form of a Parquet number to a float.

use parquet::basic::{ConvertedType, LogicalType, Type as Physical};
use parquet::schema::types::ColumnDescriptor;

/// The interpretation of a column's integers or bytes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Stored {
    Signed,
    Unsigned,
    /// Unscaled decimals, to be divided by this.
    Decimal(f64),
    Half,
}

impl Stored {
    /// `None` if the column holds no numbers.
    pub(super) fn of(column: &ColumnDescriptor) -> Option<Self> {
        Some(match (column.converted_type(), column.physical_type()) {
            (ConvertedType::DECIMAL, _) => Self::Decimal(10_f64.powi(column.type_scale())),
            _ if matches!(column.logical_type_ref(), Some(LogicalType::Float16)) => Self::Half,
            (_, Physical::BYTE_ARRAY | Physical::FIXED_LEN_BYTE_ARRAY | Physical::INT96) => {
                return None;
            }
            (
                ConvertedType::UINT_8
                | ConvertedType::UINT_16
                | ConvertedType::UINT_32
                | ConvertedType::UINT_64,
                _,
            ) => Self::Unsigned,
            _ => Self::Signed,
        })
    }

    pub(super) fn int32(self, value: i32) -> f64 {
        self.number(f64::from(value), f64::from(value.cast_unsigned()))
    }

    #[expect(clippy::cast_precision_loss, reason = "points are floats in the end")]
    pub(super) fn int64(self, value: i64) -> f64 {
        self.number(value as f64, value.cast_unsigned() as f64)
    }

    /// A half-precision float, or a decimal in big-endian two's complement.
    pub(super) fn bytes(self, bytes: &[u8]) -> f64 {
        if let (Self::Half, &[low, high]) = (self, bytes) {
            return half::f16::from_le_bytes([low, high]).to_f64();
        }
        let is_negative = bytes.first().is_some_and(|first| first & 0x80 != 0);
        let digits = bytes.iter().map(|byte| if is_negative { !byte } else { *byte });
        let magnitude = digits.fold(0.0, |sum: f64, digit| sum.mul_add(256.0, digit.into()));
        let signed = if is_negative { -1.0 - magnitude } else { magnitude };
        self.number(signed, signed)
    }

    fn number(self, signed: f64, unsigned: f64) -> f64 {
        match self {
            Self::Signed | Self::Half => signed,
            Self::Unsigned => unsigned,
            Self::Decimal(by) => signed / by,
        }
    }
}
