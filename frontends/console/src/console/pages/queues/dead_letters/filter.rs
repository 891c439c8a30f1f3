//! The selection of dead letters in URLs and forms.

use std::collections::{BTreeMap, BTreeSet};
use tidelog_client::{TopicInfo, TopicPartition};
use tidelog_ops::dead_letters::{DeadLetter, DeadLetterFilter, OffsetRanges};
use tidelog_values::cold::CollectMap as _;

/// Maximum number of dead letters per redrive; the rest need another one.
pub const REDRIVE_MAX: u64 = 10_000;

/// The partition and offset of a dead letter in the dead-letter topic.
pub type DeadLetterPosition = (i32, i64);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Selection {
    /// Empty selects all that match `reason`.
    pub positions: BTreeSet<DeadLetterPosition>,
    /// A case-insensitive substring of the reason.
    pub reason: String,
    /// Selects all. This must be explicit, because an empty selection is probably a mistake.
    pub all: bool,
    /// Also redrive dead letters that could harm other records.
    pub force: bool,
    /// The offset in each partition at which the previewed dead letters end.
    pub ends: BTreeMap<i32, i64>,
}

/// Parses `PARTITION:OFFSET`.
pub fn parse_position(text: &str) -> Option<DeadLetterPosition> {
    let (partition, offset) = text.split_once(':')?;
    let position = (partition.parse().ok()?, offset.parse().ok()?);
    (position.0 >= 0 && (0..i64::MAX).contains(&position.1)).then_some(position)
}

impl Selection {
    pub fn read(fields: &[(String, String)]) -> Selection {
        let mut selection = Selection::default();
        for (field, value) in fields {
            match &**field {
                "letter" => selection.positions.extend(parse_position(value)),
                "end" => selection.ends.extend(parse_position(value)),
                "reason" => selection.reason = value.trim().to_owned(),
                "force" => selection.force = value == "yes",
                "all" => selection.all = value == "yes",
                _ => {}
            }
        }
        selection
    }

    pub fn is_empty(&self) -> bool {
        self.positions.is_empty() && !self.all
    }

    /// Builds the filter for one queue's dead letters in `topic`, or for all of them.
    pub fn to_filter(&self, queue: Option<String>, topic: &str) -> DeadLetterFilter {
        let mut within = OffsetRanges::new();
        for &(partition, offset) in &self.positions {
            let topic_partition = TopicPartition::new(topic, partition);
            let range = within.entry(topic_partition).or_insert(offset..offset + 1);
            range.end = offset + 1;
        }
        let positions = self.positions.clone();
        let matcher = matcher(queue, &self.reason);
        DeadLetterFilter {
            within: (!positions.is_empty()).then_some(within),
            predicate: Box::new(move |topic_partition, offset, dead_letter| {
                let position = (topic_partition.partition, offset);
                (positions.is_empty() || positions.contains(&position)) && matcher(dead_letter)
            }),
            since: None,
            until: None,
            max: Some(REDRIVE_MAX),
        }
    }
}

/// Matches the dead letters of the queue whose reason contains the text.
pub fn matcher(
    queue: Option<String>,
    reason: &str,
) -> impl Fn(&DeadLetter) -> bool + Send + Sync + 'static {
    let reason = reason.to_lowercase();
    move |dead_letter| {
        let is_of_queue = queue.is_none() || dead_letter.group == queue;
        is_of_queue && dead_letter.reason.to_lowercase().contains(&reason)
    }
}

/// The offset ranges of a topic from one dead letter on, in partition order.
pub fn ranges_from(topic: &TopicInfo, (first, offset): DeadLetterPosition) -> OffsetRanges {
    let indexes = topic.partitions.iter().map(|partition| partition.index);
    let ranges = indexes.filter(|index| *index >= first).map(|index| {
        let start = if index == first { offset } else { 0 };
        (TopicPartition::new(&*topic.name, index), start..i64::MAX)
    });
    ranges.collect_map()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dead_letter(queue: &str, reason: &str) -> DeadLetter {
        DeadLetter {
            group: Some(queue.to_owned()),
            topic_partition: TopicPartition::new("jobs", 0),
            topic_id: None,
            offset: 1,
            reason: reason.to_owned(),
            delivery_count: None,
            written_ms: 0,
            copy: None,
            is_unsigned: false,
            declared: None,
        }
    }

    #[test]
    fn selected_dead_letters_limit_the_scanned_ranges() {
        let fields = ["0:7", "2:9", "0:3", "x", "1:-1"];
        let fields = fields.map(|dead_letter| ("letter".to_owned(), dead_letter.to_owned()));
        let selection = Selection::read(&fields);
        assert!(!selection.is_empty());
        let choice = selection.to_filter(Some("mail".to_owned()), "dlq.jobs");
        let topic_partition = |partition| TopicPartition::new("dlq.jobs", partition);
        let within = OffsetRanges::from([(topic_partition(0), 3..8), (topic_partition(2), 9..10)]);
        assert_eq!(choice.within, Some(within));
        let is_selected = |offset, queue| {
            (choice.predicate)(&topic_partition(0), offset, &dead_letter(queue, "no"))
        };
        assert!(is_selected(3, "mail") && !is_selected(4, "mail") && !is_selected(3, "sms"));
    }

    #[test]
    fn selecting_all_must_be_explicit() {
        assert!(Selection::read(&[]).is_empty());
        let fields = [("all", "yes"), ("reason", " Timeout ")];
        let fields = fields.map(|(field, value)| (field.to_owned(), value.to_owned()));
        let selection = Selection::read(&fields);
        assert!(!selection.is_empty());
        let choice = selection.to_filter(None, "dlq.jobs");
        let is_selected = |reason| {
            let topic_partition = TopicPartition::new("dlq.jobs", 5);
            (choice.predicate)(&topic_partition, 4, &dead_letter("any", reason))
        };
        assert!(choice.within.is_none() && is_selected("a timeout") && !is_selected("full"));
    }
}
