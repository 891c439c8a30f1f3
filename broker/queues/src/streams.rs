//! The state that a leader keeps between the trims of streams. None of it is replicated.

use crate::gaps::Gaps;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use uuid::Uuid;

type SharedGaps = Arc<tokio::sync::Mutex<Gaps>>;

#[derive(Default)]
pub struct StreamManager {
    /// The highest log start offset that the unfinished trims of a partition ask for.
    trims: Mutex<HashMap<(Uuid, i32), i64>>,
    /// By topic, partition and leader epoch.
    gaps: Mutex<HashMap<(Uuid, i32, i32), SharedGaps>>,
}

impl StreamManager {
    /// Records a request to trim up to `offset`. Returns the highest offset that was requested
    /// before, or 0.
    pub fn request_trim(&self, partition: (Uuid, i32), offset: i64) -> i64 {
        let mut trims = self.trims.lock();
        let highest = trims.entry(partition).or_default();
        std::mem::replace(highest, offset.max(*highest))
    }

    /// Forgets the requests up to `offset`.
    pub fn end_trims(&self, partition: (Uuid, i32), offset: i64) {
        let mut trims = self.trims.lock();
        if trims
            .get(&partition)
            .is_some_and(|highest| *highest <= offset)
        {
            trims.remove(&partition);
        }
    }

    /// Returns the known gaps of a partition in a leader epoch. `exists` tells which topics are left.
    pub fn gaps(&self, key: (Uuid, i32, i32), exists: impl Fn(Uuid) -> bool) -> SharedGaps {
        let mut all = self.gaps.lock();
        if !all.contains_key(&key) {
            all.retain(|other, _| (other.0, other.1) != (key.0, key.1) && exists(other.0));
        }
        all.entry(key).or_default().clone()
    }
}
