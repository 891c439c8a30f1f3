//! The conditions that a record must meet.

use super::Path;
use super::selection::Fields;
use crate::position::{Position, position};
use std::ops::Range;

/// A record matches if it meets all conditions that are set.
#[derive(Debug, Clone, Default)]
pub struct Criteria {
    /// The key's bytes, or the text that lists show for it.
    pub key: Option<Vec<u8>>,
    /// Names and values. Of a record's headers with the same name, any may have the value.
    pub headers: Vec<(String, String)>,
    /// The result of [`trace_id`].
    pub trace_id: Option<String>,
    /// The first timestamp in the range.
    pub since_ms: Option<i64>,
    /// The first timestamp after the range.
    pub until_ms: Option<i64>,
    /// Conditions on the decoded value.
    pub values: Vec<Path>,
    /// All partitions, if this is empty.
    pub partitions: Vec<i32>,
    /// The offsets in each of those partitions.
    pub offsets: Option<Range<i64>>,
}

impl Criteria {
    /// # Errors
    /// Returns a message if the range of time is empty.
    pub fn check(&self) -> Result<(), String> {
        match self.since_ms.zip(self.until_ms) {
            Some((since, until)) if since >= until => {
                Err("the range of time is empty: its start must be before its end".to_owned())
            }
            _ => Ok(()),
        }
    }

    /// Whether the timestamp is in the range of time.
    pub fn covers(&self, timestamp_ms: i64) -> bool {
        self.since_ms.is_none_or(|since| timestamp_ms >= since)
            && self.until_ms.is_none_or(|until| timestamp_ms < until)
    }

    pub fn has_partition(&self, partition: i32) -> bool {
        self.partitions.is_empty() || self.partitions.contains(&partition)
    }

    /// The part of a partition's offsets that is selected.
    pub fn within(&self, stored: Range<i64>) -> Range<i64> {
        let selected = self.offsets.clone().unwrap_or(0..i64::MAX);
        let end = stored.end.min(selected.end);
        stored.start.max(selected.start).min(end)..end
    }

    /// Whether the partitions and offsets alone decide.
    pub fn takes_all(&self) -> bool {
        let has_times = self.since_ms.is_some() || self.until_ms.is_some();
        !has_times && !self.has_contents()
    }

    /// Whether anything but partitions limits the records.
    pub fn names_records(&self) -> bool {
        !self.takes_all() || self.offsets.is_some()
    }

    /// The key, if all its records in the selected partitions match.
    pub fn only_key(&self) -> Option<&[u8]> {
        let others = Criteria {
            key: None,
            ..self.clone()
        };
        (self.key.as_deref()).filter(|_| !others.names_records())
    }

    /// Whether a key, a header or a value is sought.
    pub fn has_contents(&self) -> bool {
        self.key.is_some()
            || self.trace_id.is_some()
            || !self.headers.is_empty()
            || !self.values.is_empty()
    }

    /// Checks the headers and the trace id.
    pub(super) fn matches(&self, head: &impl Fields) -> bool {
        let has_header = |(name, value): &(String, String)| {
            let sought = (
                name.as_bytes().trim_ascii(),
                Some(value.as_bytes().trim_ascii()),
            );
            head.each_header()
                .any(|(name, value)| (name.trim_ascii(), value.map(<[u8]>::trim_ascii)) == sought)
        };
        // W3C Trace Context: the id follows a version of two digits and a hyphen.
        let has_trace = |id: &str| {
            head.each_header().any(|(name, value)| {
                let found = value.and_then(|value| value.get(3..35));
                name.eq_ignore_ascii_case(b"traceparent")
                    && found.is_some_and(|found| found.eq_ignore_ascii_case(id.as_bytes()))
            })
        };
        self.headers.iter().all(has_header) && self.trace_id.as_deref().is_none_or(has_trace)
    }
}

/// Parses a trace id, or takes it from a whole `traceparent`.
///
/// # Errors
/// Returns a message with the accepted forms.
pub fn trace_id(text: &str) -> Result<String, String> {
    let id = text.split('-').nth(1).unwrap_or(text);
    if id.len() != 32 || !id.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return Err("expected a trace id of 32 hexadecimal digits, or a traceparent".to_owned());
    }
    Ok(id.to_owned())
}

/// Parses a time or an age to milliseconds since the Unix epoch.
///
/// # Errors
/// Returns a message with the accepted forms. An offset has no meaning across partitions.
pub fn time(text: &str) -> Result<i64, String> {
    let time = position(text).ok().and_then(Position::time_ms);
    time.ok_or_else(|| "expected a time such as 2026-12-20T13:30Z, or an age such as 5m".to_owned())
}

/// Parses `FIRST-LAST`, `FIRST-` or a single offset.
///
/// # Errors
/// Returns a message with the accepted forms.
pub fn offsets(text: &str) -> Result<Range<i64>, String> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let end = match last {
        "" => Some(i64::MAX),
        last => last.parse().ok().map(|last: i64| last.saturating_add(1)),
    };
    let range = first.parse().ok().zip(end).map(|(first, end)| first..end);
    range
        .filter(|it| !it.is_empty())
        .ok_or_else(|| "expected offsets such as 17, 100-199 or 100-".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trace_id_is_given_alone_or_in_its_header() {
        let id = "ab".repeat(16);
        assert_eq!(trace_id(&id), Ok(id.clone()));
        assert_eq!(trace_id(&format!("00-{id}-0102030405060708-01")), Ok(id));
        assert!(trace_id("order-17").is_err());
    }

    #[test]
    fn offsets_include_the_last_one() {
        assert_eq!(
            ["7", "7-9", "7-"].map(offsets),
            [Ok(7..8), Ok(7..10), Ok(7..i64::MAX)]
        );
        assert!(
            ["", "-7", "9-7", "7--9", "a"]
                .iter()
                .all(|it| offsets(it).is_err())
        );
    }

    #[test]
    fn an_offset_is_not_a_time() {
        assert_eq!(time("@17"), Ok(17));
        assert!(time("17").is_err());
    }
}
