//! The totals of a budget, and the signals that all its accounts share.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed, Ordering::SeqCst};
use std::thread::available_parallelism;
use tokio::sync::{Notify, Semaphore};

/// [`Ledger::turnover`] is signalled after each charged part of this size.
const TURNOVER_BYTES: usize = 32 << 20;

pub(crate) struct Ledger {
    pub limit_bytes: usize,
    used_bytes: AtomicUsize,
    /// The part of `used_bytes` that connections and consumers take while they exist.
    pub lasting_bytes: AtomicUsize,
    /// The sum of all charges since the start, including those that are released. It wraps around.
    charged_bytes: AtomicUsize,
    /// The charges that are waiting.
    pub waiters: AtomicUsize,
    /// Wakes the first waiter of each queue.
    pub released: Notify,
    /// Wakes the task that reclaims memory.
    pub shortage: Notify,
    /// Wakes the task that waits in [`crate::Budget::turnover`].
    pub turnover: Notify,
    pub processors: usize,
    pub workers: Semaphore,
    pub waits: AtomicU64,
    pub refusals: AtomicU64,
    pub closures: AtomicU64,
}

impl Ledger {
    pub fn new(limit_bytes: usize) -> Ledger {
        let processors = available_parallelism().map_or(1, usize::from);
        Ledger {
            limit_bytes,
            used_bytes: AtomicUsize::new(0),
            lasting_bytes: AtomicUsize::new(0),
            charged_bytes: AtomicUsize::new(0),
            waiters: AtomicUsize::new(0),
            released: Notify::new(),
            shortage: Notify::new(),
            turnover: Notify::new(),
            processors,
            workers: Semaphore::new(processors.max(2)),
            waits: AtomicU64::new(0),
            refusals: AtomicU64::new(0),
            closures: AtomicU64::new(0),
        }
    }

    pub fn used_bytes(&self) -> usize {
        self.used_bytes.load(SeqCst)
    }

    pub fn has_free(&self, bytes: usize) -> bool {
        self.used_bytes() + bytes <= self.limit_bytes
    }

    pub fn add(&self, bytes: usize) {
        if self.used_bytes.fetch_add(bytes, SeqCst) + bytes > self.limit_bytes {
            self.shortage.notify_one();
        }
        if self.charged_bytes.fetch_add(bytes, Relaxed) % TURNOVER_BYTES + bytes >= TURNOVER_BYTES {
            self.turnover.notify_one();
        }
    }

    pub fn subtract(&self, bytes: usize) {
        self.used_bytes.fetch_sub(bytes, SeqCst);
        if self.waiters.load(SeqCst) > 0 {
            self.released.notify_waiters();
        }
    }

    pub fn is_short(&self) -> bool {
        self.waiters.load(SeqCst) > 0 || self.used_bytes() > self.limit_bytes
    }
}
