//! The operations of a partition whose topic has `write.caching=true`.

use super::{Partition, Proposal};
use crate::ProposeError;
use crate::group::caching::flush_delay;
use crate::raft::types::Command;
use bytes::Bytes;
use std::sync::atomic::Ordering;
use tidelog_storage::batch::BatchHeader;

impl Partition {
    /// Like [`Partition::propose`], for a batch that may be acknowledged before it is synced, if the
    /// partition's settings say so. `header` is the batch's header.
    pub fn propose_cacheable(&self, batch: Bytes, header: &BatchHeader) -> Proposal {
        match self.may_cache(header) {
            true => self.propose_command(Command::ProduceCached(batch)),
            false => self.propose(batch),
        }
    }

    fn may_cache(&self, header: &BatchHeader) -> bool {
        let write_cache = &self.group.context.write_cache;
        let Some(caching) = self.log.write_caching() else {
            return false;
        };
        if !write_cache.allowed.load(Ordering::Relaxed) || flush_delay(caching.flush_ms).is_none() {
            return false;
        }
        // As in Kafka, the batch that reaches `flush.messages` waits for its sync.
        let records = u64::try_from(header.last_offset_delta).unwrap_or(0) + 1;
        let earlier = self.cached_records.fetch_add(records, Ordering::Relaxed);
        if earlier + records < caching.flush_messages {
            return true;
        }
        self.cached_records.store(0, Ordering::Relaxed);
        false
    }

    /// Waits until this replica has synced every record that is readable now. Such a record survives
    /// the crash of all brokers, so a copy of it outside the cluster cannot diverge.
    ///
    /// # Errors
    /// [`ProposeError::Stopped`] if the replica is closed first.
    pub async fn synced(&self) -> Result<(), ProposeError> {
        match self.group.log.cached_entries_synced() {
            Some(synced) => synced.await.map_err(|_| ProposeError::Stopped),
            None => Ok(()),
        }
    }

    /// Whether this replica may have lost cached records in a crash, and has not caught up since. Its
    /// vote then counts only if all replicas vote.
    pub fn is_doubtful(&self) -> bool {
        self.group.is_doubtful()
    }
}
