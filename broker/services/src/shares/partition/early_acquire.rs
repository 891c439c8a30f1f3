//! Acquires records for a waiting member while their batch is still being replicated. The
//! acquisition is then written together with the batch, which saves a round of disk syncs.
//!
//! The batch's offset is only a prediction. So the member receives what the log contains at those
//! offsets once both are committed. If the log has nothing there, the offsets are released without
//! counting a delivery.

use super::batches::{Batches, ReadOptions};
use super::committed::Committed;
use super::state::{AcquireRequest, FoundRange};
use super::{Acquired, AcquiredRange, DeferredAck, SharePartition};
use crate::shares::dead_letters::is_for_other_group;
use crate::shares::{ShareError, Shares};
use std::sync::Arc;
use tidelog_replication::{Partition, Proposal};
use tidelog_storage::batch::BatchHeader;

/// Records that a member receives once the acquisition is committed.
pub struct EarlyAcquisition {
    pub queue: Arc<SharePartition>,
    pub ranges: Vec<AcquiredRange>,
    pub committed: Committed,
}

impl Shares {
    /// Proposes a client's batch, described by `header`, and acquires it for waiting members.
    pub fn produce(
        &self,
        partition: &Partition,
        header: &BatchHeader,
        records: bytes::Bytes,
    ) -> Proposal {
        let queues = self.of_partition(partition.spec().group);
        if queues.is_empty() {
            return partition.propose(records);
        }
        partition.propose_with_offset(records.clone(), header, |base_offset| {
            let header = BatchHeader {
                base_offset,
                ..*header
            };
            for queue in queues {
                queue.acquire_early(&header, &records);
            }
        })
    }
}

impl SharePartition {
    /// Acquires a batch for the first waiting member. The batch is predicted to land at the base
    /// offset in `header`.
    pub(in crate::shares) fn acquire_early(self: &Arc<Self>, header: &BatchHeader, records: &[u8]) {
        // Producing does not count as use, so a share partition without members is still evicted.
        if !self.wait_queue.has_blocked_waiter() || !self.is_active() {
            return;
        }
        let config = self.config();
        let ends = self.context.partition.log().watermarks();
        let has_open_transaction = ends.last_stable_offset < ends.high_watermark;
        if (config.read_committed && has_open_transaction)
            || self.delay_ms() > 0
            || is_for_other_group(header, records, &self.context.source.group)
        {
            return;
        }
        let mut state = self.state.lock();
        if !state.is_next(header.base_offset, &config) {
            return;
        }
        let Some(waiter) = self.wait_queue.claim() else {
            return;
        };
        let source = &self.context.source;
        let member_guard = waiter
            .waiting
            .session
            .try_lock((source.topic, source.partition));
        if member_guard.is_none() {
            return waiter.wake(None);
        }
        let found = FoundRange {
            first: header.base_offset,
            last: header.last_offset(),
            batch: Some(*header),
        };
        let request = AcquireRequest {
            member: &waiter.waiting.member,
            limits: waiter.waiting.limits,
            delay_ms: 0,
            log_end: header.last_offset() + 1,
        };
        let out = state.acquire(&[found], request, &config, self.now());
        let acquisition = (!out.ranges.is_empty()).then(|| EarlyAcquisition {
            queue: self.clone(),
            ranges: out.ranges,
            committed: self.propose(&mut state, out.step, &config),
        });
        drop(state);
        waiter.wake(acquisition);
        drop(member_guard);
        // The member's response waits for these acknowledgements to be committed.
        waiter
            .waiting
            .deferred_acks
            .iter()
            .for_each(DeferredAck::flush);
    }

    /// Reads the records that were acquired early. If they are not in the log, releases the offsets
    /// and returns `None`.
    ///
    /// # Errors
    /// Fails if the log cannot be read or this broker no longer leads the partition.
    pub async fn read_acquired(
        self: &Arc<Self>,
        member: &str,
        ranges: Vec<AcquiredRange>,
    ) -> Result<Option<Acquired>, ShareError> {
        let offset_ranges: Vec<_> = ranges.iter().map(|r| (r.first, r.last)).collect();
        let options = ReadOptions {
            group: &self.context.source.group,
            read_committed: self.config().read_committed,
            max_bytes: usize::MAX,
            at_least_one: true,
        };
        let batches = Batches::read(self.reader(None), &offset_ranges, options);
        let batches = batches.map_err(|error| Self::read_error(&error))?;
        let is_in_log = |range: &(i64, i64)| {
            let mut found = batches.found.iter().filter(|found| found.batch.is_some());
            found.any(|found| found.first <= range.0 && range.1 <= found.last)
        };
        if !offset_ranges.iter().all(is_in_log) {
            let released =
                self.change(|state, _, _| Ok(state.release_undelivered(member, &offset_ranges)));
            return released.await.map(|()| None);
        }
        let all: Vec<usize> = (0..batches.found.len()).collect();
        Ok(Some(Acquired {
            records: batches.take(&all),
            ranges,
            is_isolated: false,
        }))
    }
}
