//! The offset ranges to read: of one or all partitions, from a position that the user typed, or
//! before or after another page.

use super::cursor::Way;
use crate::console::{Result, Trouble};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::{Admin, PartitionContents, StartPosition, TopicInfo, TopicPartition};
use tidelog_values::clock::now_ms;
use tidelog_values::position::{Place, place};

/// Half-open ranges of offsets, by partition.
pub type Spans = BTreeMap<i32, Range<i64>>;

/// The offsets and sizes of a topic's partitions.
pub type Contents = BTreeMap<TopicPartition, PartitionContents>;

/// A leader that does not respond within this time is skipped.
const ENDS_LIMIT: Duration = Duration::from_secs(3);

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
        return Err(Trouble::Missing(what));
    }
    let led = topic.partitions.iter().filter(|p| p.leader.is_some());
    let asked_again;
    let contents = match known.len() < led.count() {
        false => known,
        true => {
            let topics = std::slice::from_ref(topic);
            asked_again = admin.contents(topics, ENDS_LIMIT).await;
            &asked_again
        }
    };
    let spans = contents.iter().map(|(place, contents)| {
        let span = contents.start_offset..contents.end_offset;
        (place.partition, span)
    });
    let wanted = spans.filter(|(index, _)| partition.is_none_or(|wanted| wanted == *index));
    Ok(wanted.collect())
}

/// Resolves a position typed by the user to an offset in each partition.
///
/// # Errors
/// The inner error describes an invalid position. The outer one means that a leader did not
/// respond.
pub async fn find(
    admin: &Admin,
    topic: &str,
    spans: &Spans,
    text: &str,
) -> Result<Result<BTreeMap<i32, i64>, String>> {
    let place = match place(text.trim()) {
        Ok(place) => place,
        Err(reason) => return Ok(Err(format!("Invalid position “{}”: {reason}", text.trim()))),
    };
    let time = match place {
        Place::Time(ms) => ms,
        Place::Ago(ms) => (now_ms() - ms).max(0),
        place => return Ok(Ok(by_offset(spans, place))),
    };
    let at = |&partition: &i32| (topic.to_owned(), partition, StartPosition::Timestamp(time));
    let found = admin.offsets(spans.keys().map(at)).await?;
    Ok(Ok(found
        .into_iter()
        .map(|(_, p, offset)| (p, offset))
        .collect()))
}

fn by_offset(spans: &Spans, place: Place) -> BTreeMap<i32, i64> {
    let offset = |span: &Range<i64>| match place {
        Place::Earliest => span.start,
        Place::Offset(offset) | Place::Forward(offset) => offset,
        Place::Back(count) => span.end.saturating_sub(count),
        Place::Latest | Place::Time(_) | Place::Ago(_) => span.end,
    };
    let offsets = spans.iter().map(|(&partition, span)| {
        let offset = offset(span).clamp(span.start, span.end.max(span.start));
        (partition, offset)
    });
    offsets.collect()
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
    marks.collect()
}

/// The part of `spans` before or after `marks`. A partition without a mark counts as entirely
/// newer.
#[must_use]
pub fn beyond(spans: &Spans, marks: &BTreeMap<i32, i64>, way: Way) -> Spans {
    let beyond = spans.iter().map(|(&partition, span)| {
        let (start, end) = (span.start, span.end.max(span.start));
        let mark = marks
            .get(&partition)
            .map_or(start, |&m| m.clamp(start, end));
        let left = match way {
            Way::Back => start..mark,
            Way::On => mark..end,
        };
        (partition, left)
    });
    beyond.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_are_read_as_they_were_written() {
        let offsets = BTreeMap::from([(0, 17), (3, 0), (12, i64::MAX)]);
        let text = marks(offsets.clone());
        assert_eq!(text, "0-17_3-0_12-9223372036854775807");
        assert_eq!(read_marks(&text), offsets);
        assert_eq!(read_marks("x_1-y_2_-3-4_5-6"), BTreeMap::from([(5, 6)]));
    }

    #[test]
    fn what_is_beyond_marks_never_leaves_what_is_kept() {
        let spans = Spans::from([(0, 10..20), (1, 10..20), (2, 0..5)]);
        let marks = BTreeMap::from([(0, 15), (1, 3)]);
        let back = beyond(&spans, &marks, Way::Back);
        assert_eq!(back, Spans::from([(0, 10..15), (1, 10..10), (2, 0..0)]));
        let on = beyond(&spans, &marks, Way::On);
        assert_eq!(on, Spans::from([(0, 15..20), (1, 10..20), (2, 0..5)]));
    }

    #[test]
    fn places_are_kept_within_a_partition() {
        let spans = Spans::from([(0, 10..20), (1, 0..3)]);
        for (text, offsets) in [
            ("earliest", [10, 0]),
            ("latest", [20, 3]),
            ("12", [12, 3]),
            ("-5", [15, 0]),
        ] {
            let found = by_offset(&spans, place(text).expect("a position"));
            assert_eq!(found.into_values().collect::<Vec<_>>(), offsets, "{text}");
        }
    }
}
