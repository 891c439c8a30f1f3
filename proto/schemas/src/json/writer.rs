//! Writes JSON without white space.

use super::Json;
use super::decimal::{Decimal, split, with_point};

/// How a value is written.
#[derive(Debug, Clone, Copy)]
pub struct Style {
    pub sorts_keys: bool,
    pub numbers: Numbers,
}

impl Style {
    /// Changes only white space and escapes.
    pub const VERBATIM: Style = Style {
        sorts_keys: false,
        numbers: Numbers::Verbatim,
    };
    /// Gives equal texts exactly for equal values.
    pub const CANONICAL: Style = Style {
        sorts_keys: true,
        numbers: Numbers::Canonical,
    };
}

/// How numbers are written.
#[derive(Debug, Clone, Copy)]
pub enum Numbers {
    Verbatim,
    Canonical,
    /// A number with a fraction or an exponent is written like Java's `Double`.
    Double,
    /// Like Java's `BigDecimal`.
    BigDecimal,
}

impl Json {
    pub fn text(&self, style: Style) -> String {
        let mut text = String::new();
        self.write(style, &mut text);
        text
    }

    pub fn write(&self, style: Style, out: &mut String) {
        match self {
            Json::Null => out.push_str("null"),
            Json::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
            Json::Number(number) => match style.numbers {
                Numbers::Verbatim => out.push_str(number),
                Numbers::Canonical => out.push_str(&Decimal::new(number).to_string()),
                Numbers::Double => out.push_str(&java_double(number)),
                Numbers::BigDecimal => out.push_str(&java_big_decimal(number)),
            },
            Json::String(text) => write_string(text, out),
            Json::Array(items) => {
                out.push('[');
                for (index, item) in items.iter().enumerate() {
                    out.push_str(if index == 0 { "" } else { "," });
                    item.write(style, out);
                }
                out.push(']');
            }
            Json::Object(object) if style.sorts_keys => write_object(object.sorted(), style, out),
            Json::Object(object) => write_object(object.iter(), style, out),
        }
    }
}

fn write_object<'a>(
    members: impl Iterator<Item = (&'a str, &'a Json)>,
    style: Style,
    out: &mut String,
) {
    out.push('{');
    for (index, (key, value)) in members.enumerate() {
        out.push_str(if index == 0 { "" } else { "," });
        write_string(key, out);
        out.push(':');
        value.write(style, out);
    }
    out.push('}');
}

/// Writes a string in quotes, with the escapes that Java's Jackson uses.
pub fn write_string(text: &str, out: &mut String) {
    out.push('"');
    let mut written = 0;
    for (position, byte) in text.bytes().enumerate() {
        let letter = match byte {
            b'"' | b'\\' => char::from(byte),
            0x08 => 'b',
            0x0c => 'f',
            b'\n' => 'n',
            b'\r' => 'r',
            b'\t' => 't',
            b' '.. => continue,
            _ => 'u',
        };
        out.push_str(&text[written..position]);
        written = position + 1;
        out.extend(['\\', letter]);
        if letter == 'u' {
            let digit = |value: u8| char::from(b"0123456789ABCDEF"[usize::from(value)]);
            out.extend(['0', '0', digit(byte >> 4), digit(byte & 15)]);
        }
    }
    out.push_str(&text[written..]);
    out.push('"');
}

fn java_double(number: &str) -> String {
    let value = number.parse::<f64>().ok().filter(|value| value.is_finite());
    match value.filter(|_| number.contains(['.', 'e', 'E'])) {
        None if number == "-0" => "0".to_owned(),
        None => number.to_owned(),
        Some(value) if value == 0.0 || (1e-3..1e7).contains(&value.abs()) => format!("{value:?}"),
        Some(value) => Decimal::new(&format!("{value:e}")).scientific(),
    }
}

fn java_big_decimal(number: &str) -> String {
    let (is_negative, digits, exponent) = split(number);
    let sign = if is_negative { "-" } else { "" };
    let digits = format!("{digits:0<1}");
    let magnitude = digits.len() as i64 + exponent - 1;
    if exponent <= 0 && magnitude >= -6 {
        let places = exponent.unsigned_abs() as usize;
        return format!("{sign}{}", with_point(&digits, places));
    }
    let mantissa = with_point(&digits, digits.len() - 1);
    format!("{sign}{mantissa}E{magnitude:+}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_written_as_in_java() {
        for (number, double, big_decimal) in [
            ("-0", "0", "0"),
            ("-0.0", "-0.0", "0.0"),
            ("1.10", "1.1", "1.10"),
            ("1e3", "1000.0", "1E+3"),
            ("-1e-05", "-1.0E-5", "-0.00001"),
            ("0.00000012", "1.2E-7", "1.2E-7"),
            ("12345678.5", "1.23456785E7", "12345678.5"),
            ("12345678", "12345678", "12345678"),
        ] {
            assert_eq!(java_double(number), double);
            assert_eq!(java_big_decimal(number), big_decimal);
        }
    }
}
