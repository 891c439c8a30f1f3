//! The state that a leader keeps between the trims of streams. None of it is replicated.

use parking_lot::Mutex;
use std::collections::HashMap;
use uuid::Uuid;

#[derive(Default)]
pub struct StreamManager {
    /// The highest log start offset that the unfinished trims of a partition ask for.
    trims: Mutex<HashMap<(Uuid, i32), i64>>,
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
}
