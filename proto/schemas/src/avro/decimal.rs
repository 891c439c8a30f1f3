//! The logical type `decimal`, whose bytes nobody can read, as a JSON number.

use super::types::{Kind, Primitive};
use crate::json::{Decimal, Object, with_point};

/// The digits that fit into an `i128`. Larger values are shown as bytes.
const DIGITS_MAX: u32 = 38;

#[derive(Debug, Clone, Copy)]
pub struct DecimalType {
    precision: u32,
    scale: u32,
    /// The size of the `fixed`, or `None` for `bytes`.
    size: Option<usize>,
}

impl DecimalType {
    /// `None` for other types, and for an invalid decimal, which Avro treats as its underlying type.
    pub fn new(kind: &Kind, properties: &Object) -> Option<DecimalType> {
        let size = match kind {
            Kind::Primitive(Primitive::Bytes) => None,
            Kind::Fixed(size @ 1..=64) => Some(*size),
            _ => return None,
        };
        let is_decimal = properties.get("logicalType")?.as_str()? == "decimal";
        let precision: u32 = properties.get("precision")?.as_integer()?;
        let scale = properties.get("scale");
        let scale = scale.map_or(Some(0), |scale| scale.as_integer())?;
        let is_valid = is_decimal && precision > 0 && scale <= precision.min(DIGITS_MAX);
        is_valid.then_some(DecimalType {
            precision: precision.min(DIGITS_MAX),
            scale,
            size,
        })
    }

    /// The number for these bytes, if it converts back to the same bytes.
    pub fn number(self, bytes: &[u8]) -> Option<String> {
        let sign = i128::from(bytes.first()?.cast_signed() >> 7);
        let shift_in = |high: i128, &byte| high << 8 | i128::from(byte);
        let unscaled = bytes.iter().fold(sign, shift_in);
        if self.unscaled_bytes(unscaled)? != bytes {
            return None;
        }
        let digits = with_point(&unscaled.unsigned_abs().to_string(), self.scale as usize);
        Some(format!("{}{digits}", if unscaled < 0 { "-" } else { "" }))
    }

    /// Whether a decoded record shows a decimal as this text, because its bytes begin with more
    /// padding than the number needs. No amount that a person writes looks like that.
    pub fn is_padded(self, text: &str) -> bool {
        let bytes: Result<Vec<u8>, _> = text.chars().map(u8::try_from).collect();
        bytes
            .is_ok_and(|bytes| matches!(bytes[..], [0 | 0xff, ..]) && self.number(&bytes).is_none())
    }

    /// The bytes for a number, if it fits without rounding.
    pub fn bytes(self, number: &Decimal) -> Option<Vec<u8>> {
        self.unscaled_bytes(number.scaled(self.scale)?)
    }

    /// Big-endian two's complement, as short as the type allows.
    fn unscaled_bytes(self, unscaled: i128) -> Option<Vec<u8>> {
        let sign = unscaled >> 127;
        let needed = (128 - (unscaled ^ sign).leading_zeros() as usize) / 8 + 1;
        let padding = self.size.unwrap_or(needed).checked_sub(needed)?;
        let mut bytes = vec![sign as u8; padding];
        bytes.extend(&unscaled.to_be_bytes()[16 - needed..]);
        (unscaled.unsigned_abs() < 10_u128.pow(self.precision)).then_some(bytes)
    }

    pub fn describe(self) -> String {
        let (whole, scale) = (self.precision - self.scale, self.scale);
        format!("a decimal with at most {whole} digits before the point and {scale} after it")
    }
}
