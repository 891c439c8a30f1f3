//! The command-line options that select dead letters.

use crate::partitions::PartitionSelector;
use crate::partitions::position::Position;
use clap::Args;
use tidelog_ops::dead_letters::{self, DeadLetter};

/// Options that select dead letters.
#[derive(Debug, Args)]
pub struct FilterOptions {
    /// Only records from these source topics or partitions, as TOPIC or TOPIC:PARTITION,... Can be
    /// repeated
    #[arg(long, value_parser = crate::partitions::parse_selector)]
    topic: Vec<PartitionSelector>,
    /// Only records with these source offsets, separated by commas
    #[arg(long, value_name = "N", value_delimiter = ',', requires = "topic")]
    #[arg(value_parser = clap::value_parser!(i64).range(0..))]
    offset: Vec<i64>,
    /// Only records whose dead-letter reason contains this text, ignoring case
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Only dead letters from this position on: a time such as 2026-12-20 or
    /// 2026-12-20T13:30:00+01:00, a duration ago such as 5m or 7d, -N for the last N of each
    /// partition, or an offset
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
    #[arg(value_parser = crate::partitions::position::position)]
    since: Option<Position>,
    /// Only dead letters before this position, in the same format as --since
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
    #[arg(value_parser = crate::partitions::position::position)]
    until: Option<Position>,
    /// Maximum number of dead letters
    #[arg(long, short = 'n', value_name = "N")]
    max_records: Option<u64>,
}

impl FilterOptions {
    /// Builds the filter for one queue, or for all if `group` is `None`.
    pub fn into_filter(self, group: Option<String>) -> dead_letters::DeadLetterFilter {
        dead_letters::DeadLetterFilter {
            since: self.since,
            until: self.until,
            within: None,
            max: self.max_records,
            predicate: Box::new(move |_, _, dead_letter| {
                self.matches(group.as_deref(), dead_letter)
            }),
        }
    }

    fn matches(&self, group: Option<&str>, dead_letter: &DeadLetter) -> bool {
        let has_text = |text: &String| {
            let reason = dead_letter.reason.to_lowercase();
            reason.contains(&text.to_lowercase())
        };
        let mut topics = self.topic.iter();
        (group.is_none() || dead_letter.group.as_deref() == group)
            && (self.topic.is_empty()
                || topics.any(|selector| selector.contains(&dead_letter.topic_partition)))
            && (self.offset.is_empty() || self.offset.contains(&dead_letter.offset))
            && self.reason.as_ref().is_none_or(has_text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use tidelog_client::TopicPartition;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        choice: FilterOptions,
    }

    #[test]
    fn dead_letters_are_filtered_by_their_fields() {
        let dead_letter = DeadLetter {
            group: Some("jobs".to_owned()),
            topic_partition: TopicPartition::new("orders", 1),
            topic_id: None,
            offset: 17,
            reason: "Timeout of the bank".to_owned(),
            delivery_count: None,
            written_ms: 0,
            copy: None,
            is_unsigned: false,
            declared: None,
        };
        for (line, group, expected) in [
            ("", None, true),
            ("", Some("jobs"), true),
            ("", Some("others"), false),
            ("--reason timeout", None, true),
            ("--reason full", None, false),
            ("--topic orders", None, true),
            ("--topic ord*:0", None, false),
            ("--topic x --topic orders:1 --offset 5,17", None, true),
            ("--topic orders --offset 5", None, false),
        ] {
            let words = ["redrive"].into_iter().chain(line.split_whitespace());
            let choice = Line::parse_from(words).choice;
            assert_eq!(
                choice.matches(group, &dead_letter),
                expected,
                "{line} {group:?}"
            );
        }
        assert!(Line::try_parse_from(["redrive", "--offset", "5"]).is_err());
    }
}
