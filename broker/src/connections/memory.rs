//! The memory that all requests and responses of a broker share.
//!
//! A request takes from the pools in the order of the fields of [`RequestMemory`], so it never
//! waits for an earlier pool while it holds a later one.

mod pool;

pub use pool::{Lease, Pool, Reserve, SMALL_BYTES_MAX, UNCHARGED_BYTES};

use super::limits::Exceeded;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const AUTHENTICATION_BYTES: usize = 16 << 20;
const PROCESSING_BYTES: usize = 128 << 20;
/// The estimate for a request of about 2,000 elements.
const SMALL_PROCESSING_BYTES: usize = 1 << 20;
const RESPONSE_BYTES: usize = 384 << 20;

/// The pools of one broker.
pub struct RequestMemory {
    /// Messages of clients that have not authenticated yet.
    pub authentication: Pool,
    /// Requests as they arrive: `queued.max.request.bytes`.
    pub frames: Pool,
    /// An estimate of the memory needed to decode and handle requests.
    pub processing: Pool,
    /// Large responses, in bytes. Nothing waits for it: a response is allocated before it is
    /// measured, so waiting would not save memory.
    responses: Arc<Semaphore>,
    rejected_response: AtomicBool,
}

impl RequestMemory {
    pub fn new(queued_max_request_bytes: usize) -> RequestMemory {
        RequestMemory {
            authentication: Pool::new(AUTHENTICATION_BYTES),
            frames: Pool::new(queued_max_request_bytes),
            processing: Pool::new(PROCESSING_BYTES).with_small_bytes_max(SMALL_PROCESSING_BYTES),
            responses: Arc::new(Semaphore::new(RESPONSE_BYTES)),
            rejected_response: AtomicBool::new(false),
        }
    }

    /// Charges `bytes` of a response until the permit is dropped.
    ///
    /// # Errors
    /// Fails if that much memory is not free.
    pub fn for_response(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Exceeded> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let taken = self.responses.clone().try_acquire_many_owned(bytes);
        taken.map_err(|_| {
            self.rejected_response.store(true, Ordering::Relaxed);
            Exceeded::ResponseMemory
        })
    }

    /// Whether a request is waiting for memory, or a response was rejected since the last call.
    pub fn take_pressure(&self) -> bool {
        self.rejected_response.swap(false, Ordering::Relaxed)
            || self.frames.has_waiters()
            || self.processing.has_waiters()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[tokio::test]
    async fn a_fetch_of_many_partitions_does_not_wait_for_a_full_processing_pool() {
        let (pool, flooder) = (RequestMemory::new(1 << 20).processing, Reserve::default());
        let take = || tokio::task::unconstrained(pool.take(2 << 20, &flooder)).now_or_never();
        let _flood: Vec<Lease> = std::iter::from_fn(take).collect();
        let other = Reserve::default();
        assert!(pool.take(1000 * 512, &other).now_or_never().is_some());
    }
}
