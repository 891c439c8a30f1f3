//! Reads the arguments of a command, with the errors of Redis.

use crate::error::{Result, failure, syntax};
use bytes::Bytes;
use tidelog_messaging::EntryId;

/// The arguments of a command that have not been read yet.
#[derive(Clone, Copy)]
pub struct Arguments<'a>(pub &'a [Bytes]);

impl<'a> Arguments<'a> {
    pub fn take(&mut self) -> Result<&'a Bytes> {
        self.0.split_off_first().ok_or_else(syntax)
    }

    /// Consumes the next argument if it is this keyword, and returns whether it was.
    pub fn accept(&mut self, keyword: &str) -> bool {
        self.0
            .first()
            .is_some_and(|first| first.eq_ignore_ascii_case(keyword.as_bytes()))
            && self.take().is_ok()
    }

    pub fn integer(&mut self) -> Result<i64> {
        self.integer_or("value is not an integer or out of range")
    }

    pub fn integer_or(&mut self, error: &str) -> Result<i64> {
        parse(self.take()?).ok_or_else(|| failure(error))
    }

    pub fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    pub fn finish(self) -> Result<()> {
        self.is_empty().then_some(()).ok_or_else(syntax)
    }
}

fn parse<T: std::str::FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text).ok()?.parse().ok()
}

fn id_or(text: &[u8], default_number: u64) -> Result<EntryId> {
    let mut parts = text.splitn(2, |byte| *byte == b'-');
    let time_ms = parts.next().and_then(parse);
    let both = time_ms.zip(parts.next().map_or(Some(default_number), parse));
    both.map(|(time_ms, number)| EntryId { time_ms, number })
        .ok_or_else(|| failure("Invalid stream ID specified as stream command argument"))
}

pub fn id(text: &[u8]) -> Result<EntryId> {
    id_or(text, 0)
}

/// Returns the smallest id above this one. The largest id is returned unchanged, which is safe
/// because no entry has it.
pub fn after(id: EntryId) -> EntryId {
    id.step(1).unwrap_or(id)
}

fn bound(text: &[u8], default_number: u64, inwards: i8, name: &str) -> Result<EntryId> {
    match text {
        b"-" => Ok(EntryId::MIN),
        b"+" => Ok(EntryId::MAX),
        [b'(', rest @ ..] => id_or(rest, default_number)?
            .step(inwards)
            .ok_or_else(|| failure(format!("invalid {name} ID for the interval"))),
        _ => id_or(text, default_number),
    }
}

/// Parses the id at which an interval starts.
pub fn first_id(text: &[u8]) -> Result<EntryId> {
    bound(text, 0, 1, "start")
}

pub fn last_id(text: &[u8]) -> Result<EntryId> {
    bound(text, u64::MAX, -1, "end")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn an_id_survives_its_reply(time_ms: u64, number: u64, shift in 0..64) {
            let entry = EntryId { time_ms: time_ms >> shift, number };
            let (text, mut out) = (format!("{}-{number}", entry.time_ms), Vec::new());
            crate::reply::id(&mut out, entry);
            prop_assert_eq!(out, format!("${}\r\n{text}\r\n", text.len()).into_bytes());
            prop_assert_eq!(id(text.as_bytes()), Ok(entry));
        }
    }

    #[test]
    fn exclusive_bounds_carry_into_the_time() {
        assert_eq!(last_id(b"(5-0"), last_id(b"4"));
        assert_eq!(first_id(b"(4-18446744073709551615"), id(b"5"));
        for text in ["(0-0", "(+", "", "1-", "1-2-3", "18446744073709551616"] {
            assert!(last_id(text.as_bytes()).is_err(), "{text}");
        }
    }
}
