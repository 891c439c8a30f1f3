//! Encodes a property's value as the value of a header, and its type as a letter of `tl.types`.

use super::nested;
use crate::Value;
use bytes::Bytes;
use std::fmt;
use std::io::Write as _;
use std::str::FromStr;

/// The prefix of a floating-point value that is not a number. Its bits follow in hexadecimal.
const NAN: &str = "NaN:";

/// Returns the letter for the value's type. Upper-case letters are the unsigned integers.
pub fn letter(value: &Value) -> u8 {
    match value {
        Value::Null => b'-',
        Value::Bool(_) => b'?',
        Value::I8(_) => b'b',
        Value::U8(_) => b'B',
        Value::I16(_) => b'h',
        Value::U16(_) => b'H',
        Value::I32(_) => b'i',
        Value::U32(_) => b'I',
        Value::I64(_) => b'l',
        Value::U64(_) => b'L',
        Value::F32(_) => b'f',
        Value::F64(_) => b'd',
        Value::Decimal { .. } => b'e',
        Value::Timestamp(_) => b't',
        Value::Text(_) => b's',
        Value::Binary(_) => b'x',
        Value::List(_) | Value::Table(_) => b'n',
    }
}

/// Returns the header's value, which is `None` for null. It may be written to `scratch`.
pub fn encode<'a>(value: &'a Value, scratch: &'a mut Vec<u8>) -> Option<&'a [u8]> {
    scratch.clear();
    let mut print = |text: fmt::Arguments<'_>| {
        scratch.write_fmt(text).expect("a vector accepts any write");
    };
    match value {
        Value::Null => return None,
        Value::Text(bytes) | Value::Binary(bytes) => return Some(bytes),
        Value::Bool(value) => print(format_args!("{value}")),
        Value::I8(value) => print(format_args!("{value}")),
        Value::U8(value) => print(format_args!("{value}")),
        Value::I16(value) => print(format_args!("{value}")),
        Value::U16(value) => print(format_args!("{value}")),
        Value::I32(value) => print(format_args!("{value}")),
        Value::U32(value) => print(format_args!("{value}")),
        Value::I64(value) | Value::Timestamp(value) => print(format_args!("{value}")),
        Value::U64(value) => print(format_args!("{value}")),
        Value::F32(value) if value.is_nan() => print(format_args!("{NAN}{:x}", value.to_bits())),
        Value::F64(value) if value.is_nan() => print(format_args!("{NAN}{:x}", value.to_bits())),
        Value::F32(value) => print(format_args!("{value:?}")),
        Value::F64(value) => print(format_args!("{value:?}")),
        Value::Decimal { scale, unscaled } => print(format_args!("{unscaled}e-{scale}")),
        Value::List(_) | Value::Table(_) => nested::encode(value, scratch),
    }
    Some(scratch)
}

impl Value {
    /// Returns the value that Kafka's consumers see in the property's header. It may be written to
    /// `scratch`.
    pub fn as_header<'a>(&'a self, scratch: &'a mut Vec<u8>) -> Option<&'a [u8]> {
        encode(self, scratch)
    }
}

/// Returns the value of a header whose type is not recorded.
pub fn untyped(bytes: Option<Bytes>) -> Value {
    match bytes {
        None => Value::Null,
        Some(bytes) if str::from_utf8(&bytes).is_ok() => Value::Text(bytes),
        Some(bytes) => Value::Binary(bytes),
    }
}

/// Converts an [`untyped`] value to the type of `letter`. Returns `None` if the value is not of
/// that type.
pub fn decode(letter: u8, untyped: &Value) -> Option<Value> {
    let (Value::Text(bytes) | Value::Binary(bytes)) = untyped else {
        return None;
    };
    let nan_digits = || untyped.as_str()?.strip_prefix(NAN);
    Some(match letter {
        b'?' => Value::Bool(parse(bytes)?),
        b'b' => Value::I8(parse(bytes)?),
        b'B' => Value::U8(parse(bytes)?),
        b'h' => Value::I16(parse(bytes)?),
        b'H' => Value::U16(parse(bytes)?),
        b'i' => Value::I32(parse(bytes)?),
        b'I' => Value::U32(parse(bytes)?),
        b'l' => Value::I64(parse(bytes)?),
        b'L' => Value::U64(parse(bytes)?),
        b't' => Value::Timestamp(parse(bytes)?),
        b'f' => Value::F32(match nan_digits() {
            Some(digits) => f32::from_bits(u32::from_str_radix(digits, 16).ok()?),
            None => parse(bytes)?,
        }),
        b'd' => Value::F64(match nan_digits() {
            Some(digits) => f64::from_bits(u64::from_str_radix(digits, 16).ok()?),
            None => parse(bytes)?,
        }),
        b'e' => {
            let (unscaled, scale) = untyped.as_str()?.split_once("e-")?;
            Value::Decimal {
                scale: scale.parse().ok()?,
                unscaled: unscaled.parse().ok()?,
            }
        }
        b's' => Value::Text(bytes.clone()),
        b'x' => Value::Binary(bytes.clone()),
        b'n' => nested::decode(bytes.clone())?,
        _ => return None,
    })
}

pub fn parse<T: FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text).ok()?.parse().ok()
}
