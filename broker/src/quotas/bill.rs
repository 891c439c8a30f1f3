//! What one request takes of its client's quotas.

use super::account::Account;
use super::ledger::{Beyond, Charged, Ledger};
use super::quota::Quota;
use crate::acl::Principal;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Hundredths of a thread in the nanoseconds of a second.
const PERCENT_A_NANOSECOND: f64 = 100.0 / 1e9;

/// Whoever answers the request charges to it.
pub struct Bill {
    ledger: Arc<Ledger>,
    user: Principal,
    client: String,
    /// The longest pause of all that was charged.
    pause_ms: AtomicU64,
}

impl Bill {
    pub(super) fn new(ledger: Arc<Ledger>, user: Principal, client: String) -> Bill {
        Bill {
            ledger,
            user,
            client,
            pause_ms: AtomicU64::new(0),
        }
    }

    /// How long the client's connection is not read, for all that was charged so far; never more
    /// than fits into an `i32`.
    pub fn pause_ms(&self) -> u64 {
        self.pause_ms.load(Ordering::Relaxed)
    }

    /// Charges a Produce request of so many bytes, which is carried out in any case.
    pub fn produce(&self, bytes: usize) {
        self.charge(Quota::Produce, bytes as f64, Beyond::Counted);
    }

    /// Bytes of records that a Fetch may ask for: more would be too many even for a client that has
    /// had none lately.
    pub fn fetch_bytes_max(&self) -> usize {
        let limit = self.limit(Quota::Fetch);
        limit.map_or(usize::MAX, |(_, limit)| {
            (limit * self.ledger.seconds_at_once()) as usize
        })
    }

    /// Whether records of so many bytes may be sent. If not, they are not charged.
    pub fn fetch(&self, bytes: usize) -> bool {
        // A single batch may be larger than all that a small quota allows at once. Whoever has had
        // nothing lately gets it, and pauses afterwards; otherwise nobody could ever read on.
        self.charge(Quota::Fetch, bytes as f64, Beyond::CountedIfFirst)
    }

    /// Whether records may be sent now. Asked before they are taken from a queue, as that counts.
    pub fn may_fetch(&self) -> bool {
        self.fetch(0)
    }

    /// Charges records of so many bytes, which are sent in any case.
    pub fn fetched(&self, bytes: usize) {
        self.charge(Quota::Fetch, bytes as f64, Beyond::Counted);
    }

    /// Charges time of a thread.
    pub fn work(&self, time: Duration) {
        let percent = time.as_nanos() as f64 * PERCENT_A_NANOSECOND;
        self.charge(Quota::Requests, percent, Beyond::Counted);
    }

    /// Whether anybody's time is counted.
    pub fn counts_work(&self) -> bool {
        self.ledger.has(Quota::Requests)
    }

    /// Charges partitions that are made or deleted, and says whether they may be. With `refuses`
    /// they may not where the quota is used up; without, the client only pauses.
    pub fn change_partitions(&self, partitions: usize, refuses: bool) -> bool {
        let Some((account, limit)) = self.limit(Quota::Partitions) else {
            return true;
        };
        let (ledger, partitions) = (&self.ledger, partitions as f64);
        let now = (ledger.now_ms(), limit);
        self.settle(ledger.change_partitions(account, now, partitions, refuses))
    }

    fn charge(&self, quota: Quota, amount: f64, beyond: Beyond) -> bool {
        let Some((account, limit)) = self.limit(quota) else {
            return true;
        };
        let now = (self.ledger.now_ms(), limit);
        self.settle(self.ledger.charge(quota, account, now, amount, beyond))
    }

    fn limit(&self, quota: Quota) -> Option<(Account, f64)> {
        self.ledger.limit(quota, self.user.name(), &self.client)
    }

    fn settle(&self, charged: Charged) -> bool {
        self.pause_ms.fetch_max(charged.pause_ms, Ordering::Relaxed);
        charged.is_counted
    }
}
