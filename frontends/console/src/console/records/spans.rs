//! Which offsets are meant: of all partitions or of one, from a place as people write it, or behind
//! and before those that another page had.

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

/// Of a topic's partitions.
pub type Contents = BTreeMap<TopicPartition, PartitionContents>;

/// A leader that says nothing for so long is left out.
const ENDS_LIMIT: Duration = Duration::from_secs(3);

/// What is there, of one partition or of all; `known` has what leaders have told of them in time.
/// Those whose leaders say nothing are missing.
///
/// # Errors
/// When the topic has no such partition.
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

/// The offsets that a place stands for.
///
/// # Errors
/// When the text names no place, in words; or when a leader does not say.
pub async fn find(
    admin: &Admin,
    topic: &str,
    spans: &Spans,
    text: &str,
) -> Result<Result<BTreeMap<i32, i64>, String>> {
    let place = match place(text.trim()) {
        Ok(place) => place,
        Err(reason) => return Ok(Err(format!("“{}” cannot be read: {reason}", text.trim()))),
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

/// An offset of each partition, as addresses have them: `0-17_1-4`.
#[must_use]
pub fn marks(offsets: impl IntoIterator<Item = (i32, i64)>) -> String {
    let mut text = String::new();
    for (partition, offset) in offsets {
        let sign = if text.is_empty() { "" } else { "_" };
        let _ = write!(text, "{sign}{partition}-{offset}");
    }
    text
}

/// What [`marks`] has written; nothing where an address was changed by hand.
#[must_use]
pub fn read_marks(text: &str) -> BTreeMap<i32, i64> {
    let marks = text.split('_').filter_map(|mark| {
        let (partition, offset) = mark.split_once('-')?;
        Some((partition.parse().ok()?, offset.parse().ok()?))
    });
    marks.collect()
}

/// The part of `spans` that lies before or behind `marks`. A partition without a mark is newer than
/// they are.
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
            let found = by_offset(&spans, place(text).expect("a place"));
            assert_eq!(found.into_values().collect::<Vec<_>>(), offsets, "{text}");
        }
    }
}
