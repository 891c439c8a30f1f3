//! The pool for the bytes of Kafka requests, `queued.max.request.bytes`. Requests take from it
//! incrementally, and only then wait for their share of the budget.
//!
//! Partly received requests could fill the pool and then wait for each other forever. So when the
//! pool is exhausted, one request of each size class may overdraw it and finish. Small requests
//! have such a slot on every connection, and medium ones for every user, so they never wait for
//! another user. Large requests leave a quarter of the pool to the others.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use tidelog_budget::{Account, SMALL_BYTES_MAX};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Requests up to this size take nothing from the pool.
pub const UNCHARGED_BYTES: usize = 4 << 10;
/// Larger requests are large. Producers send about 1 MiB at most by default.
const MEDIUM_BYTES_MAX: usize = 2 << 20;
/// Bytes per permit.
const PERMIT_BYTES: usize = 1024;

/// A memory pool shared by all connections.
pub struct Pool {
    /// In permits.
    capacity: usize,
    free: Arc<Semaphore>,
    /// Large requests take from this as well as from `free`.
    large_share: Arc<Semaphore>,
    medium_overdraft: Arc<Semaphore>,
    large_overdraft: Arc<Semaphore>,
    waiters: AtomicUsize,
    waits: AtomicU64,
}

/// The slots of a connection for requests that do not fit into the pool.
pub struct Reserve {
    small: Arc<Semaphore>,
    /// Shared by the user's connections.
    medium: Option<Arc<Semaphore>>,
}

impl Reserve {
    pub fn of(account: &Account) -> Reserve {
        Reserve {
            small: Arc::new(Semaphore::new(1)),
            medium: account.pool_slot(),
        }
    }
}

impl Default for Reserve {
    fn default() -> Self {
        Reserve::of(&Account::default())
    }
}

/// One request's share of a pool, released on drop.
#[derive(Debug, Default)]
pub struct Lease {
    taken: Option<OwnedSemaphorePermit>,
    large_share: Option<OwnedSemaphorePermit>,
    overdraft: Option<OwnedSemaphorePermit>,
}

impl Lease {
    fn permits(&self) -> usize {
        let taken = self.taken.as_ref();
        taken.map_or(0, OwnedSemaphorePermit::num_permits)
    }

    fn add(&mut self, taken: OwnedSemaphorePermit, large_share: Option<OwnedSemaphorePermit>) {
        for (held, more) in [
            (&mut self.taken, Some(taken)),
            (&mut self.large_share, large_share),
        ] {
            match (held, more) {
                (Some(held), Some(more)) => held.merge(more),
                (held @ None, more) => *held = more,
                (Some(_), None) => {}
            }
        }
    }
}

impl Pool {
    pub fn new(bytes: usize) -> Pool {
        let capacity = (bytes / PERMIT_BYTES).clamp(1, u32::MAX as usize);
        Pool {
            capacity,
            free: Arc::new(Semaphore::new(capacity)),
            large_share: Arc::new(Semaphore::new(large_share_of(capacity))),
            medium_overdraft: Arc::new(Semaphore::new(1)),
            large_overdraft: Arc::new(Semaphore::new(1)),
            waiters: AtomicUsize::new(0),
            waits: AtomicU64::new(0),
        }
    }

    /// Charges a whole request in advance, provided that half of the pool stays free. Its buffer
    /// then never has to grow, and bytes that were only announced hold half of the pool at most.
    pub fn try_take(&self, bytes: usize) -> Option<Lease> {
        let mut lease = Lease::default();
        if bytes <= UNCHARGED_BYTES {
            return Some(lease);
        }
        let permits = bytes.div_ceil(PERMIT_BYTES);
        if self.free.available_permits() < permits + self.capacity / 2 {
            return None;
        }
        let take = |from: &Arc<Semaphore>| from.clone().try_acquire_many_owned(permits as u32).ok();
        let large_share = match bytes > MEDIUM_BYTES_MAX {
            true => Some(take(&self.large_share)?),
            false => None,
        };
        lease.add(take(&self.free)?, large_share);
        Some(lease)
    }

    /// Waits until a whole request of `bytes` is charged.
    pub async fn take(&self, bytes: usize, reserve: &Reserve) -> Lease {
        if let Some(lease) = self.try_take(bytes) {
            return lease;
        }
        let mut lease = Lease::default();
        self.grow(&mut lease, bytes, bytes, reserve).await;
        lease
    }

