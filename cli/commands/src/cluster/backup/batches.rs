//! Splits topics into the batches that a backup or a restore handles together.
//!
//! The topics of a batch share their requests, and so their waits for elections, commits and syncs.

/// Bounds the files that a backup has open, and the elections for which one request waits.
const PARTITIONS_MAX: usize = 128;
/// The number of groups whose requests are in flight together.
pub const CONCURRENT_GROUPS: usize = 16;

/// Keeps the order. A topic that exceeds [`PARTITIONS_MAX`] is a batch of its own.
pub fn split<T>(mut topics: &[T], partitions: impl Fn(&T) -> usize) -> Vec<&[T]> {
    let mut batches = Vec::new();
    while !topics.is_empty() {
        let mut total = 0;
        let fitting = topics.iter().take_while(|topic| {
            total += partitions(topic);
            total <= PARTITIONS_MAX
        });
        let (batch, rest) = topics.split_at(fitting.count().max(1));
        batches.push(batch);
        topics = rest;
    }
    batches
}

/// Names a batch in an error.
pub fn describe<'a>(mut names: impl Iterator<Item = &'a String>) -> String {
    let first = names.next().map_or("", String::as_str);
    match names.last() {
        Some(last) => format!("topics {first:?} to {last:?}"),
        None => format!("topic {first:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_has_one_topic_or_a_bounded_number_of_partitions() {
        let batches = split(&[100, 28, 1, 500, 2, 3], |partitions| *partitions);
        assert_eq!(batches, [&[100, 28][..], &[1], &[500], &[2, 3]]);
        assert!(split(&[], |partitions: &usize| *partitions).is_empty());
    }
}
