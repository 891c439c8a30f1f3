//! The offset ranges to read: of one or all partitions, from a position that the user typed, or
//! before or after another page.

use super::cursor::Direction;
use crate::console::{PageError, Result};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::{Admin, PartitionContents, StartPosition, TopicInfo, TopicPartition};
use tidelog_ops::position::{Position, position};
use tidelog_values::cold::CollectMap as _;

/// Half-open ranges of offsets, by partition.
pub type Spans = BTreeMap<i32, Range<i64>>;

/// The offsets and sizes of a topic's partitions.
pub type Contents = BTreeMap<TopicPartition, PartitionContents>;

/// A leader that does not respond within this time is skipped.
pub const OFFSETS_TIMEOUT: Duration = Duration::from_secs(3);

/// The offset ranges of one partition or of all. `known` holds what leaders have already reported.
/// Partitions whose leaders do not respond are omitted.
///
/// # Errors
/// Fails if the topic has no such partition.
pub async fn all(
    admin: &Admin,
    topic: &Arc<TopicInfo>,
    known: &Contents,
    partition: Option<i32>,
) -> Result<Spans> {
    if let Some(partition) = partition
        && topic.partition(partition).is_none()
    {
        let what = format!("partition {partition} of topic {}", topic.name);
        return Err(PageError::NotFound(what));
    }
    let led = topic.partitions.iter().filter(|p| p.leader.is_some());
    let refetched;
    let contents = match known.len() < led.count() {
        false => known,
        true => {
            let topics = std::slice::from_ref(topic);
            refetched = admin.contents(topics, OFFSETS_TIMEOUT).await;
            &refetched
        }
    };
    let spans = contents.iter().map(|(position, contents)| {
        let span = contents.start_offset..contents.end_offset;
        (position.partition, span)
    });
    let selected = spans.filter(|(index, _)| partition.is_none_or(|selected| selected == *index));
    Ok(selected.collect_map())
}

/// Parses a position that the user has typed.
///
/// # Errors
/// Returns a message with the accepted forms.
pub fn parse(text: &str) -> Result<Position, String> {
    let text = text.trim();
    position(text).map_err(|reason| format!("Invalid position “{text}”: {reason}"))
}

/// Resolves a position to an offset in each partition. For a time, that is the first record with
/// that timestamp or a later one.
///
/// # Errors
/// Fails if a leader does not respond.
pub async fn find(
    admin: &Admin,
    topic: &str,
    spans: &Spans,
    position: Position,
) -> Result<BTreeMap<i32, i64>> {
    let Some(time) = position.time_ms() else {
        return Ok(by_offset(spans, position));
    };
    let at = |&partition: &i32| (topic.to_owned(), partition, StartPosition::Timestamp(time));
    let found = admin.offsets(spans.keys().map(at)).await?.into_iter();
    Ok(found.map(|(_, p, offset)| (p, offset)).collect_map())
}

fn by_offset(spans: &Spans, position: Position) -> BTreeMap<i32, i64> {
    let offset = |span: &Range<i64>| match position {
        Position::At(StartPosition::Earliest) => span.start,
        Position::At(StartPosition::Offset(offset)) | Position::Forward(offset) => offset,
        Position::Back(count) => span.end.saturating_sub(count),
        Position::At(_) | Position::Ago(_) => span.end,
    };
    let offsets = spans.iter().map(|(&partition, span)| {
        let offset = offset(span).clamp(span.start, span.end.max(span.start));
        (partition, offset)
    });
    offsets.collect_map()
}

/// Encodes one offset per partition for use in a URL: `0-17_1-4`.
#[must_use]
pub fn marks(offsets: impl IntoIterator<Item = (i32, i64)>) -> String {
    let mut text = String::new();
    for (partition, offset) in offsets {
        let sign = if text.is_empty() { "" } else { "_" };
        let _ = write!(text, "{sign}{partition}-{offset}");
    }
    text
}

/// Parses the output of [`marks`], skipping malformed entries.
#[must_use]
pub fn read_marks(text: &str) -> BTreeMap<i32, i64> {
    let marks = text.split('_').filter_map(|mark| {
        let (partition, offset) = mark.split_once('-')?;
        Some((partition.parse().ok()?, offset.parse().ok()?))
    });
    marks.collect_map()
}

/// The part of `spans` before or after `marks`. A partition without a mark counts as entirely
/// newer.
#[must_use]
pub fn beyond(spans: &Spans, marks: &BTreeMap<i32, i64>, direction: Direction) -> Spans {
    let beyond = spans.iter().map(|(&partition, span)| {
        let (start, end) = (span.start, span.end.max(span.start));
        let mark = marks
            .get(&partition)
            .map_or(start, |&m| m.clamp(start, end));
        let remaining = match direction {
            Direction::Backward => start..mark,
            Direction::Forward => mark..end,
        };
        (partition, remaining)
    });
    beyond.collect_map()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_round_trip() {
        let offsets = BTreeMap::from([(0, 17), (3, 0), (12, i64::MAX)]);
        let text = marks(offsets.clone());
        assert_eq!(text, "0-17_3-0_12-9223372036854775807");
        assert_eq!(read_marks(&text), offsets);
        assert_eq!(read_marks("x_1-y_2_-3-4_5-6"), BTreeMap::from([(5, 6)]));
    }

    #[test]
    fn ranges_beyond_marks_stay_within_the_log() {
        let spans = Spans::from([(0, 10..20), (1, 10..20), (2, 0..5)]);
        let marks = BTreeMap::from([(0, 15), (1, 3)]);
        let back = beyond(&spans, &marks, Direction::Backward);
        assert_eq!(back, Spans::from([(0, 10..15), (1, 10..10), (2, 0..0)]));
        let on = beyond(&spans, &marks, Direction::Forward);
        assert_eq!(on, Spans::from([(0, 15..20), (1, 10..20), (2, 0..5)]));
    }

    #[test]
    fn positions_are_clamped_to_the_partition() {
        let spans = Spans::from([(0, 10..20), (1, 0..3)]);
        for (text, offsets) in [
            ("earliest", [10, 0]),
            ("latest", [20, 3]),
            ("12", [12, 3]),
            ("-5", [15, 0]),
        ] {
            let found = by_offset(&spans, parse(text).expect("a position"));
            assert_eq!(found.into_values().collect::<Vec<_>>(), offsets, "{text}");
        }
    }
}
