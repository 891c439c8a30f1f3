//! How many dead letters come back, and in which way.

use super::ground::{Risk, Way};
use super::letter::Letter;
use std::collections::{BTreeMap, BTreeSet};

/// Reasons may have numbers in them, and no two be alike.
const ROWS_MAX: usize = 50;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// Handed out again from their topics.
    pub again: u64,
    /// Written once more.
    pub copied: u64,
    /// Nobody has them any more.
    pub gone: u64,
}

impl Counts {
    #[must_use]
    pub fn total(&self) -> u64 {
        self.again + self.copied + self.gone
    }
}

/// Whose letters they are, and why they are there.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Row {
    /// None for those of consumer groups.
    pub queue: Option<String>,
    pub topic: String,
    pub reason: String,
}

#[derive(Debug, Default)]
pub struct Report {
    pub rows: BTreeMap<Row, Counts>,
    /// Topics to which copies go for one queue: their consumer groups get them, too.
    pub copied_for_queues: BTreeSet<String>,
    /// Topics to which copies go for all who read them.
    pub copied_for_all: BTreeSet<String>,
    /// Letters that stay, by queues that are gone or have not started in the record's partition.
    pub stay: BTreeMap<String, u64>,
    /// Letters that only a forced redrive returns, by target topic and risk.
    pub skipped: BTreeMap<(String, Risk), u64>,
}

impl Report {
    /// Copies go to `topic`.
    pub(super) fn count(&mut self, letter: &Letter, way: Way, topic: String) {
        match way {
            Way::Again => self.row(letter).again += 1,
            Way::CopyForQueue => {
                self.row(letter).copied += 1;
                self.copied_for_queues.insert(topic);
            }
            Way::CopyForAll => {
                self.row(letter).copied += 1;
                self.copied_for_all.insert(topic);
            }
            Way::Gone => self.row(letter).gone += 1,
            Way::Stay => {
                let group = letter.group.clone().unwrap_or_default();
                *self.stay.entry(group).or_default() += 1;
            }
            Way::Skip(risk) => *self.skipped.entry((topic, risk)).or_default() += 1,
        }
    }

    fn row(&mut self, letter: &Letter) -> &mut Counts {
        let mut row = Row {
            queue: letter.group.clone(),
            topic: letter.place.topic.to_string(),
            reason: letter.reason.clone(),
        };
        if self.rows.len() >= ROWS_MAX && !self.rows.contains_key(&row) {
            row.reason = "(others)".to_owned();
        }
        self.rows.entry(row).or_default()
    }

    /// All letters that are dealt with.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.rows.values().map(Counts::total).sum()
    }

    /// Those of them whose records come back.
    #[must_use]
    pub fn back(&self) -> u64 {
        let counts = self.rows.values();
        counts.map(|counts| counts.again + counts.copied).sum()
    }
}
