//! Bounds the memory of the HTTP requests that an adapter reads and serves.
//!
//! A body is charged as it arrives. A request that finds no room is refused at once, and its refusal
//! ends the slow uploads, so that the client's retry succeeds.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout_at};

const BUDGET_BYTES: usize = 256 << 20;
/// A request of this size is not charged, and is therefore never refused.
const FREE_BYTES: usize = 16 << 10;
/// Only requests of this size, such as batches of acknowledgements, may use the reserve.
const SMALL_BYTES: usize = 256 << 10;
const RESERVE_BYTES: usize = 32 << 20;
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(60);
/// An upload is slow once it has taken this long.
const SLOW_UPLOAD: Duration = Duration::from_secs(2);

/// Why a request is not read. The client may repeat it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BudgetError {
    #[error("The broker has too many large requests in progress.")]
    Exhausted,
    #[error("The request did not arrive in time.")]
    TooSlow,
}

/// What all connections of an adapter share.
#[derive(Default)]
pub struct RequestBudget {
    used_bytes: AtomicUsize,
    refused: Notify,
}

impl RequestBudget {
    /// An empty charge for a request whose upload begins now.
    pub fn begin(self: &Arc<Self>) -> Charge {
        Charge {
            budget: self.clone(),
            bytes: 0,
            free_bytes: FREE_BYTES,
            began: Instant::now(),
        }
    }

    /// Like [`RequestBudget::begin`], for a connection with many concurrent requests. Every byte is
    /// charged, because the limit on connections does not bound them.
    pub fn begin_multiplexed(self: &Arc<Self>) -> Charge {
        let mut charge = self.begin();
        charge.free_bytes = 0;
        charge
    }
}

/// One request's part of the budget. Dropping it returns the bytes.
pub struct Charge {
    budget: Arc<RequestBudget>,
    bytes: usize,
    free_bytes: usize,
    began: Instant,
}

impl Charge {
    /// Sets the number of bytes that the request has in memory. Only an increase can fail.
    pub fn resize(&mut self, bytes: usize) -> Result<(), BudgetError> {
        let bytes = if bytes > self.free_bytes { bytes } else { 0 };
        if bytes == self.bytes {
            return Ok(());
        }
        let limit = BUDGET_BYTES
            - if bytes > SMALL_BYTES {
                RESERVE_BYTES
            } else {
                0
            };
        let resized =
            |used: usize| Some(used - self.bytes + bytes).filter(|new| *new <= limit.max(used));
        if self
            .budget
            .used_bytes
            .fetch_update(Relaxed, Relaxed, resized)
            .is_err()
        {
            self.budget.refused.notify_waiters();
            return Err(BudgetError::Exhausted);
        }
        self.bytes = bytes;
        Ok(())
    }

    /// Restarts the deadline, for the next message of a stream.
    pub fn restart(&mut self) {
        self.began = Instant::now();
    }

    /// Waits for the next part of the body, unless the upload is too slow.
    pub async fn read<T>(&self, part: impl Future<Output = T>) -> Result<T, BudgetError> {
        tokio::select! {
            biased;
            part = part => Ok(part),
            () = self.expired() => Err(BudgetError::TooSlow),
        }
    }

    async fn expired(&self) {
        let deadline = self.began + UPLOAD_TIMEOUT;
        if self.bytes == 0 {
            return sleep_until(deadline).await;
        }
        sleep_until(self.began + SLOW_UPLOAD).await;
        let _ = timeout_at(deadline, self.budget.refused.notified()).await;
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        let _ = self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::pending;
    use tokio::time::sleep;

    fn charge(budget: &Arc<RequestBudget>, bytes: usize) -> Result<Charge, BudgetError> {
        let mut charge = budget.begin();
        charge.resize(bytes).map(|()| charge)
    }

    #[test]
    fn large_requests_leave_room_for_small_ones() {
        let budget = &Arc::default();
        let mut large = charge(budget, BUDGET_BYTES - RESERVE_BYTES).unwrap();
        assert!(charge(budget, SMALL_BYTES + 1).is_err());
        let small = Vec::from_iter(std::iter::from_fn(|| charge(budget, SMALL_BYTES).ok()));
        assert_eq!(small.len(), RESERVE_BYTES / SMALL_BYTES);
        assert!(charge(budget, FREE_BYTES).is_ok() && charge(budget, FREE_BYTES + 1).is_err());
        assert!(budget.begin_multiplexed().resize(1).is_err());
        assert_eq!(large.resize(large.bytes - 1), Ok(()));
        drop((large, small));
        assert_eq!(budget.used_bytes.load(Relaxed), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_ends_only_the_uploads_that_are_slow_and_charged() {
        let budget = &Arc::default();
        for (bytes, refused_after, expected) in [
            (SMALL_BYTES, SLOW_UPLOAD * 2, SLOW_UPLOAD * 2),
            (SMALL_BYTES, SLOW_UPLOAD / 2, UPLOAD_TIMEOUT),
            (FREE_BYTES, SLOW_UPLOAD * 2, UPLOAD_TIMEOUT),
        ] {
            let stalled = charge(budget, bytes).unwrap();
            let (read, ()) = tokio::join!(stalled.read(pending::<()>()), async {
                sleep(refused_after).await;
                assert!(charge(budget, BUDGET_BYTES).is_err());
            });
            assert_eq!(
                (read, stalled.began.elapsed()),
                (Err(BudgetError::TooSlow), expected)
            );
        }
    }
}