    /// Waits until `lease` covers the first `bytes` of a request of `total_bytes`.
    pub async fn grow(
        &self,
        lease: &mut Lease,
        bytes: usize,
        total_bytes: usize,
        reserve: &Reserve,
    ) {
        let permits = bytes.div_ceil(PERMIT_BYTES);
        if lease.overdraft.is_some() || permits <= lease.permits() {
            return;
        }
        let is_large = total_bytes > MEDIUM_BYTES_MAX;
        let (overdraft, permits_max) = match total_bytes {
            _ if is_large => (&self.large_overdraft, large_share_of(self.capacity)),
            _ if total_bytes <= SMALL_BYTES_MAX => (&reserve.small, self.capacity),
            _ => (
                reserve.medium.as_ref().unwrap_or(&self.medium_overdraft),
                self.capacity,
            ),
        };
        let missing = permits - lease.permits();
        let from_pool = async {
            let large_share = match is_large {
                true => Some(acquire(&self.large_share, missing).await),
                false => None,
            };
            (acquire(&self.free, missing).await, large_share)
        };
        let _waiter = Waiter::among(&self.waiters);
        tokio::select! {
            biased;
            (taken, large_share) = from_pool, if permits <= permits_max => {
                lease.add(taken, large_share);
            }
            slot = acquire(overdraft, 1) => lease.overdraft = Some(slot),
            () = async {
                self.waits.fetch_add(1, Ordering::Relaxed);
                std::future::pending().await
            } => {}
        }
    }

    /// How often a request has had to wait.
    pub fn waits(&self) -> u64 {
        self.waits.load(Ordering::Relaxed)
    }

    /// Whether a request is waiting for memory.
    pub fn has_waiters(&self) -> bool {
        self.waiters.load(Ordering::Relaxed) > 0
    }
}

fn large_share_of(capacity: usize) -> usize {
    capacity - capacity / 4
}

async fn acquire(from: &Arc<Semaphore>, permits: usize) -> OwnedSemaphorePermit {
    let acquired = from.clone().acquire_many_owned(permits as u32).await;
    acquired.expect("the semaphores of a pool are never closed")
}

/// Counts a waiting request, also one whose wait is cancelled.
struct Waiter<'a>(&'a AtomicUsize);

impl Waiter<'_> {
    fn among(waiters: &AtomicUsize) -> Waiter<'_> {
        waiters.fetch_add(1, Ordering::Relaxed);
        Waiter(waiters)
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use futures_util::future::join_all;

    const MIB: usize = 1 << 20;

    fn take_now(pool: &Pool, bytes: usize) -> Option<Lease> {
        tokio::task::unconstrained(pool.take(bytes, &Reserve::default())).now_or_never()
    }

    /// Takes requests of `bytes` until the next one would have to wait.
    fn exhaust(pool: &Pool, bytes: usize) -> Vec<Lease> {
        std::iter::from_fn(|| take_now(pool, bytes)).collect()
    }

    #[tokio::test]
    async fn advance_charges_take_half_of_the_pool_at_most() {
        let pool = Pool::new(8 * MIB);
        let charged: Vec<_> = std::iter::from_fn(|| pool.try_take(MIB)).collect();
        assert_eq!(charged.len(), 4);
    }

    #[tokio::test]
    async fn smaller_requests_pass_while_larger_ones_wait() {
        let pool = Pool::new(16 * MIB);
        let large = exhaust(&pool, 4 * MIB);
        assert_eq!(large.len(), 3 + 1, "three quarters, and one overdraft");
        let reserve = Reserve::default();
        let mut waiting = Box::pin(pool.take(4 * MIB, &reserve));
        assert!((&mut waiting).now_or_never().is_none());
        assert!(pool.has_waiters());

        let medium = exhaust(&pool, MIB);
        assert_eq!(medium.len(), 4 + 1, "one quarter, and one overdraft");
        let small = || pool.take(SMALL_BYTES_MAX, &reserve).now_or_never();
        let first = small().expect("the connection's own reserve");
        assert!(small().is_none(), "one at a time");
        assert!(take_now(&pool, SMALL_BYTES_MAX).is_some(), "another client");
        drop(first);
        assert!(small().is_some());

        drop(large);
        waiting.await;
        assert!(!pool.has_waiters());
    }

    #[tokio::test]
    async fn partly_received_requests_that_exceed_the_pool_all_finish() {
        let pool = Pool::new(4 * MIB);
        let receive = async |total_bytes: usize| {
            let (mut lease, reserve) = (Lease::default(), Reserve::default());
            for part in 1..=16 {
                let bytes = total_bytes / 16 * part;
                pool.grow(&mut lease, bytes, total_bytes, &reserve).await;
                tokio::task::yield_now().await;
            }
        };
        let sizes = [SMALL_BYTES_MAX, MIB, 2 * MIB, 3 * MIB, 100 * MIB];
        let all = join_all(sizes.repeat(20).into_iter().map(receive));
        let finished = tokio::time::timeout(std::time::Duration::from_secs(60), all).await;
        assert!(finished.is_ok(), "the requests wait for each other");
        assert_eq!(pool.free.available_permits(), pool.capacity);
    }
}
