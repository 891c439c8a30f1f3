//! The log's state, as journaled at a checkpoint and as sent to a replica that is catching up.

use super::epochs::LeaderEpochs;
use super::mirror::MirrorStatus;
use super::producers::{ProducedBatch, ProducerState, Producers};
use super::remote::{FilePosition, RemoteList};
use super::shares::{ProgressRecord, Shares};
use crate::error::StorageError;
use crate::ids::Offset;
use prost::Message;
use std::path::Path;

const VERSION: u32 = 1;

/// All state of a log except its batches.
#[derive(Clone, PartialEq, Message)]
pub struct LogState {
    #[prost(uint32, tag = "1")]
    pub version: u32,
    #[prost(int64, tag = "2")]
    pub start_offset: i64,
    #[prost(int64, tag = "3")]
    pub end_offset: i64,
    /// Base offset of the active segment.
    #[prost(int64, tag = "4")]
    pub segment_base: i64,
    /// Length of the active segment.
    #[prost(uint64, tag = "5")]
    pub segment_bytes: u64,
    #[prost(message, repeated, tag = "6")]
    pub epochs: Vec<Epoch>,
    #[prost(message, repeated, tag = "7")]
    pub producers: Vec<Producer>,
    /// Manifests only: tombstones and markers below this offset may have been compacted away.
    #[prost(int64, tag = "8")]
    pub gone_below: i64,
    /// See [`Producers::expired_below`].
    #[prost(int64, tag = "9")]
    pub producers_forgotten_below: i64,
    /// Closed segments whose files extend beyond their valid length.
    #[prost(message, repeated, tag = "10")]
    pub segment_lengths: Vec<SegmentLength>,
    /// Share group progress. Absent if stored before `metadata.version` 6.
    #[prost(message, repeated, tag = "11")]
    pub shares: Vec<ProgressRecord>,
    /// Records below this offset are only in remote storage. This field and the next three are
    /// absent if stored before `metadata.version` 7.
    #[prost(int64, tag = "12")]
    pub local_start: i64,
    /// Checkpoints only: the file that lists the remote ranges.
    #[prost(message, optional, tag = "13")]
    pub remote_file: Option<FilePosition>,
    /// Manifests only: the remote ranges.
    #[prost(message, optional, tag = "14")]
    pub remote: Option<RemoteList>,
    #[prost(message, optional, tag = "15")]
    pub mirror: Option<MirrorStatus>,
    /// Checkpoints only, in the order of the segments. A build that drops them only omits a check.
    #[prost(message, repeated, tag = "16")]
    pub aborted_checksums: Vec<AbortedChecksum>,
}

/// The checksum of a segment's aborted transactions. It no longer applies once compaction has changed
/// the segment's length.
#[derive(Clone, PartialEq, Message)]
pub struct AbortedChecksum {
    #[prost(int64, tag = "1")]
    pub segment_base: i64,
    #[prost(uint64, tag = "2")]
    pub segment_bytes: u64,
    #[prost(fixed32, tag = "3")]
    pub checksum: u32,
}

/// The valid length of a closed segment. Data beyond it was written speculatively and is no longer
/// needed.
#[derive(Clone, PartialEq, Message)]
pub struct SegmentLength {
    #[prost(int64, tag = "1")]
    pub segment_base: i64,
    #[prost(uint64, tag = "2")]
    pub segment_bytes: u64,
}

#[derive(Clone, PartialEq, Message)]
pub struct Epoch {
    #[prost(int32, tag = "1")]
    pub epoch: i32,
    #[prost(int64, tag = "2")]
    pub start_offset: i64,
}

#[derive(Clone, PartialEq, Message)]
pub struct Producer {
    #[prost(int64, tag = "1")]
    pub id: i64,
    #[prost(int32, tag = "2")]
    pub epoch: i32,
    #[prost(int64, tag = "3")]
    pub last_timestamp: i64,
    #[prost(message, repeated, tag = "4")]
    pub batches: Vec<Batch>,
    #[prost(int32, optional, tag = "5")]
    pub coordinator_epoch: Option<i32>,
    #[prost(int64, optional, tag = "6")]
    pub txn_first_offset: Option<i64>,
    #[prost(int64, optional, tag = "7")]
    pub last_marker: Option<i64>,
    #[prost(int64, optional, tag = "8")]
    pub idle_since_ms: Option<i64>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Batch {
    #[prost(int32, tag = "1")]
    pub base_sequence: i32,
    #[prost(int32, tag = "2")]
    pub last_sequence: i32,
    #[prost(int64, tag = "3")]
    pub base_offset: i64,
    #[prost(int64, tag = "4")]
    pub last_offset: i64,
}

impl LogState {
    pub fn new(
        start_offset: Offset,
        end_offset: Offset,
        segment: (Offset, u64),
        epochs: &LeaderEpochs,
        producers: &Producers,
        shares: &Shares,
    ) -> LogState {
        LogState {
            version: VERSION,
            start_offset,
            end_offset,
            segment_base: segment.0,
            segment_bytes: segment.1,
            epochs: epochs
                .entries
                .iter()
                .map(|(epoch, start_offset)| Epoch {
                    epoch: *epoch,
                    start_offset: *start_offset,
                })
                .collect(),
            producers: producers
                .sorted()
                .into_iter()
                .map(|(id, state)| producer(id, state))
                .collect(),
            gone_below: 0,
            producers_forgotten_below: producers.expired_below(),
            segment_lengths: Vec::new(),
            shares: shares.to_records(),
            local_start: 0,
            remote_file: None,
            remote: None,
            mirror: None,
            aborted_checksums: Vec::new(),
        }
    }

