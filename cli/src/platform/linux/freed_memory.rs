//! Keeps the memory that clients have released from adding to the memory that they use.
//!
//! The allocator keeps freed pages for four seconds, because a steady load soon needs them again. It often
//! cannot use them for allocations of other sizes, so clients that release their share of the budget and
//! take it again would occupy it twice.

use super::allocator;
use tidelog_budget::Budget;

/// The freed memory that a process may keep even if it is larger than the budget without it. Otherwise,
/// a steady load would fault all its buffers in again and again.
const KEPT_BYTES: usize = 96 << 20;

/// Returns the allocator's unused pages to the system whenever clients take memory while the process is
/// larger than their budget. Ends only if that is impossible.
pub async fn watch(budget: Budget) {
    let mut threshold = Threshold {
        limit_bytes: budget.limit_bytes(),
        needed_bytes: 0,
    };
    loop {
        budget.turnover().await;
        // A lack of file descriptors must not end the watch, so an unknown size counts as too large.
        if anonymous_bytes().is_some_and(|bytes| !threshold.is_exceeded_by(bytes)) {
            continue;
        }
        // The system needs tens of milliseconds to take back a gigabyte.
        let released = tokio::task::spawn_blocking(allocator::release_unused_pages).await;
        if let Ok(Err(error)) = released {
            tracing::warn!("cannot return unused memory to the system early: {error}");
            return;
        }
        threshold.needed_bytes = anonymous_bytes().unwrap_or(0);
    }
}

/// The size above which the process returns its unused pages.
struct Threshold {
    limit_bytes: usize,
    /// The smallest size of the process since it last returned them.
    needed_bytes: usize,
}

impl Threshold {
    fn is_exceeded_by(&mut self, bytes: usize) -> bool {
        self.needed_bytes = self.needed_bytes.min(bytes);
        bytes > self.limit_bytes.max(self.needed_bytes + KEPT_BYTES)
    }
}

/// The resident memory of this process, without mapped files.
fn anonymous_bytes() -> Option<usize> {
    let statm = std::fs::read_to_string("/proc/self/statm").ok()?;
    let mut pages = statm.split(' ').skip(1).map(str::parse::<usize>);
    let (resident, of_files) = (pages.next()?.ok()?, pages.next()?.ok()?);
    Some(resident.saturating_sub(of_files) * rustix::param::page_size())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::hint::black_box;

    const MIB: usize = 1 << 20;

    #[test]
    fn freed_pages_leave_the_process_at_once() {
        let blocks: Vec<_> = (0..256).map(|_| vec![1_u8; MIB]).collect();
        let before = anonymous_bytes().unwrap();
        drop(black_box(blocks));
        allocator::release_unused_pages().unwrap();
        let after = anonymous_bytes().unwrap();
        assert!(after + 128 * MIB < before, "{before}, and then {after}");
    }

    #[test]
    fn the_threshold_follows_a_process_that_needs_more_than_the_budget() {
        let mut threshold = Threshold {
            limit_bytes: 256 * MIB,
            needed_bytes: 500 * MIB,
        };
        let sizes = [590, 600, 400, 490, 500, 10, 256, 257];
        let exceeded = sizes
            .into_iter()
            .filter(|mib| threshold.is_exceeded_by(mib * MIB));
        assert_eq!(Vec::from_iter(exceeded), [600, 500, 257]);
    }
}
