//! Checks that no record outlives its retention or its compaction lag.

/// `retention.ms` of the topic whose records expire.
pub const RETENTION_MS: i64 = 10_000;
/// `segment.ms` of that topic. The manual lets a record outlive its retention by this long.
pub const SEGMENT_MS: i64 = 40_000;
/// `max.compaction.lag.ms` of the compacted topic.
pub const COMPACTION_LAG_MS: i64 = 40_000;
/// The time allowed for the brokers' periodic checks, and for the deletion or compaction itself.
pub const CLEANUP_DELAY_MS: i64 = 30_000;

/// What removes the records of a partition.
#[derive(Clone, Copy, Debug)]
pub enum Cleanup {
    Retention,
    /// All records have the same key.
    Compaction,
}

/// Describes the oldest record of a partition if it should be gone at `now_ms`. `timestamps_ms` are
/// those of the readable records, in the order of their offsets. No period begins before
/// `clocks_right_ms`, when the last wrong clock was corrected.
#[must_use]
pub fn overdue(
    cleanup: Cleanup,
    timestamps_ms: &[i64],
    clocks_right_ms: i64,
    now_ms: i64,
) -> Option<String> {
    let (since_ms, period_ms, what) = match cleanup {
        Cleanup::Retention => (timestamps_ms.first()?, RETENTION_MS + SEGMENT_MS, "written"),
        Cleanup::Compaction => (timestamps_ms.get(1)?, COMPACTION_LAG_MS, "overwritten"),
    };
    let limit_ms = period_ms + CLEANUP_DELAY_MS;
    (now_ms - clocks_right_ms.max(*since_ms) > limit_ms).then(|| {
        format!(
            "a record that was {what} {} s ago is still readable; the limit is {} s",
            (now_ms - since_ms) / 1000,
            limit_ms / 1000
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_may_outlive_its_retention_by_a_segment_and_the_delay() {
        let due_ms = 1_000 + RETENTION_MS + SEGMENT_MS + CLEANUP_DELAY_MS;
        let at = |now_ms| overdue(Cleanup::Retention, &[1_000, 9_000], 0, now_ms);
        assert_eq!(at(due_ms), None);
        assert!(at(due_ms + 1).is_some());
        assert_eq!(overdue(Cleanup::Retention, &[], 0, i64::MAX), None);
    }

    #[test]
    fn the_compaction_lag_begins_when_a_record_is_overwritten() {
        let due_ms = 9_000 + COMPACTION_LAG_MS + CLEANUP_DELAY_MS;
        let at = |now_ms| overdue(Cleanup::Compaction, &[1_000, 9_000], 0, now_ms);
        assert_eq!(at(due_ms), None);
        assert!(at(due_ms + 1).is_some());
        assert_eq!(overdue(Cleanup::Compaction, &[1_000], 0, i64::MAX), None);
    }

    #[test]
    fn a_corrected_clock_postpones_a_deadline_by_at_most_its_period() {
        let due_ms = 500_000 + RETENTION_MS + SEGMENT_MS + CLEANUP_DELAY_MS;
        let at = |now_ms| overdue(Cleanup::Retention, &[1_000], 500_000, now_ms);
        assert_eq!(at(due_ms), None);
        assert!(at(due_ms + 1).is_some());
    }
}
