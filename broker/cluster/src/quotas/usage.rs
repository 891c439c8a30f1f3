//! One request's usage of its client's quotas.

use super::entity::QuotaEntity;
use super::quota::Quota;
use super::tracker::{ChargeResult, OverLimit, QuotaTracker};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tidelog_broker_metadata::acl::Principal;

/// Converts nanoseconds per second to percent of a thread.
const PERCENT_PER_NANOSECOND: f64 = 100.0 / 1e9;

/// The quota usage of one request, charged by its handler.
pub struct RequestUsage {
    tracker: Arc<QuotaTracker>,
    user: Principal,
    client: String,
    /// The longest throttle time of all charges.
    throttle_ms: AtomicU64,
}

impl RequestUsage {
    pub(super) fn new(tracker: Arc<QuotaTracker>, user: Principal, client: String) -> RequestUsage {
        RequestUsage {
            tracker,
            user,
            client,
            throttle_ms: AtomicU64::new(0),
        }
    }

    /// How long the client's connection is not read, given the charges so far. Always fits in an
    /// `i32`.
    pub fn throttle_ms(&self) -> u64 {
        self.throttle_ms.load(Ordering::Relaxed)
    }

    /// Charges a Produce request of `bytes`, which is executed regardless of the quota.
    pub fn record_produce(&self, bytes: usize) {
        self.charge(Quota::Produce, bytes as f64, OverLimit::Allow);
    }

    /// The most record bytes that a Fetch may request. More would exceed the quota even for a
    /// client without recent usage.
    pub fn fetch_bytes_max(&self) -> usize {
        let limit = self.limit(Quota::Fetch);
        limit.map_or(usize::MAX, |(_, limit)| {
            (limit * self.tracker.burst_seconds()) as usize
        })
    }

    /// Charges `bytes` of records if they may be sent, and returns whether they may.
    pub fn try_record_fetch(&self, bytes: usize) -> bool {
        // A single batch may exceed the burst of a small quota. A client without recent usage
        // receives it and is throttled afterwards; otherwise it could never make progress.
        self.charge(Quota::Fetch, bytes as f64, OverLimit::AllowIfIdle)
    }

    /// Whether records may be sent now. Checked before records are acquired from a share partition,
    /// because that counts as a delivery.
    pub fn may_fetch(&self) -> bool {
        self.try_record_fetch(0)
    }

    /// Charges `bytes` of records that are sent regardless of the quota.
    pub fn record_fetch(&self, bytes: usize) {
        self.charge(Quota::Fetch, bytes as f64, OverLimit::Allow);
    }

    /// Charges thread time.
    pub fn record_request_time(&self, time: Duration) {
        let percent = time.as_nanos() as f64 * PERCENT_PER_NANOSECOND;
        self.charge(Quota::Requests, percent, OverLimit::Allow);
    }

    /// Whether any client has a request time quota.
    pub fn tracks_request_time(&self) -> bool {
        self.tracker.has(Quota::Requests)
    }

    /// Charges created or deleted partitions and returns whether the mutation is allowed. With
    /// `strict`, an exhausted quota rejects it; otherwise the client is only throttled.
    pub fn record_mutation(&self, partitions: usize, strict: bool) -> bool {
        let Some((entity, limit)) = self.limit(Quota::Partitions) else {
            return true;
        };
        let (tracker, partitions) = (&self.tracker, partitions as f64);
        let now = (tracker.now_ms(), limit);
        self.apply(tracker.record_mutation(entity, now, partitions, strict))
    }

    fn charge(&self, quota: Quota, amount: f64, policy: OverLimit) -> bool {
        let Some((entity, limit)) = self.limit(quota) else {
            return true;
        };
        let now = (self.tracker.now_ms(), limit);
        self.apply(self.tracker.charge(quota, entity, now, amount, policy))
    }

    fn limit(&self, quota: Quota) -> Option<(QuotaEntity, f64)> {
        self.tracker.limit(quota, self.user.name(), &self.client)
    }

    fn apply(&self, charged: ChargeResult) -> bool {
        self.throttle_ms
            .fetch_max(charged.throttle_ms, Ordering::Relaxed);
        charged.is_allowed
    }
}
