//! The results of the recent calls that have deleted or trimmed records.
//!
//! A call is repeated if its reply is lost in an election. The repetition has no effect, and gets the
//! count of the first attempt.

use super::{DeletedRange, DeletedRecords, Deletion};
use crate::ids::Offset;
use std::ops::Range;

const RESULTS_KEPT: usize = 4096;
/// The oldest results are forgotten in groups of this size.
const FORGOTTEN_TOGETHER: usize = 512;

/// The call that has caused a [`Deletion`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RemovalCall {
    /// The same for all attempts.
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    #[prost(int64, tag = "2")]
    pub time_ms: i64,
    /// The new log start of a trim, which the leader proposes next. It is 0 for other calls.
    #[prost(int64, tag = "3")]
    pub trim_below: Offset,
    /// The offsets below `trim_below` that are markers or aborted records.
    #[prost(message, repeated, tag = "4")]
    pub gaps: Vec<DeletedRange>,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
struct CallResult {
    #[prost(fixed64, tag = "1")]
    id: u64,
    #[prost(int64, tag = "2")]
    time_ms: i64,
    #[prost(uint64, tag = "3")]
    count: u64,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Removals {
    #[prost(message, repeated, tag = "1")]
    results: Vec<CallResult>,
    /// The records below this offset count as removed, even if the log start has not followed yet.
    #[prost(int64, tag = "2")]
    pub trimmed_below: Offset,
    /// The time of the last call whose result has been forgotten.
    #[prost(int64, tag = "3")]
    pub forgotten_ms: i64,
}

/// Counts the offsets of a range that are not deleted.
fn remaining(deleted: &DeletedRecords, offsets: Range<Offset>) -> i64 {
    match offsets.is_empty() {
        true => 0,
        false => offsets.end - offsets.start - deleted.count_within(offsets),
    }
}

impl Removals {
    /// Returns the number of records that a recent call has removed.
    pub fn count_of(&self, id: u64) -> Option<u64> {
        self.results
            .iter()
            .rfind(|it| it.id == id)
            .map(|it| it.count)
    }

    /// Applies a deletion unless it repeats a call, and returns the number of removed records.
    pub(super) fn apply(&mut self, deleted: &mut DeletedRecords, deletion: &Deletion) -> u64 {
        let Some(call) = &deletion.call else {
            return deleted.apply(deletion);
        };
        if let Some(count) = self.count_of(call.id) {
            return count;
        }
        let start = self.trimmed_below.max(deletion.log_start);
        let within = |ranges: &[DeletedRange]| -> i64 {
            ranges
                .iter()
                .map(|it| remaining(deleted, it.start.max(start)..it.end))
                .sum()
        };
        let trimmed = remaining(deleted, start..call.trim_below) - within(&call.gaps);
        let count = (trimmed + within(&deletion.ranges)).max(0) as u64;
        if !deletion.ranges.is_empty() {
            deleted.apply(deletion);
        }
        self.trimmed_below = start.max(call.trim_below);
        if self.results.len() >= RESULTS_KEPT + FORGOTTEN_TOGETHER {
            self.forgotten_ms = self.results[FORGOTTEN_TOGETHER - 1].time_ms;
            self.results.drain(..FORGOTTEN_TOGETHER);
        }
        self.results.push(CallResult {
            id: call.id,
            time_ms: call.time_ms,
            count,
        });
        count
    }
}

#[cfg(test)]
mod tests {
    use super::super::{ShareChange, Shares};
    use super::*;

    fn change(id: u64, deleted: Range<Offset>, trim_below: Offset) -> ShareChange {
        let gap = DeletedRange { start: 0, end: 1 };
        ShareChange::DeleteRecords(Deletion {
            ranges: vec![DeletedRange {
                start: deleted.start,
                end: deleted.end,
            }],
            call: Some(RemovalCall {
                id,
                time_ms: id as i64,
                trim_below,
                gaps: Vec::from_iter((trim_below > 0).then_some(gap)),
            }),
            ..Deletion::default()
        })
    }

    #[test]
    fn each_record_counts_for_one_call_across_repetitions_and_restarts() {
        let mut shares = Shares::default();
        for (change, count) in [
            (change(1, 2..4, 0), 2),
            (change(2, 0..0, 6), 3),
            (change(1, 2..4, 0), 2),
            // The repetition of a trim with a limit asks for a later start.
            (change(2, 0..0, 12), 3),
            (change(3, 5..7, 0), 1),
            (change(4, 0..0, 8), 1),
        ] {
            let change = ShareChange::from_bytes(&change.to_bytes()).unwrap();
            assert_eq!(shares.apply(1, &change), Some(count));
            shares = Shares::from_records(&shares.to_records()).unwrap();
        }
        assert_eq!(shares.removals.trimmed_below, 8);
        assert_eq!(shares.groups().count(), 0);
    }

    #[test]
    fn the_oldest_results_are_forgotten_noticeably() {
        let mut shares = Shares::default();
        for id in 1..5000 {
            shares.apply(id, &change(id, 0..1, 0));
        }
        let removals = &shares.removals;
        assert_eq!(removals.forgotten_ms, 512);
        assert_eq!(
            (removals.count_of(512), removals.count_of(513)),
            (None, Some(0))
        );
    }
}