    /// The valid length of a closed segment whose file may be longer.
    pub fn valid_length(&self, segment_base: Offset) -> Option<u64> {
        let cut = self
            .segment_lengths
            .iter()
            .find(|c| c.segment_base == segment_base);
        cut.map(|cut| cut.segment_bytes)
    }

    /// The checksum that the aborted transactions of a segment must have, if it is known.
    pub fn aborted_checksum(&self, segment_base: Offset, segment_bytes: u64) -> Option<u32> {
        let all = &self.aborted_checksums;
        let found = all.binary_search_by_key(&(segment_base, segment_bytes), |c| {
            (c.segment_base, c.segment_bytes)
        });
        Some(all[found.ok()?].checksum)
    }

    pub fn read(bytes: &[u8], path: &Path) -> Result<LogState, StorageError> {
        let state = LogState::decode(bytes)
            .map_err(|e| StorageError::corrupt(path, format!("log state: {e}")))?;
        if state.version == 0 {
            return Err(StorageError::corrupt(path, "log state: missing version"));
        }
        if state.version != VERSION {
            let what = format!("log state version {}", state.version);
            return Err(StorageError::newer(path, what));
        }
        Ok(state)
    }

    /// Drops all segments, leaving an empty log at the same end offset.
    pub fn clear_segments(&mut self) {
        self.start_offset = self.end_offset;
        self.forget_segments();
    }

    /// Drops all segments, whose records remain in remote storage.
    pub fn clear_local_segments(&mut self) {
        self.local_start = self.end_offset;
        self.forget_segments();
    }

    fn forget_segments(&mut self) {
        if self.segment_bytes > 0 {
            // The segment's file may not be removed immediately.
            self.segment_lengths.push(SegmentLength {
                segment_base: self.segment_base,
                segment_bytes: self.segment_bytes,
            });
        }
        self.segment_base = self.end_offset;
        self.segment_bytes = 0;
    }

    pub fn epochs(&self) -> LeaderEpochs {
        LeaderEpochs {
            entries: self
                .epochs
                .iter()
                .map(|e| (e.epoch, e.start_offset))
                .collect(),
        }
    }

    pub fn shares(&self, path: &Path) -> Result<Shares, StorageError> {
        Shares::from_records(&self.shares).map_err(|e| StorageError::corrupt(path, e))
    }

    pub fn producers(&self) -> Producers {
        let mut producers = Producers::default();
        producers.restore_expired_below(self.producers_forgotten_below);
        for p in &self.producers {
            let state = ProducerState {
                epoch: p.epoch as i16,
                last_timestamp: p.last_timestamp,
                batches: p
                    .batches
                    .iter()
                    .map(|b| ProducedBatch {
                        base_sequence: b.base_sequence,
                        last_sequence: b.last_sequence,
                        base_offset: b.base_offset,
                        last_offset: b.last_offset,
                    })
                    .collect(),
                coordinator_epoch: p.coordinator_epoch,
                txn_first_offset: p.txn_first_offset,
                last_marker: p.last_marker,
                idle_since_ms: p.idle_since_ms,
            };
            producers.restore(p.id, Some(state));
        }
        producers
    }
}

fn producer(id: i64, state: &ProducerState) -> Producer {
    Producer {
        id,
        epoch: i32::from(state.epoch),
        last_timestamp: state.last_timestamp,
        batches: state
            .batches
            .iter()
            .map(|b| Batch {
                base_sequence: b.base_sequence,
                last_sequence: b.last_sequence,
                base_offset: b.base_offset,
                last_offset: b.last_offset,
            })
            .collect(),
        coordinator_epoch: state.coordinator_epoch,
        txn_first_offset: state.txn_first_offset,
        last_marker: state.last_marker,
        idle_since_ms: state.idle_since_ms,
    }
}
