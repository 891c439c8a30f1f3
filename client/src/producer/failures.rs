//! Counts failed records, and keeps the failures that the next flush must report.

use super::outcome::BatchError;
use crate::error::Error;

/// The list of failed batches is first pruned at this length.
const PRUNE_LENGTH_MIN: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Failures {
    /// The number of failed records since the producer was created.
    pub records: u64,
    /// The first error since the producer was created.
    pub first: Option<Error>,
    /// The batches that have failed since the last flush, oldest first.
    since_flush: Vec<FailedBatch>,
    /// The length of `since_flush` after it was last pruned.
    pruned_length: usize,
}

#[derive(Debug)]
struct FailedBatch {
    error: BatchError,
    records: usize,
}

impl FailedBatch {
    fn is_unreported(&self) -> bool {
        self.error.reported_records() < self.records
    }
}

impl Failures {
    pub(super) fn record(&mut self, error: &BatchError, records: usize) {
        self.records += records as u64;
        self.first.get_or_insert_with(|| error.error.clone());
        if self.since_flush.len() >= PRUNE_LENGTH_MIN.max(2 * self.pruned_length) {
            self.prune();
        }
        let error = error.clone();
        self.since_flush.push(FailedBatch { error, records });
    }

    /// Removes the failures that no flush can return, so that a producer that is never flushed does
    /// not grow: those that were reported, and those after one that can no longer be reported.
    fn prune(&mut self) {
        // A delivery may be awaited and dropped at any time, so the order of these checks matters.
        let is_final = |batch: &FailedBatch| !batch.error.has_deliveries() && batch.is_unreported();
        if let Some(position) = self.since_flush.iter().position(is_final) {
            self.since_flush.truncate(position + 1);
        }
        self.since_flush.retain(FailedBatch::is_unreported);
        self.pruned_length = self.since_flush.len();
    }

    /// Returns the first failure since the previous call that no delivery has reported.
    pub(super) fn take_unreported(&mut self) -> Option<Error> {
        self.pruned_length = 0;
        let mut failed = std::mem::take(&mut self.since_flush).into_iter();
        let first = failed.find(FailedBatch::is_unreported)?;
        Some(first.error.error)
    }
}

#[cfg(test)]
mod tests {
    use super::super::outcome::BatchResult;
    use super::*;
    use crate::ErrorCode;
    use proptest::prelude::*;

    /// What the caller does with the deliveries of a failed batch of two records.
    #[derive(Debug, Clone, Copy, PartialEq)]
    enum Use {
        AwaitBoth,
        AwaitOneTwice,
        AwaitBothLater,
        Keep,
        Drop,
    }

    fn fail(failures: &mut Failures, number: usize) -> BatchResult {
        let error = BatchError::from(Error::broker("produce", ErrorCode(number as i16 + 1)));
        failures.record(&error, 2);
        BatchResult::Whole(Err(error))
    }

    fn await_records(result: &BatchResult, indexes: [i32; 2]) {
        for index in indexes {
            result.for_record(index).unwrap_err();
        }
    }

    proptest! {
        #[test]
        fn a_flush_gets_the_first_failure_that_was_not_awaited(
            uses in prop::collection::vec(prop_oneof![
                20 => Just(Use::AwaitBoth),
                20 => Just(Use::AwaitBothLater),
                1 => Just(Use::AwaitOneTwice),
                1 => Just(Use::Keep),
                1 => Just(Use::Drop),
            ], 0..80),
        ) {
            let mut failures = Failures::default();
            let mut kept = Vec::new();
            for (number, &usage) in uses.iter().enumerate() {
                let result = fail(&mut failures, number);
                match usage {
                    Use::AwaitBoth => await_records(&result, [0, 1]),
                    Use::AwaitOneTwice => await_records(&result, [1, 1]),
                    Use::AwaitBothLater | Use::Keep => kept.push((usage, result)),
                    Use::Drop => {}
                }
            }
            for (_, result) in kept.iter().filter(|(usage, _)| *usage == Use::AwaitBothLater) {
                await_records(result, [0, 1]);
            }
            let is_awaited = |usage: &Use| matches!(usage, Use::AwaitBoth | Use::AwaitBothLater);
            let first = uses.iter().position(|usage| !is_awaited(usage));
            let expected = first.map(|number| ErrorCode(number as i16 + 1));
            prop_assert_eq!(failures.take_unreported().and_then(|error| error.code()), expected);
            prop_assert!(failures.take_unreported().is_none());
            prop_assert_eq!(failures.records, 2 * uses.len() as u64);
        }
    }

    #[test]
    fn a_producer_that_is_never_flushed_does_not_grow() {
        for is_awaited in [true, false] {
            let mut failures = Failures::default();
            for number in 0..1_000 {
                let result = fail(&mut failures, number);
                if is_awaited {
                    await_records(&result, [0, 1]);
                }
            }
            assert!(failures.since_flush.len() <= PRUNE_LENGTH_MIN);
        }
    }
}
