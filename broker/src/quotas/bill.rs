//! One request's usage of its client's quotas.

use super::account::Account;
use super::ledger::{Beyond, Charged, Ledger};
use super::quota::Quota;
use crate::acl::Principal;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Converts nanoseconds per second to percent of a thread.
const PERCENT_A_NANOSECOND: f64 = 100.0 / 1e9;

/// The quota usage of one request, charged by its handler.
pub struct Bill {
    ledger: Arc<Ledger>,
    user: Principal,
    client: String,
    /// The longest throttle time of all charges.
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

    /// How long the client's connection is not read, given the charges so far. Always fits in an
    /// `i32`.
    pub fn pause_ms(&self) -> u64 {
        self.pause_ms.load(Ordering::Relaxed)
    }

    /// Charges a Produce request of `bytes`, which is executed regardless of the quota.
    pub fn produce(&self, bytes: usize) {
        self.charge(Quota::Produce, bytes as f64, Beyond::Counted);
    }

    /// The most record bytes that a Fetch may request. More would exceed the quota even for a
    /// client without recent usage.
    pub fn fetch_bytes_max(&self) -> usize {
        let limit = self.limit(Quota::Fetch);
        limit.map_or(usize::MAX, |(_, limit)| {
            (limit * self.ledger.seconds_at_once()) as usize
        })
    }

    /// Charges `bytes` of records if they may be sent, and returns whether they may.
    pub fn fetch(&self, bytes: usize) -> bool {
        // A single batch may exceed the burst of a small quota. A client without recent usage
        // receives it and is throttled afterwards; otherwise it could never make progress.
        self.charge(Quota::Fetch, bytes as f64, Beyond::CountedIfFirst)
    }

    /// Whether records may be sent now. Checked before records are acquired from a share partition,
    /// because that counts as a delivery.
    pub fn may_fetch(&self) -> bool {
        self.fetch(0)
    }

    /// Charges `bytes` of records that are sent regardless of the quota.
    pub fn fetched(&self, bytes: usize) {
        self.charge(Quota::Fetch, bytes as f64, Beyond::Counted);
    }

    /// Charges thread time.
    pub fn work(&self, time: Duration) {
        let percent = time.as_nanos() as f64 * PERCENT_A_NANOSECOND;
        self.charge(Quota::Requests, percent, Beyond::Counted);
    }

    /// Whether any client has a request time quota.
    pub fn counts_work(&self) -> bool {
        self.ledger.has(Quota::Requests)
    }

    /// Charges created or deleted partitions and returns whether the mutation is allowed. With
    /// `strict`, an exhausted quota rejects it; otherwise the client is only throttled.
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
