//! Formats sets of partitions compactly, as ranges.

use std::collections::BTreeMap;
use tidelog_client::TopicPartition;
use tidelog_values::cold::CollectMap as _;

/// `0–3, 7`.
pub fn spans(numbers: impl IntoIterator<Item = i32>) -> String {
    let mut numbers: Vec<i32> = numbers.into_iter().collect();
    numbers.sort_unstable();
    numbers.dedup();
    let runs = numbers.chunk_by(|before, after| before + 1 == *after);
    let runs = runs.map(|run| match run {
        [first, .., last] if run.len() > 2 => format!("{first}–{last}"),
        some => some
            .iter()
            .map(i32::to_string)
            .collect::<Vec<_>>()
            .join(", "),
    });
    runs.collect::<Vec<_>>().join(", ")
}

/// Each topic with its partitions formatted by [`spans`].
pub fn by_topic<'a>(
    partitions: impl IntoIterator<Item = &'a TopicPartition>,
) -> BTreeMap<&'a str, String> {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for partition in partitions {
        topics
            .entry(&partition.topic)
            .or_default()
            .push(partition.partition);
    }
    let topics = topics.into_iter();
    topics
        .map(|(topic, numbers)| (topic, spans(numbers)))
        .collect_map()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_numbers_form_a_range() {
        for (numbers, expected) in [
            (&[][..], ""),
            (&[4], "4"),
            (&[1, 0], "0, 1"),
            (&[7, 2, 0, 1, 3, 9], "0–3, 7, 9"),
        ] {
            assert_eq!(spans(numbers.iter().copied()), expected);
        }
    }
}
