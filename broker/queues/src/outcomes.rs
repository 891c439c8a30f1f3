//! Converts between the stored totals of a queue and its discards by reason.

use tidelog_messaging::{DiscardReason, Discards};
use tidelog_storage::log::{DISCARD_REASONS_MAX, ShareTotals};

const _: () = assert!(DiscardReason::ALL.len() <= DISCARD_REASONS_MAX);

pub fn discards_of(totals: &ShareTotals) -> Discards {
    let mut discards = Discards::from_counts(&totals.discarded);
    discards.add(DiscardReason::Retention, totals.lost);
    discards
}

pub fn count_discards(totals: &mut ShareTotals, reason: DiscardReason, count: u64) {
    match reason {
        // Retention uses the total that all share groups have for lost records.
        DiscardReason::Retention => totals.lost += count,
        reason => totals.discarded[reason as usize] += count,
    }
}
