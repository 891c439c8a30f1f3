//! The check of space that every copy of a new replica passes.
//!
//! The margin for growth is a share of the space that replicas can use, not of the whole disk. Small
//! replicas therefore fit on a large disk that other files have mostly filled.

use tidelog_broker_metadata::metadata::placement::DiskLimit;

/// A lower `balance.disk.max.percent` starts relief earlier, but must not prevent repairs.
const PERCENT_MIN: u32 = 80;
/// A limit of 100 turns relief off, but must not let a copy fill the disk.
const PERCENT_MAX: u32 = 95;

/// The bytes up to which copies may fill a disk with replicas. `usable_bytes` is the size of its
/// replicas plus its free space, and `reserve_bytes` is `disk.reserve.bytes`.
pub fn replica_capacity(usable_bytes: u64, reserve_bytes: u64, limit: DiskLimit) -> u64 {
    // A broker treats its disk as nearly full from twice the reserve on.
    let available = usable_bytes.saturating_sub(reserve_bytes.saturating_mul(2));
    DiskLimit(limit.0.clamp(PERCENT_MIN, PERCENT_MAX)).max_bytes(available)
}

/// The limit for a move that has passed the check when it started. It has half the margin, so that
/// ordinary variations neither cancel the move nor start it again.
pub fn limit_in_progress(limit: DiskLimit) -> DiskLimit {
    DiskLimit((limit.0.max(PERCENT_MIN) + 100) / 2)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn replicas_that_fit_can_grow_without_reaching_the_reserve(
            usable in 0_u64..1 << 40,
            reserve in 0_u64..1 << 39,
            percent in 10_u32..=100,
        ) {
            let limit = DiskLimit(percent);
            let capacity = replica_capacity(usable, reserve, limit);
            let growth = capacity / if percent <= 80 { 4 } else { 20 };
            prop_assert!(capacity == 0 || capacity + growth + reserve <= usable);
            prop_assert!(capacity <= replica_capacity(usable, reserve, limit_in_progress(limit)));
        }
    }
}
