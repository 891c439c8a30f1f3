//! The group settings that govern a share partition.

use crate::config::table::GroupValues;

/// The delivery count at which halving starts if there is no delivery limit.
const SUSPICIOUS_WITHOUT_LIMIT: u16 = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rules {
    /// The delivery count limit. `None` means unlimited.
    pub deliveries_max: Option<u16>,
    /// Maximum number of in-flight records: those that have been acquired at least once and are not
    /// finished.
    pub under_way_max: u64,
    pub lock_ms: u64,
    /// The backoff after the first delivery.
    pub retry_ms: i64,
    pub retry_ms_max: i64,
    pub renews: bool,
    /// Whether to exclude open and aborted transactions.
    pub committed: bool,
    /// Whether rejected and exhausted records become dead letters.
    pub dead_letters: bool,
    /// This broker's [stagger](crate::shares::isolation) of final deliveries.
    pub stagger_ms: i64,
}

impl Rules {
    /// `dead_letters` says whether the cluster's `share.version` supports dead letters.
    pub fn of(group: &GroupValues, dead_letters: bool, stagger_ms: i64) -> Rules {
        let topic = &group.errors_deadletterqueue_topic_name;
        Rules {
            deliveries_max: u16::try_from(group.share_delivery_count_limit).ok(),
            under_way_max: group.share_partition_max_record_locks.max(1) as u64,
            lock_ms: group.share_record_lock_duration_ms.max(1) as u64,
            retry_ms: group.share_retry_backoff_ms,
            retry_ms_max: group.share_retry_backoff_max_ms,
            renews: group.share_renew_acknowledge_enable,
            committed: group.share_isolation_level == "read_committed",
            dead_letters: dead_letters && !topic.is_empty(),
            stagger_ms,
        }
    }

    /// Whether a record with this delivery count has reached the limit.
    pub fn is_last(&self, deliveries: u16) -> bool {
        self.deliveries_max.is_some_and(|max| deliveries >= max)
    }

    /// Whether this delivery of a record is the last of several.
    pub fn is_final_retry(&self, delivery: u16) -> bool {
        delivery > 1 && self.is_last(delivery)
    }

    /// When a record that is released after `deliveries` deliveries becomes available again. 0
    /// means immediately.
    pub fn retry_at(&self, deliveries: u16, now_ms: i64) -> i64 {
        if self.retry_ms == 0 {
            return 0;
        }
        let doubled = u32::from(deliveries.saturating_sub(1)).min(62);
        let pause = self.retry_ms.saturating_mul(1 << doubled);
        now_ms.saturating_add(pause.min(self.pause_max()))
    }

    /// The maximum backoff.
    pub fn pause_max(&self) -> i64 {
        self.retry_ms_max.max(self.retry_ms).max(0)
    }

    /// How many records of a batch of size `batch` may be acquired together on delivery number
    /// `delivery`. `None` means no limit.
    ///
    /// One poison record may be the reason why all of them were released, and must not exhaust its
    /// neighbours (KAFKA-17541). So from half the delivery limit on, the count halves with each
    /// delivery, and the final delivery contains a single record.
    pub fn together(&self, batch: u64, delivery: u16) -> Option<u64> {
        if self.is_final_retry(delivery) {
            return Some(1);
        }
        let max = self.deliveries_max;
        let suspicious = max.map_or(SUSPICIOUS_WITHOUT_LIMIT, |max| max.div_ceil(2).max(2));
        let halvings = (u32::from(delivery) + 1).checked_sub(u32::from(suspicious))?;
        (halvings > 0).then(|| batch.checked_shr(halvings).unwrap_or(0).max(1))
    }
}

#[cfg(test)]
pub(super) const DEFAULT: Rules = Rules {
    deliveries_max: Some(5),
    under_way_max: 2000,
    lock_ms: 30_000,
    retry_ms: 0,
    retry_ms_max: 60_000,
    renews: true,
    committed: false,
    dead_letters: false,
    stagger_ms: 0,
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_their_limit() {
        let rules = Rules {
            retry_ms: 100,
            retry_ms_max: 1000,
            ..DEFAULT
        };
        let pauses = [1, 2, 3, 4, 5, u16::MAX].map(|tries| rules.retry_at(tries, 7) - 7);
        assert_eq!(pauses, [100, 200, 400, 800, 1000, 1000]);
        assert_eq!(DEFAULT.retry_at(3, 7), 0);
    }

    #[test]
    fn what_came_back_often_is_handed_out_in_ever_smaller_parts() {
        let together = |max, batch| {
            let rules = Rules {
                deliveries_max: max,
                ..DEFAULT
            };
            [1, 2, 3, 4, 5, 6].map(|delivery| rules.together(batch, delivery))
        };
        let half = [None, None, Some(250), Some(125), Some(1), Some(1)];
        assert_eq!(together(Some(5), 500), half);
        assert_eq!(together(Some(2), 500)[..2], [None, Some(1)]);
        assert_eq!(together(Some(1), 500)[0], None);
        assert_eq!(together(Some(4), 1)[..3], [None, Some(1), Some(1)]);
        assert_eq!(together(None, 500)[3..], [None, Some(250), Some(125)]);
    }
}
