//! Acquires records for a waiting member while their batch is still being replicated. The
//! acquisition is then written together with the batch, which saves a round of disk syncs.
//!
//! The batch's offset is only a prediction. So the member receives what the log contains at those
//! offsets once both are committed. If the log has nothing there, the offsets are released without
//! counting a delivery.

use super::batches::{Batches, Looking};
use super::committed::Committed;
use super::state::{Found, Wants};
use super::{Acquired, AcquiredRange, Queue, Unwritten};
use crate::shares::dead_letters::is_for_another;
use crate::shares::{ShareError, Shares};
use std::sync::Arc;
use tidelog_replication::{Partition, Proposal};
use tidelog_storage::batch::BatchHeader;

/// Records that a member receives once the acquisition is committed.
pub struct Given {
    pub queue: Arc<Queue>,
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
        partition.propose_and(records.clone(), header, |base_offset| {
            let header = BatchHeader {
                base_offset,
                ..*header
            };
            for queue in queues {
                queue.give(&header, &records);
            }
        })
    }
}

impl Queue {
    /// Acquires a batch for the first waiting member. The batch is predicted to land at the base
    /// offset in `header`.
    pub(in crate::shares) fn give(self: &Arc<Self>, header: &BatchHeader, records: &[u8]) {
        // Producing does not count as use, so a share partition without members is still evicted.
        if !self.line.is_awaited() || !self.is_deciding() {
            return;
        }
        let rules = self.rules();
        let ends = self.place.partition.log().readable_ends();
        let is_open = ends.last_stable_offset < ends.high_watermark;
        if (rules.committed && is_open)
            || self.delay_ms() > 0
            || is_for_another(header, records, &self.place.source.group)
        {
            return;
        }
        let mut state = self.state.lock();
        if !state.is_next(header.base_offset, &rules) {
            return;
        }
        let Some(turn) = self.line.claim() else {
            return;
        };
        let source = &self.place.source;
        let hands = turn
            .waiting
            .reach
            .try_hold((source.topic, source.partition));
        if hands.is_none() {
            return turn.come(None);
        }
        let found = Found {
            first: header.base_offset,
            last: header.last_offset(),
            batch: Some(*header),
        };
        let wants = Wants {
            member: &turn.waiting.member,
            appetite: turn.waiting.appetite,
            delay_ms: 0,
            log_end: header.last_offset() + 1,
        };
        let out = state.hand_out(&[found], wants, &rules, self.now());
        let given = (!out.ranges.is_empty()).then(|| Given {
            queue: self.clone(),
            ranges: out.ranges,
            committed: self.decide(&mut state, out.step, &rules),
        });
        drop(state);
        turn.come(given);
        drop(hands);
        // The member's response waits for these acknowledgements to be committed.
        turn.waiting.unwritten.iter().for_each(Unwritten::write);
    }

    /// Reads the records that were acquired early. If they are not in the log, releases the offsets
    /// and returns `None`.
    ///
    /// # Errors
    /// Fails if the log cannot be read or this broker no longer leads the partition.
    pub async fn look_up(
        self: &Arc<Self>,
        member: &str,
        ranges: Vec<AcquiredRange>,
    ) -> Result<Option<Acquired>, ShareError> {
        let places: Vec<_> = ranges.iter().map(|r| (r.first, r.last)).collect();
        let looking = Looking {
            group: &self.place.source.group,
            committed: self.rules().committed,
            bytes_max: usize::MAX,
            at_least_one: true,
        };
        let batches = Batches::read(self.place.partition.log(), &places, looking);
        let batches = batches.map_err(|error| self.unreadable(&error, &places))?;
        let is_there = |place: &(i64, i64)| {
            let mut found = batches.found.iter().filter(|found| found.batch.is_some());
            found.any(|found| found.first <= place.0 && place.1 <= found.last)
        };
        if !places.iter().all(is_there) {
            let untried = self.change(|state, _, _| Ok(state.take_untried(member, &places)));
            return untried.await.map(|()| None);
        }
        let all: Vec<usize> = (0..batches.found.len()).collect();
        Ok(Some(Acquired {
            records: batches.take(&all),
            ranges,
            is_isolated: false,
        }))
    }
}
