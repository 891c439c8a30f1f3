//! Bounds the data of the `large` and `many` workloads, so that a run of any length fits on the
//! brokers' disks and its history fits in memory.

use std::collections::BTreeSet;
use std::time::Duration;

/// The bytes in all large records of a run.
pub(super) const LARGE_BYTES: u64 = 1 << 30;
/// The appends of the `many` workload in a run.
pub(super) const MANY_APPENDS: u64 = 300_000;
/// The most segments that a partition of the `many` workload gets.
pub(super) const MANY_SEGMENTS: u32 = 8;

pub(super) const MIN_DISK_BYTES: u64 = 512 << 20;
/// Disk space per second of the run, because appended data is never deleted.
const DISK_BYTES_PER_SECOND: u64 = 300 << 10;
/// Mostly for inodes: ext4 has one per 16 KiB.
const MANY_DISK_BYTES: u64 = 1 << 30;

/// The size of each broker's disk.
pub(super) fn disk_bytes(workloads: &BTreeSet<String>, duration: Duration) -> u64 {
    let extras = [("large", LARGE_BYTES * 3 / 2), ("many", MANY_DISK_BYTES)];
    let extras = extras.iter().filter(|(name, _)| workloads.contains(*name));
    let extra: u64 = extras.map(|(_, bytes)| bytes).sum();
    MIN_DISK_BYTES + DISK_BYTES_PER_SECOND * duration.as_secs() + extra
}

/// A writer's total, which becomes available evenly during the run.
pub(super) struct Allowance {
    total: u64,
    duration_ms: u64,
    spent: u64,
}

impl Allowance {
    pub fn new(total: u64, duration: Duration) -> Self {
        Self {
            total,
            duration_ms: (duration.as_millis() as u64).max(1),
            spent: 0,
        }
    }

    /// Spends `amount` unless the writer is ahead. The amount may exceed what is available, because
    /// small amounts would otherwise starve large ones.
    pub fn spend(&mut self, amount: u64, now_ms: u64) -> bool {
        let earned = self.total * now_ms.min(self.duration_ms) / self.duration_ms;
        let is_allowed = self.spent < earned;
        if is_allowed {
            self.spent += amount;
        }
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_allowance_is_spread_over_the_run_and_ends_with_it() {
        let mut allowance = Allowance::new(1_000, Duration::from_secs(10));
        let granted = (0..20_000).filter(|now_ms| allowance.spend(250, *now_ms));
        assert_eq!(granted.collect::<Vec<_>>(), [10, 2_510, 5_010, 7_510]);
    }
}
