//! Keeps the memory that clients have released from adding to the memory that they use.
//!
//! The allocator keeps freed pages for four seconds, because a steady load soon needs them again. It often
//! cannot use them for allocations of other sizes, so clients that release their share of the budget and
//! take it again would occupy it twice.

use crate::allocator;
use std::io;
use tidelog_budget::Budget;

/// Returns the allocator's unused pages to the system whenever clients take memory while the process is
/// larger than their budget. Ends only if that is impossible.
pub async fn watch(budget: Budget) {
    loop {
        budget.turnover().await;
        let limit_bytes = budget.limit_bytes();
        // The system needs tens of milliseconds to take back a gigabyte.
        let released = tokio::task::spawn_blocking(move || release_above(limit_bytes)).await;
        if let Ok(Err(error)) = released {
            tracing::warn!("cannot return unused memory to the system early: {error}");
            return;
        }
    }
}

fn release_above(limit_bytes: usize) -> io::Result<()> {
    // A lack of file descriptors must not end the watch, so an unknown size counts as too large.
    if anonymous_bytes().is_some_and(|bytes| bytes <= limit_bytes) {
        return Ok(());
    }
    allocator::release_unused_pages()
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

    #[test]
    fn freed_pages_leave_a_process_that_exceeds_the_limit() {
        let blocks: Vec<_> = (0..256).map(|_| vec![1_u8; 1 << 20]).collect();
        let before = anonymous_bytes().unwrap();
        drop(black_box(blocks));
        release_above(64 << 20).unwrap();
        let after = anonymous_bytes().unwrap();
        assert!(after + (128 << 20) < before, "{before}, and then {after}");
    }
}
