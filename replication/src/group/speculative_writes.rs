//! Decides whether new batches are written to the journal, or speculatively to their segment.

use std::sync::atomic::AtomicBool;

/// Small batches move to the segment at this multiple of [`SpeculativeWrites::bytes_min`]. It
/// exceeds what a producer with Kafka's defaults has in flight: five batches of 16 KiB.
const BACKLOG_FACTOR: usize = 4;

/// When a broker writes batches speculatively.
#[derive(Debug, Default)]
pub struct SpeculativeWrites {
    /// Whether every broker version that may be started on this data supports references.
    pub allowed: AtomicBool,
    /// Minimum bytes of a partition that must be waiting for the disk; 0 disables speculative
    /// writes.
    pub bytes_min: usize,
}

impl SpeculativeWrites {
    /// Whether `new_bytes` of batches are worth a segment sync, while `unsynced_bytes` of their
    /// partition already wait for the disk. `was_worthwhile` is the result for the previous batches.
    ///
    /// Bytes that wait for the journal do not share that sync. A backlog that barely reaches the
    /// threshold would sync the segment for its last batch alone, so small batches need a larger
    /// backlog to move to the segment than to stay there.
    pub(super) fn is_worthwhile(
        &self,
        new_bytes: usize,
        unsynced_bytes: usize,
        was_worthwhile: bool,
    ) -> bool {
        let factor = if was_worthwhile { 1 } else { BACKLOG_FACTOR };
        let has_backlog = unsynced_bytes + new_bytes >= self.bytes_min.saturating_mul(factor);
        self.bytes_min > 0 && (new_bytes >= self.bytes_min || has_backlog)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_min(bytes_min: usize) -> SpeculativeWrites {
        SpeculativeWrites {
            bytes_min,
            ..SpeculativeWrites::default()
        }
    }

    #[test]
    fn small_batches_need_a_larger_backlog_to_move_to_the_segment_than_to_stay() {
        let writes = with_min(64);
        assert!(!writes.is_worthwhile(16, 4 * 16, false));
        assert!(!writes.is_worthwhile(16, 239, false));
        assert!(writes.is_worthwhile(16, 240, false));
        assert!(writes.is_worthwhile(16, 48, true));
        assert!(!writes.is_worthwhile(16, 47, true));
    }

    #[test]
    fn a_large_batch_goes_to_the_segment_unless_references_are_disabled() {
        assert!(with_min(64).is_worthwhile(64, 0, false));
        assert!(!with_min(0).is_worthwhile(64, 64, true));
    }
}
