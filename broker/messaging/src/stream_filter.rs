//! RabbitMQ's stream filters, which select messages by a value that their publisher has attached.

use crate::{Error, Message, Result, Value, extension};
use bytes::Bytes;
use std::collections::BTreeSet;

/// The name of the filter value, which is a header in AMQP 0-9-1 and STOMP, and a message
/// annotation in AMQP 1.0.
const FILTER_VALUE: &str = "x-stream-filter-value";
const VALUES_MAX: usize = 1024;
const VALUE_BYTES_MAX: usize = 255;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamFilter {
    values: BTreeSet<Vec<u8>>,
    /// Whether the messages without a filter value pass too.
    matches_unfiltered: bool,
}

impl StreamFilter {
    /// Creates a filter from `values`, which is a string or a list of strings.
    ///
    /// # Errors
    /// Returns `Invalid` for any other type, and beyond 1,024 strings of 255 bytes.
    pub fn new(values: &Value, matches_unfiltered: bool) -> Result<StreamFilter> {
        let listed = match values {
            Value::List(listed) => listed,
            single => std::slice::from_ref(single),
        };
        let text = |value: &Value| match value {
            Value::Text(text) if text.len() <= VALUE_BYTES_MAX && listed.len() <= VALUES_MAX => {
                Ok(text.to_vec())
            }
            _ => Err(Error::Invalid(format!(
                "a stream filter is a string or a list of at most {VALUES_MAX} strings, each of at \
                 most {VALUE_BYTES_MAX} bytes"
            ))),
        };
        Ok(StreamFilter {
            values: listed.iter().map(text).collect::<Result<_>>()?,
            matches_unfiltered,
        })
    }

    pub fn memory_bytes(&self) -> usize {
        let of_value = |value: &Vec<u8>| 2 * size_of::<Vec<u8>>() + value.len();
        self.values.iter().map(of_value).sum()
    }

    pub fn matches(&self, message: &Message) -> bool {
        let header = message
            .properties
            .iter()
            .find_map(|(name, value)| match value {
                Value::Text(text) if name == FILTER_VALUE => Some(&text[..]),
                _ => None,
            });
        let sections = message.extension(extension::AMQP10).into_iter();
        let mut found = header
            .into_iter()
            .chain(sections.flat_map(annotated))
            .peekable();
        match found.peek() {
            None => self.matches_unfiltered,
            Some(_) => found.any(|value| self.values.contains(value)),
        }
    }
}

/// Returns the strings that follow the annotation's name in the encoded sections of an AMQP 1.0
/// message. Only that protocol's adapter can decode the sections, and a map stores each value after
/// its key.
fn annotated(sections: &Bytes) -> impl Iterator<Item = &[u8]> {
    const STR8: u8 = 0xa1;
    const STR32: u8 = 0xb1;
    (0..sections.len()).filter_map(|at| {
        match sections[at..].strip_prefix(FILTER_VALUE.as_bytes())? {
            [STR8, length, rest @ ..] => rest.get(..usize::from(*length)),
            [STR32, a, b, c, d, rest @ ..] => {
                rest.get(..u32::from_be_bytes([*a, *b, *c, *d]) as usize)
            }
            _ => None,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_selects_by_the_header_or_the_annotation() {
        let with_header = |value: &str| Message {
            properties: vec![(FILTER_VALUE.to_owned(), Value::text(value))],
            ..Message::default()
        };
        let with_annotation = |encoded: &[u8]| {
            let sections = [b"\xa3\x15", FILTER_VALUE.as_bytes(), encoded].concat();
            Message {
                extensions: vec![(extension::AMQP10.to_owned(), sections.into())],
                ..Message::default()
            }
        };
        let messages = [
            with_header("eu"),
            with_header("europe"),
            with_annotation(b"\xa1\x02us\x40"),
            with_annotation(b"\xb1\0\0\0\x02eu"),
            with_annotation(b"\xa1\x03eur"),
            with_annotation(b"\xa1\x09eu"),
            Message::default(),
        ];
        let values = Value::List(vec![Value::text("eu"), Value::text("us")]);
        for unfiltered in [false, true] {
            let filter = StreamFilter::new(&values, unfiltered).unwrap();
            let expected = [true, false, true, true, false, unfiltered, unfiltered];
            assert_eq!(messages.each_ref().map(|m| filter.matches(m)), expected);
        }
        let too_many = Value::List(vec![Value::text(""); VALUES_MAX + 1]);
        for invalid in [Value::I32(1), Value::text("a".repeat(256)), too_many] {
            StreamFilter::new(&invalid, false).unwrap_err();
        }
    }
}
