//! Throttling statistics for metrics.

use super::entity::QuotaEntity;
use super::quota::Quota;
use parking_lot::Mutex;
use std::collections::HashMap;

/// Maximum number of tracked entities. The least recently throttled is evicted.
const ENTITIES_MAX: usize = 200;

/// The throttling of one entity for one quota.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ThrottleTotals {
    pub count: u64,
    pub total_ms: u64,
    last_ms: u64,
}

/// Throttling since the broker started, for the entities that are still tracked.
#[derive(Default)]
pub struct ThrottleStats {
    entities: Mutex<HashMap<(Quota, QuotaEntity), ThrottleTotals>>,
}

impl ThrottleStats {
    pub fn record(&self, quota: Quota, entity: QuotaEntity, now_ms: u64, throttle_ms: u64) {
        let mut entities = self.entities.lock();
        let key = (quota, entity);
        if entities.len() >= ENTITIES_MAX && !entities.contains_key(&key) {
            let oldest = entities.iter().min_by_key(|(_, totals)| totals.last_ms);
            let oldest = oldest.map(|(key, _)| key.clone());
            oldest.map(|key| entities.remove(&key));
        }
        let totals = entities.entry(key).or_default();
        totals.count += 1;
        totals.total_ms = totals.total_ms.saturating_add(throttle_ms);
        totals.last_ms = now_ms;
    }

    pub fn all(&self) -> Vec<(Quota, QuotaEntity, ThrottleTotals)> {
        let entities = self.entities.lock();
        let all = entities.iter().map(|((q, a), p)| (*q, a.clone(), *p));
        all.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recently_throttled_entities_are_kept() {
        let stats = ThrottleStats::default();
        let client = |i: u64| QuotaEntity::Client(i.to_string());
        for i in 0..1000 {
            stats.record(Quota::Produce, client(i), i, 5);
            stats.record(Quota::Produce, client(0), i, 1);
        }
        let all = stats.all();
        let of = |i| all.iter().find(|(_, entity, _)| *entity == client(i));
        let totals = |i| of(i).map(|(.., totals)| (totals.count, totals.total_ms));
        assert_eq!(all.len(), ENTITIES_MAX);
        assert_eq!(totals(0), Some((1001, 1005)));
        assert_eq!((totals(999), totals(1)), (Some((1, 5)), None));
    }
}
