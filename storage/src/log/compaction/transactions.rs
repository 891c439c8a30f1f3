//! Decides which batches of completed transactions compaction may drop, following Kafka's rules.
//!
//! Records of aborted transactions are dropped immediately. A marker is retained until a compaction
//! finds no records of its transaction, and for `delete.retention.ms` after that, so that a
//! consumer that has read some of the records learns the outcome.

use crate::batch::{BatchHeader, EndTxnMarker};
use crate::ids::ProducerId;
use crate::log::AbortedTransaction;
use std::collections::{HashMap, HashSet, VecDeque};

/// Tracks transactions while a log is read from its start.
#[derive(Default)]
pub struct Transactions {
    /// Aborted transactions not reached yet, sorted by first offset.
    upcoming: VecDeque<AbortedTransaction>,
    /// Ongoing aborted transactions, and whether any of their records was seen.
    aborted: HashMap<ProducerId, bool>,
    /// Producers of ongoing committed transactions that still have records.
    committed: HashSet<ProducerId>,
}

impl Transactions {
    /// `aborted` lists all aborted transactions that overlap the range to be read.
    pub fn new(mut aborted: Vec<AbortedTransaction>) -> Transactions {
        aborted.sort_unstable_by_key(|a| a.first_offset);
        Transactions {
            upcoming: aborted.into(),
            ..Transactions::default()
        }
    }

    /// Processes the next batch. Returns true if it can be discarded; a marker only once its delete
    /// horizon has passed.
    pub fn is_discardable(&mut self, header: &BatchHeader, batch: &[u8]) -> bool {
        while let Some(next) = self.upcoming.front()
            && next.first_offset <= header.last_offset()
        {
            self.aborted.entry(next.producer_id).or_insert(false);
            self.upcoming.pop_front();
        }
        let producer = header.producer_id;
        if !header.is_control() {
            if !header.is_transactional() {
                return false;
            }
            if let Some(has_records) = self.aborted.get_mut(&producer) {
                *has_records = true;
                return true;
            }
            self.committed.insert(producer);
            return false;
        }
        match EndTxnMarker::parse(batch) {
            Ok(Some(marker)) if marker.commit => !self.committed.remove(&producer),
            Ok(Some(_)) => !self.aborted.remove(&producer).unwrap_or(false),
            // An empty marker was already discarded by an earlier pass. Other control batches are
            // kept.
            _ => header.record_count == 0,
        }
    }
}
