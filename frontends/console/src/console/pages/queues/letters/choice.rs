//! The selection of dead letters in URLs and forms.

use std::collections::{BTreeMap, BTreeSet};
use tidelog_client::{TopicInfo, TopicPartition};
use tidelog_ops::letters::{Choice, Letter, Stretch};

/// Maximum number of dead letters per redrive; the rest need another one.
pub const AT_ONCE: u64 = 10_000;

/// The partition and offset of a dead letter in the dead-letter topic.
pub type Own = (i32, i64);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Chosen {
    /// Empty selects all that match `reason`.
    pub letters: BTreeSet<Own>,
    /// A case-insensitive substring of the reason.
    pub reason: String,
    /// Selects all. This must be explicit, because an empty selection is probably a mistake.
    pub all: bool,
    /// Also redrive dead letters that could harm other records.
    pub force: bool,
}

/// Parses `PARTITION:OFFSET`.
pub fn own(text: &str) -> Option<Own> {
    let (partition, offset) = text.split_once(':')?;
    let own = (partition.parse().ok()?, offset.parse().ok()?);
    (own.0 >= 0 && (0..i64::MAX).contains(&own.1)).then_some(own)
}

impl Chosen {
    pub fn read(given: &[(String, String)]) -> Chosen {
        let mut chosen = Chosen::default();
        for (field, value) in given {
            match &**field {
                "letter" => chosen.letters.extend(own(value)),
                "reason" => chosen.reason = value.trim().to_owned(),
                "force" => chosen.force = value == "yes",
                "all" => chosen.all = value == "yes",
                _ => {}
            }
        }
        chosen
    }

    pub fn is_empty(&self) -> bool {
        self.letters.is_empty() && !self.all
    }

    /// Builds the filter for one queue's dead letters in `topic`, or for all of them.
    pub fn of(&self, queue: Option<String>, topic: &str) -> Choice {
        let mut within = Stretch::new();
        for &(partition, offset) in &self.letters {
            let place = TopicPartition::new(topic, partition);
            let range = within.entry(place).or_insert(offset..offset + 1);
            range.end = offset + 1;
        }
        let letters = self.letters.clone();
        let fits = fits(queue, &self.reason);
        Choice {
            within: (!letters.is_empty()).then_some(within),
            fits: Box::new(move |place, offset, letter| {
                let own = (place.partition, offset);
                (letters.is_empty() || letters.contains(&own)) && fits(letter)
            }),
            since: None,
            until: None,
            max: Some(AT_ONCE),
        }
    }
}

/// Matches the dead letters of the queue whose reason contains the text.
pub fn fits(
    queue: Option<String>,
    reason: &str,
) -> impl Fn(&Letter) -> bool + Send + Sync + 'static {
    let reason = reason.to_lowercase();
    move |letter| {
        let is_of_queue = queue.is_none() || letter.group == queue;
        is_of_queue && letter.reason.to_lowercase().contains(&reason)
    }
}

/// The offset ranges of a topic from one dead letter on, in partition order.
pub fn from(topic: &TopicInfo, (first, offset): Own) -> Stretch {
    let indexes = topic.partitions.iter().map(|partition| partition.index);
    let ranges = indexes.filter(|index| *index >= first).map(|index| {
        let start = if index == first { offset } else { 0 };
        (TopicPartition::new(&*topic.name, index), start..i64::MAX)
    });
    ranges.collect::<BTreeMap<_, _>>()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn letter(queue: &str, reason: &str) -> Letter {
        Letter {
            group: Some(queue.to_owned()),
            place: TopicPartition::new("jobs", 0),
            topic_id: None,
            offset: 1,
            reason: reason.to_owned(),
            tries: None,
            written_ms: 0,
            copy: None,
        }
    }

    #[test]
    fn some_letters_are_looked_for_where_they_are() {
        let given = ["0:7", "2:9", "0:3", "x", "1:-1"];
        let given = given.map(|letter| ("letter".to_owned(), letter.to_owned()));
        let chosen = Chosen::read(&given);
        assert!(!chosen.is_empty());
        let choice = chosen.of(Some("mail".to_owned()), "dlq.jobs");
        let place = |partition| TopicPartition::new("dlq.jobs", partition);
        let within = Stretch::from([(place(0), 3..8), (place(2), 9..10)]);
        assert_eq!(choice.within, Some(within));
        let is_meant = |offset, queue| (choice.fits)(&place(0), offset, &letter(queue, "no"));
        assert!(is_meant(3, "mail") && !is_meant(4, "mail") && !is_meant(3, "sms"));
    }

    #[test]
    fn all_are_meant_only_when_it_is_said() {
        assert!(Chosen::read(&[]).is_empty());
        let given = [("all", "yes"), ("reason", " Timeout ")];
        let given = given.map(|(field, value)| (field.to_owned(), value.to_owned()));
        let chosen = Chosen::read(&given);
        assert!(!chosen.is_empty());
        let choice = chosen.of(None, "dlq.jobs");
        let is_meant = |reason| {
            let place = TopicPartition::new("dlq.jobs", 5);
            (choice.fits)(&place, 4, &letter("any", reason))
        };
        assert!(choice.within.is_none() && is_meant("a timeout") && !is_meant("full"));
    }
}
