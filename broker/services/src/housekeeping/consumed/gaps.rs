//! Finds the finished records behind an unfinished one, which the log start offset cannot pass.
//!
//! Each replica has the share groups' progress, and decides for itself. It keeps one sample, so
//! records are removed after one to two times their retention.

use std::time::Duration;
use tidelog_storage::log::{OffsetSet, PartitionLog};
use tokio::time::Instant;

/// The offsets that have been finished at every check since a time.
pub struct Sample {
    since: Instant,
    finished: OffsetSet,
    /// The first unfinished offset at that time.
    first_unfinished: i64,
}

impl Sample {
    /// Returns the next sample, and the previous one if it has become `kept` old.
    fn advance(previous: Option<Sample>, new: Sample, kept: Duration) -> (Sample, Option<Sample>) {
        let Some(mut previous) = previous else {
            return (new, None);
        };
        previous.finished = previous.finished.intersection(&new.finished);
        match new.since - previous.since >= kept {
            true => (new, Some(previous)),
            false => (previous, None),
        }
    }
}

/// Returns the next sample, and the offsets that the cleaner should remove, unless a consumer group
/// needs them. Closes the active segment if most of it has been finished for `kept`.
pub fn check(
    log: &PartitionLog,
    previous: Option<Sample>,
    (now, kept): (Instant, Duration),
    is_urgent: bool,
) -> (Sample, Option<OffsetSet>) {
    let first_unfinished = log.finished_offset().unwrap_or(0);
    let new = Sample {
        since: now,
        finished: log.finished_offsets(),
        first_unfinished,
    };
    let (next, old) = Sample::advance(previous, new, kept);
    let removable = old.map(|old| {
        log.roll_if_finished(&old.finished);
        // While the queue advances, whole segments are deleted without being rewritten. A replica
        // that is short of space cannot wait for its leader to do that.
        let is_stuck =
            old.first_unfinished == first_unfinished && first_unfinished < log.log_end_offset();
        let from = if is_stuck || is_urgent {
            0
        } else {
            first_unfinished
        };
        old.finished.clipped(from..i64::MAX)
    });
    (next, removable.filter(|found| log.is_removal_due(found)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_offsets_that_stay_finished_for_the_retention_are_removable() {
        let (zero, mut sample) = (Instant::now(), None);
        let set = |end: i64| OffsetSet::new(std::iter::once(1..end));
        // The group goes back to offset 5 in between.
        for (second, end, expected) in [
            (0, 10, None),
            (4, 5, None),
            (9, 20, None),
            (10, 30, Some(5)),
            (19, 40, None),
            (21, 50, Some(30)),
        ] {
            let new = Sample {
                since: zero + Duration::from_secs(second),
                finished: set(end),
                first_unfinished: 0,
            };
            let (next, old) = Sample::advance(sample, new, Duration::from_secs(10));
            assert_eq!(old.map(|old| old.finished), expected.map(set), "{second}");
            sample = Some(next);
        }
    }
}
