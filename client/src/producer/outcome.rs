//! The result of a batch, and its delivery to the callers that wait for its records.

use crate::error::{Error, Result};
use futures_util::FutureExt;
use futures_util::future::Shared;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::oneshot;
use uuid::Uuid;

/// Where a batch was written.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Written {
    /// The topic ID in the response; nil if the request used the topic name or there was no
    /// response.
    pub topic_id: Uuid,
    pub base_offset: Option<i64>,
}

/// Why a batch was not written.
#[derive(Debug, Clone)]
pub(super) struct Refusal {
    pub error: Error,
    /// The errors of individual records by index, if the broker identified them.
    blamed: Arc<BTreeMap<i32, Error>>,
}

impl Refusal {
    pub(super) fn blaming(error: Error, blamed: BTreeMap<i32, Error>) -> Refusal {
        Refusal {
            error,
            blamed: Arc::new(blamed),
        }
    }
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Refusal {
        Refusal::blaming(error, BTreeMap::new())
    }
}

type Parts = BTreeMap<i32, Result<Written, Refusal>>;

/// The result for the records of a batch.
#[derive(Debug, Clone)]
pub(super) enum Fate {
    Whole(Result<Written, Refusal>),
    /// The batch was split: each part's result, keyed by the index of its first record.
    Parts(Arc<Parts>),
}

impl Fate {
    /// Returns the topic ID and offset of the record at `index`.
    pub(super) fn of_record(&self, index: i32) -> Result<(Uuid, Option<i64>)> {
        let (first, part) = match self {
            Fate::Whole(whole) => (0, whole),
            Fate::Parts(parts) => match parts.range(..=index).next_back() {
                Some((&first, part)) => (first, part),
                None => return Err(Error::Closed),
            },
        };
        let index = index - first;
        match part {
            Ok(written) => {
                let offset = written.base_offset.map(|base| base + i64::from(index));
                Ok((written.topic_id, offset))
            }
            Err(refusal) => {
                let own = refusal.blamed.get(&index);
                Err(own.unwrap_or(&refusal.error).clone())
            }
        }
    }

    /// # Errors
    /// Returns the first error if any part was not written.
    pub(super) fn check(&self) -> Result<()> {
        let check = |part: &Result<Written, Refusal>| match part {
            Ok(_) => Ok(()),
            Err(refusal) => Err(refusal.error.clone()),
        };
        match self {
            Fate::Whole(whole) => check(whole),
            Fate::Parts(parts) => parts.values().try_for_each(check),
        }
    }
}

/// Resolves when the results of all records of a batch are known.
pub(super) type Outcome = Shared<oneshot::Receiver<Fate>>;

/// Publishes a batch's result to its waiters. The parts of a split batch share one notifier.
#[derive(Debug, Clone)]
pub(super) struct Teller(Arc<Mutex<Untold>>);

#[derive(Debug)]
struct Untold {
    /// `None` once the result has been sent.
    sender: Option<oneshot::Sender<Fate>>,
    /// The number of parts without a result.
    open: usize,
    told: Parts,
}

impl Teller {
    pub(super) fn new() -> (Teller, Outcome) {
        let (sender, outcome) = oneshot::channel();
        let untold = Untold {
            sender: Some(sender),
            open: 1,
            told: Parts::new(),
        };
        (Teller(Arc::new(Mutex::new(untold))), outcome.shared())
    }

    /// Records that one part has been split into `parts` parts.
    pub(super) fn split(&self, parts: usize) {
        self.0.lock().open += parts - 1;
    }

    /// Records the result of the part that starts at record `first`. Returns `true` if it was the
    /// last part.
    pub(super) fn tell(&self, first: i32, part: Result<Written, Refusal>) -> bool {
        let mut untold = self.0.lock();
        untold.open -= 1;
        let fate = if untold.open == 0 && untold.told.is_empty() {
            Fate::Whole(part)
        } else {
            untold.told.insert(first, part);
            if untold.open > 0 {
                return false;
            }
            Fate::Parts(Arc::new(std::mem::take(&mut untold.told)))
        };
        if let Some(sender) = untold.sender.take() {
            // There may be no waiter.
            let _ = sender.send(fate);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ErrorCode;

    fn at(base_offset: i64) -> Result<Written, Refusal> {
        Ok(Written {
            topic_id: Uuid::nil(),
            base_offset: Some(base_offset),
        })
    }

    #[test]
    fn each_record_learns_of_the_part_that_it_went_in() {
        let (teller, outcome) = Teller::new();
        // Split into records 0 to 3, record 4, and the rest.
        teller.split(2);
        teller.split(2);
        assert!(!teller.tell(5, at(104)));
        assert!(!teller.tell(0, at(100)));
        assert!(outcome.peek().is_none() && outcome.clone().now_or_never().is_none());
        let refused = Error::broker("one", ErrorCode::MESSAGE_TOO_LARGE);
        assert!(teller.tell(4, Err(refused.into())));
        let fate = outcome.now_or_never().unwrap().unwrap();
        let offsets = (0..10).map(|index| fate.of_record(index).map_or(-1, |(_, o)| o.unwrap()));
        let expected = [100, 101, 102, 103, -1, 104, 105, 106, 107, 108];
        assert!(offsets.eq(expected));
        let code = fate.check().unwrap_err().code();
        assert_eq!(code, Some(ErrorCode::MESSAGE_TOO_LARGE));
    }

    #[test]
    fn a_batch_that_is_given_up_with_its_task_is_told_of() {
        let (teller, outcome) = Teller::new();
        teller.split(2);
        teller.tell(0, at(0));
        drop(teller);
        assert!(outcome.now_or_never().unwrap().is_err());
    }
}
