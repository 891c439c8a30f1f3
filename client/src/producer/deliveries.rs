//! Tracks the outcome of every record in a long sequence.

use super::Delivery;
use super::outcome::BatchResult;
use crate::error::{Error, Result};
use futures_util::FutureExt;
use std::collections::VecDeque;

/// Reports the outcomes of many records in the order in which they were sent. Consecutive records
/// of a batch share one entry, so millions can be tracked.
///
/// ```no_run
/// # async fn example(producer: tidelog_client::Producer) -> tidelog_client::Result<()> {
/// use tidelog_client::{Deliveries, Record};
///
/// let mut deliveries = Deliveries::default();
/// for number in 0..1_000_000 {
///     deliveries.push(producer.send(Record::new("numbers", number.to_string())).await?);
///     while let Some((records, outcome)) = deliveries.next_known() {
///         // This many more records were written or rejected.
/// #       let _ = (records, outcome);
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Default)]
pub struct Deliveries {
    runs: VecDeque<Run>,
    /// The result of the first run's batch, once it is known.
    result: Option<BatchResult>,
}

/// Consecutive records of one batch.
#[derive(Debug)]
struct Run {
    first: Delivery,
    count: i32,
}

impl Deliveries {
    /// Tracks another record, which must have been sent after those already tracked.
    pub fn push(&mut self, delivery: Delivery) {
        match self.runs.back_mut() {
            Some(run)
                if run.first.index + run.count == delivery.index
                    && run.first.outcome.ptr_eq(&delivery.outcome) =>
            {
                run.count += 1;
            }
            _ => self.runs.push_back(Run {
                first: delivery,
                count: 1,
            }),
        }
    }

    /// Removes the oldest tracked records and returns their count and outcome. Returns `None` while
    /// that outcome is unknown, even if later records have completed.
    pub fn next_known(&mut self) -> Option<(u64, Result<()>)> {
        let run = self.runs.front_mut()?;
        if self.result.is_none() {
            let known = (&mut run.first.outcome).now_or_never()?;
            // The sender task ended before completing the batch.
            self.result =
                Some(known.unwrap_or_else(|_| BatchResult::Whole(Err(Error::Closed.into()))));
        }
        let (count, outcome) = match self.result.as_ref()? {
            BatchResult::Whole(Ok(_)) => (run.count, Ok(())),
            // Each record may have its own error.
            result => (1, result.for_record(run.first.index).map(drop)),
        };
        run.first.index += count;
        run.count -= count;
        if run.count == 0 {
            self.runs.pop_front();
            self.result = None;
        }
        Some((u64::try_from(count).unwrap_or(0), outcome))
    }
}

#[cfg(test)]
mod tests {
    use super::super::outcome::{BatchError, Notifier, Outcome, Written};
    use super::*;
    use crate::error::ErrorCode;
    use std::collections::BTreeMap;

    fn delivery(outcome: &Outcome, index: i32) -> Delivery {
        Delivery {
            outcome: outcome.clone(),
            partition: 0,
            index,
        }
    }

    /// Returns the outcomes known so far: record counts, with the error code if they were rejected.
    fn known(deliveries: &mut Deliveries) -> Vec<(u64, Option<ErrorCode>)> {
        let mut known = Vec::new();
        while let Some((records, outcome)) = deliveries.next_known() {
            known.push((records, outcome.err().and_then(|error| error.code())));
        }
        known
    }

    #[test]
    fn consecutive_records_share_an_entry_and_are_reported_in_order() {
        let (first, of_first) = Notifier::new();
        let (second, of_second) = Notifier::new();
        let mut deliveries = Deliveries::default();
        for (outcome, index) in [
            (&of_first, 0),
            (&of_first, 1),
            (&of_second, 0),
            (&of_first, 2),
            (&of_first, 3),
        ] {
            deliveries.push(delivery(outcome, index));
        }
        assert_eq!(deliveries.runs.len(), 3);
        second.notify(0, Ok(Written::default()));
        assert_eq!(known(&mut deliveries), []);
        first.notify(0, Ok(Written::default()));
        assert_eq!(known(&mut deliveries), [(2, None), (1, None), (2, None)]);
        assert!(deliveries.runs.is_empty());
    }

    #[test]
    fn an_invalid_record_has_its_own_error() {
        let (notifier, outcome) = Notifier::new();
        let mut deliveries = Deliveries::default();
        (0..3).for_each(|index| deliveries.push(delivery(&outcome, index)));
        let rejected = |code| Error::broker("produce", code);
        let record_errors = BTreeMap::from([(1, rejected(ErrorCode::INVALID_TIMESTAMP))]);
        let batch_error =
            BatchError::with_record_errors(rejected(ErrorCode::INVALID_RECORD), record_errors);
        notifier.notify(0, Err(batch_error));
        let (other, own) = (ErrorCode::INVALID_RECORD, ErrorCode::INVALID_TIMESTAMP);
        let expected = [(1, Some(other)), (1, Some(own)), (1, Some(other))];
        assert_eq!(known(&mut deliveries), expected);
    }

    #[test]
    fn records_of_a_closed_producer_fail_as_closed() {
        let (notifier, outcome) = Notifier::new();
        let mut deliveries = Deliveries::default();
        deliveries.push(delivery(&outcome, 0));
        drop(notifier);
        assert!(matches!(
            deliveries.next_known(),
            Some((1, Err(Error::Closed)))
        ));
    }
}
