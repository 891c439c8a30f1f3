//! Counts a partition's producers by the start of their idle time, so that a leader finds out what an
//! expiry would do without visiting them. The counts are derived from the states, and are not stored.

use std::collections::BTreeMap;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct IdleProducers {
    /// The producers whose idle time has begun, including those with an open transaction.
    pub count: usize,
    /// The number of producers without an open transaction that became idle at each time, in
    /// milliseconds. No number is 0.
    pub evictable: BTreeMap<i64, u64>,
}

impl IdleProducers {
    pub fn add(&mut self, since_ms: Option<i64>, is_evictable: bool) {
        let Some(since_ms) = since_ms else { return };
        self.count += 1;
        if is_evictable {
            *self.evictable.entry(since_ms).or_default() += 1;
        }
    }

    /// Reverts an [`IdleProducers::add`] with the same arguments.
    pub fn remove(&mut self, since_ms: Option<i64>, is_evictable: bool) {
        let Some(since_ms) = since_ms else { return };
        self.count -= 1;
        if is_evictable && let Some(count) = self.evictable.get_mut(&since_ms) {
            *count -= 1;
            if *count == 0 {
                self.evictable.remove(&since_ms);
            }
        }
    }
}
