//! The rates that a broker reaches on a disk, if only that disk limits it. The factors come from
//! brokers on the model of a cloud volume in `tests/bench`.

/// The share of the bandwidth for large batches, which are written once.
pub const LARGE_BATCHES_SHARE: f64 = 0.9;
/// The share up to which small batches are written twice: to the journal and to their segment.
pub const WRITTEN_TWICE_SHARE: f64 = 0.4;
/// The share for small batches that are written once, if the disk has enough operations.
pub const WRITTEN_ONCE_SHARE: f64 = 0.75;
/// The share for small batches if the journal is on another volume.
pub const SEPARATE_JOURNAL_SHARE: f64 = 0.85;
/// Small batches that are written once take one operation for 32 to 64 KiB. The estimate is cautious.
pub const BYTES_PER_OPERATION: u64 = 32 << 10;

/// In bytes per second, over all replicas on the broker.
#[derive(Debug, PartialEq)]
pub struct Estimate {
    pub large_batches: f64,
    pub small_batches: f64,
    pub small_batches_with_journal_dir: f64,
    /// Whether more operations per second would raise `small_batches`.
    pub is_short_of_operations: bool,
}

impl Estimate {
    pub fn of(bytes_per_second: f64, operations_per_second: f64) -> Estimate {
        let by_operations = operations_per_second * BYTES_PER_OPERATION as f64;
        let written_twice = WRITTEN_TWICE_SHARE * bytes_per_second;
        let written_once = WRITTEN_ONCE_SHARE * bytes_per_second;
        Estimate {
            large_batches: LARGE_BATCHES_SHARE * bytes_per_second,
            small_batches: by_operations.min(written_once).max(written_twice),
            small_batches_with_journal_dir: SEPARATE_JOURNAL_SHARE * bytes_per_second,
            is_short_of_operations: by_operations < written_once,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_operations_decide_between_writing_small_batches_once_and_twice() {
        let bandwidth = 100e6;
        let (twice, once) = (
            WRITTEN_TWICE_SHARE * bandwidth,
            WRITTEN_ONCE_SHARE * bandwidth,
        );
        let between = (twice + once) / 2.0;
        for (by_operations, expected, is_short) in [
            (twice / 2.0, twice, true),
            (between, between, true),
            (once * 2.0, once, false),
        ] {
            let estimate = Estimate::of(bandwidth, by_operations / BYTES_PER_OPERATION as f64);
            assert!((estimate.small_batches - expected).abs() < 1.0);
            assert_eq!(estimate.is_short_of_operations, is_short);
            assert!(estimate.small_batches < estimate.small_batches_with_journal_dir);
            assert!(estimate.small_batches < estimate.large_batches);
        }
    }
}
