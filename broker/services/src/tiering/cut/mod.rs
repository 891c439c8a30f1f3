//! Finds the transactions whose markers a recovered partition lacks, and ends them.
//!
//! The report and the adoption do the same quick search, and the markers follow the adopted records
//! before any other batch. Objects from before `metadata.version` 8 must be downloaded for the search,
//! so the quick one may end early. The leader then searches further while the partition is in use, as
//! it does for a partition that was recovered before that version.

use super::replica::{Replica, TaskError};
use bytes::Bytes;
use tidelog_broker_cluster::remote::{Bucket, PartitionKey, RemoteError};
use tidelog_replication::Partition;
use tidelog_replication::host::Host;
use tidelog_storage::batch::EndTxnMarker;
use tidelog_storage::log::{
    ChunkInfo, CutSearch, CutTransaction, RemoteChange, RemoteRange, TransactionTrace,
};
use tidelog_values::clock::now_ms;

/// The downloads of a quick search for all partitions of a topic, so that the report arrives within a
/// request timeout.
const QUICK_FOOTERS: usize = 2_000;
const QUICK_BYTES: u64 = 256 << 20;

/// How far back a search goes in one partition.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    footers: usize,
    /// Only chunks whose footers do not describe their transactions are downloaded.
    bytes: u64,
}

impl Limits {
    const THOROUGH: Limits = Limits {
        footers: usize::MAX,
        bytes: 1 << 30,
    };

    pub fn quick(partitions: usize) -> Limits {
        Limits {
            footers: (QUICK_FOOTERS / partitions.max(1)).clamp(4, 64),
            bytes: QUICK_BYTES / partitions.max(1) as u64,
        }
    }
}

/// The result of a search.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Found {
    pub transactions: Vec<CutTransaction>,
    /// The search ended at its limits, and may have missed committed transactions.
    pub is_partial: bool,
}

/// Why a search went no further back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stop {
    Complete,
    /// A transaction that began earlier may have ended in the lost offsets.
    Loss,
    Limit,
}

/// Searches the objects of one partition.
pub struct Searcher<'a> {
    pub bucket: &'a Bucket,
    pub host: &'a Host,
    pub partition: PartitionKey,
    pub limits: Limits,
}

impl Searcher<'_> {
    /// Finds the transactions that are cut at the end of `ranges`. See [`CutSearch::finish`] for
    /// `may_abort`.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn find(
        mut self,
        ranges: &[RemoteRange],
        may_abort: bool,
    ) -> Result<Found, RemoteError> {
        let mut search = CutSearch::new(ranges.last().map_or(0, |range| range.end));
        let stop = match self.walk(ranges, &mut search).await {
            Err(error) if error.is_loss() => Stop::Loss,
            stop => stop?,
        };
        Ok(Found {
            transactions: search.finish(stop == Stop::Complete, may_abort),
            is_partial: stop == Stop::Limit,
        })
    }

    async fn walk(
        &mut self,
        ranges: &[RemoteRange],
        search: &mut CutSearch,
    ) -> Result<Stop, RemoteError> {
        let mut searched_from = None;
        for (count, range) in ranges.iter().rev().enumerate() {
            if searched_from
                .replace(range.base)
                .is_some_and(|from| range.end < from)
            {
                return Ok(Stop::Loss);
            }
            if count == self.limits.footers {
                return Ok(Stop::Limit);
            }
            let footer = self.bucket.footer(self.partition, range).await?;
            if !search.enter(&footer) {
                break;
            }
            if let Some(transactions) = &footer.transactions {
                search.prepend(&transactions.trace);
                continue;
            }
            for chunk in footer.chunks.iter().rev() {
                let Some(left) = self.limits.bytes.checked_sub(chunk.bytes) else {
                    return Ok(Stop::Limit);
                };
                self.limits.bytes = left;
                search.prepend(&self.trace(range, *chunk).await?);
            }
        }
        Ok(Stop::Complete)
    }

    async fn trace(
        &self,
        range: &RemoteRange,
        chunk: ChunkInfo,
    ) -> Result<TransactionTrace, RemoteError> {
        let key = self.partition.object(range);
        let bytes = chunk.position..chunk.position + chunk.bytes;
        let bytes = self.bucket.get_range(&key, bytes).await?;
        let read = move || TransactionTrace::of_chunk(&chunk, &bytes);
        let trace = self
            .host
            .spawn_blocking(read)
            .await
            .map_err(RemoteError::local)?;
        trace.map_err(|error| RemoteError::corrupt(&key, error))
    }
}

