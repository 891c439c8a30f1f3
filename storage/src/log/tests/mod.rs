//! Tests of the partition log.

mod aborted;
mod append;
mod cache;
mod catch_up;
mod compaction;
mod compaction_progress;
mod compaction_transactions;
mod crash;
mod direct;
mod disk_full;
mod erase;
mod failed_writes;
mod finished;
mod flush;
mod former;
mod idle_producers;
mod index;
mod inspect;
mod largest_time;
mod lazy_index;
mod lookup;
mod mirror;
#[cfg(target_os = "linux")]
mod open_files;
mod producers;
mod read;
mod recent;
mod remote;
mod repair;
mod retention;
mod scrub;
mod shares;
mod speculative;
mod syncs;
mod timers;
mod transactions;
mod watermarks;

use super::{
    AppendBatch, AppendOutcome, BatchOrigin, FlushTicket, LogConfig, PartitionLog, PendingBatch,
    SpeculativeBatch,
};
use crate::batch::samples::Sample;
use crate::batch::{BatchHeader, batch_crc};
use crate::error::StorageError;
use crate::ids::{LeaderEpoch, Offset};
use crate::test_disk::scratch;
use bytes::Bytes;
use std::path::Path;
use tempfile::TempDir;

/// A config with segments of a few batches and an index entry for almost every batch.
fn small() -> LogConfig {
    LogConfig {
        segment_bytes: 2_000,
        index_interval_bytes: 100,
        ..LogConfig::default()
    }
}

fn open_with(
    dir: &Path,
    config: LogConfig,
    checkpoint: Option<&[u8]>,
) -> Result<PartitionLog, StorageError> {
    PartitionLog::open(dir, [7; 16], config, checkpoint)
}

fn open(dir: &Path, checkpoint: Option<&[u8]>) -> PartitionLog {
    open_with(dir, small(), checkpoint).expect("the log opens")
}

/// Makes everything durable and returns the checkpoint that the journal would store.
fn flush(log: &PartitionLog) -> Vec<u8> {
    log.begin_flush()
        .and_then(super::FlushTicket::finish)
        .expect("flushed")
}

fn append_all(log: &PartitionLog, batches: &[(Bytes, LeaderEpoch)]) -> Vec<AppendOutcome> {
    let batches: Vec<AppendBatch> = batches
        .iter()
        .map(|(bytes, leader_epoch)| AppendBatch {
            bytes: bytes.clone(),
            index: 0,
            leader_epoch: *leader_epoch,
            origin: BatchOrigin::Client,
        })
        .collect();
    log.append(&batches).expect("appended")
}

fn append(log: &PartitionLog, sample: &Sample, epoch: LeaderEpoch) -> AppendOutcome {
    append_all(log, &[(sample.build(), epoch)])[0]
}

/// Speculatively writes and syncs the batch of entry `index`, after `pending` batches of the same
/// size.
fn sync_speculative(log: &PartitionLog, index: u64, pending: u64, bytes: &Bytes) {
    let pending = (index - pending..index).map(|at| PendingBatch::of(at, bytes).expect("a header"));
    let batch = SpeculativeBatch {
        index,
        leader_epoch: 1,
        bytes: bytes.clone(),
        write: true,
    };
    let written = log.write_speculative(&pending.collect::<Vec<_>>(), &[batch]);
    let written = written.expect("written");
    let from = written.positions[0].expect("a position");
    written
        .file
        .sync(from..from + bytes.len() as u64)
        .expect("synced");
}

fn apply_entry(log: &PartitionLog, index: u64, bytes: &Bytes) {
    let batch = AppendBatch {
        bytes: bytes.clone(),
        index,
        leader_epoch: 1,
        origin: BatchOrigin::Client,
    };
    log.append(&[batch]).expect("appended");
}

fn appended(base_offset: Offset, last_offset: Offset) -> AppendOutcome {
    AppendOutcome::Appended {
        base_offset,
        last_offset,
    }
}

/// The bytes of all batches from `from` to the end.
fn bytes_from(log: &PartitionLog, from: Offset) -> Vec<u8> {
    let mut out = Vec::new();
    let mut next = from;
    while next < log.log_end_offset() {
        let read = log
            .read(next, Offset::MAX, 1_500, true)
            .expect("a read within the log");
        assert!(read.next_offset > next, "stuck at {next}");
        assert_eq!(
            read.bytes,
            read.slices.iter().map(|slice| slice.len()).sum::<usize>()
        );
        read.slices.iter().for_each(|s| out.extend_from_slice(s));
        next = read.next_offset;
    }
    out
}

/// Parses the headers of the batches in `bytes` and verifies their checksums.
fn headers(bytes: &[u8]) -> Vec<BatchHeader> {
    let mut rest = bytes;
    let mut headers = Vec::new();
    while !rest.is_empty() {
        let header = BatchHeader::parse(rest).expect("a header");
        let (batch, tail) = rest.split_at(header.size_in_bytes());
        assert_eq!(batch_crc(batch), header.crc);
        headers.push(header);
        rest = tail;
    }
    headers
}

/// The result of `work`, and the bytes that its system calls have read, plus about 100.
fn counting_reads<T>(work: impl FnOnce() -> T) -> (T, u64) {
    let total = || -> u64 {
        let text = std::fs::read_to_string("/proc/thread-self/io").expect("the I/O counters");
        let count = text.lines().find_map(|line| line.strip_prefix("rchar: "));
        count.expect("a count").parse().expect("a number")
    };
    let before = total();
    let result = work();
    (result, total() - before)
}

/// The state that two replicas must agree on.
fn state_of(log: &PartitionLog) -> impl PartialEq + std::fmt::Debug + use<> {
    let (start, end) = (log.log_start_offset(), log.log_end_offset());
    (
        bytes_from(log, start),
        start,
        end,
        log.producers(),
        log.manifest(),
    )
}
