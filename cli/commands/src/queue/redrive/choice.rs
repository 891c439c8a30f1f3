//! The command-line options that select dead letters.

use crate::places::Places;
use crate::places::position::Position;
use clap::Args;
use tidelog_ops::letters::{self, Letter};

/// Options that select dead letters.
#[derive(Debug, Args)]
pub struct Choice {
    /// Only records from these source topics or partitions, as TOPIC or TOPIC:PARTITION,... Can be
    /// repeated
    #[arg(long, value_parser = crate::places::places)]
    topic: Vec<Places>,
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
    #[arg(value_parser = crate::places::position::position)]
    since: Option<Position>,
    /// Only dead letters before this position, in the same format as --since
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
    #[arg(value_parser = crate::places::position::position)]
    until: Option<Position>,
    /// Maximum number of dead letters
    #[arg(long, short = 'n', value_name = "N")]
    max_records: Option<u64>,
}

impl Choice {
    /// Builds the filter for one queue, or for all if `group` is `None`.
    pub fn of(self, group: Option<String>) -> letters::Choice {
        letters::Choice {
            since: self.since,
            until: self.until,
            within: None,
            max: self.max_records,
            fits: Box::new(move |_, _, letter| self.fits(group.as_deref(), letter)),
        }
    }

    fn fits(&self, group: Option<&str>, letter: &Letter) -> bool {
        let has_text = |text: &String| {
            let reason = letter.reason.to_lowercase();
            reason.contains(&text.to_lowercase())
        };
        let mut topics = self.topic.iter();
        (group.is_none() || letter.group.as_deref() == group)
            && (self.topic.is_empty() || topics.any(|places| places.contains(&letter.place)))
            && (self.offset.is_empty() || self.offset.contains(&letter.offset))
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
        choice: Choice,
    }

    #[test]
    fn letters_are_chosen_by_what_they_say() {
        let letter = Letter {
            group: Some("jobs".to_owned()),
            place: TopicPartition::new("orders", 1),
            topic_id: None,
            offset: 17,
            reason: "Timeout of the bank".to_owned(),
            tries: None,
            written_ms: 0,
            copy: None,
        };
        for (line, group, fits) in [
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
            assert_eq!(choice.fits(group, &letter), fits, "{line} {group:?}");
        }
        assert!(Line::try_parse_from(["redrive", "--offset", "5"]).is_err());
    }
}