/// This cluster may give the producer's id to another producer. The marker has the lowest epochs, so
/// that it fences neither that producer nor its coordinator.
fn marker(cut: &CutTransaction, producer_epoch: i16) -> Bytes {
    let marker = EndTxnMarker {
        commit: cut.is_committed,
        coordinator_epoch: 0,
    };
    marker.batch(cut.producer_id, producer_epoch, now_ms())
}

fn log_ended(partition: &Partition, cut: &CutTransaction) {
    let spec = partition.spec();
    let outcome = if cut.is_committed {
        "committed"
    } else {
        "aborted"
    };
    tracing::warn!(
        "{}-{}: {outcome} the transaction of producer {} from offset {}, whose end was not uploaded",
        spec.topic,
        spec.partition,
        cut.producer_id,
        cut.first_offset
    );
}

/// Writes the markers that the adoption has listed, as far as the log lacks them.
///
/// # Errors
/// Fails unless the replica leads in `epoch`.
pub async fn write_markers(partition: &Partition, epoch: i32) -> Result<(), TaskError> {
    while let Some(cut) = partition.log().next_unended_cut() {
        let mut batch = marker(&cut, 0).to_vec();
        batch[..8].copy_from_slice(&cut.marker_offset.to_be_bytes());
        batch[12..16].copy_from_slice(&epoch.to_be_bytes());
        partition.propose_fenced(batch.into()).await?;
        log_ended(partition, &cut);
    }
    Ok(())
}

/// Ends the cut transactions of a partition that is in use. Consumers may have received their
/// records, so each keeps its outcome.
pub async fn end_remaining(replica: &Replica) -> Result<(), TaskError> {
    let (log, partition) = (replica.log(), &replica.partition);
    let mut ranges = log.remote_ranges(log.log_start_offset(), i64::MAX);
    ranges.retain(|range| range.is_adopted);
    let found = replica
        .searcher(Limits::THOROUGH)
        .find(&ranges, false)
        .await?;
    let end = ranges.last().map_or(0, |range| range.end);
    let ended = log.cut_transactions();
    for cut in &found.transactions {
        if ended
            .iter()
            .any(|e| e.producer_id == cut.producer_id && e.marker_offset >= end)
        {
            continue;
        }
        replica.check_leader()?;
        let producer = log
            .producers()
            .into_iter()
            .find(|p| p.producer_id == cut.producer_id);
        let written = match producer {
            // As a bumped marker of epoch 0, it is rejected if the producer begins a transaction first.
            None => partition.propose_marker(marker(cut, 0), true),
            // An idempotent producer never begins one.
            Some(p) if p.coordinator_epoch.is_none() && p.txn_first_offset.is_none() => {
                partition.propose_marker(marker(cut, p.epoch), false)
            }
            Some(_) => {
                tracing::warn!(
                    "{}: the transaction of producer {} from offset {} was cut by the recovery, and \
                     its producer id has been used since; a mirror gives it the outcome of the next \
                     marker with that id, unless the records before offset {end} are deleted",
                    replica.name(),
                    cut.producer_id,
                    cut.first_offset
                );
                continue;
            }
        };
        written.await?;
        log_ended(partition, cut);
    }
    replica.propose(RemoteChange::Searched(())).await
}

#[cfg(test)]
mod tests;
