//! Builds a shard from its partition's log.

use super::{Malformed, Marker, Reader, Record, Shard};
use tidelog_storage::batch::{BatchHeader, for_each_record};
use tidelog_storage::error::StorageError;
use tidelog_storage::log::PartitionLog;

const READ_BYTES: usize = 1 << 20;

/// The outcome of loading.
#[derive(Debug)]
pub enum LoadOutcome {
    /// All records below this offset were replayed.
    Complete(i64),
    /// `keep_going` returned `false`, the replica was closed, or an erasure has begun.
    Abandoned,
    /// The log cannot be read at this offset.
    Unreadable(i64, StorageError),
}

/// Replays the committed log from its start to its current end, while `keep_going` returns `true`.
/// Blocks on cold reads.
pub fn replay<S: Shard>(
    shard: &mut S,
    log: &PartitionLog,
    keep_going: impl Fn() -> bool,
) -> LoadOutcome {
    let end = log.log_end_offset();
    let (mut next, erasure_epoch) = (log.log_start_offset(), log.erasure_epoch());
    while next < end {
        if !keep_going() {
            return LoadOutcome::Abandoned;
        }
        let read = match log.read(next, end, READ_BYTES, true) {
            Ok(read) => read,
            Err(StorageError::Closed { .. }) => return LoadOutcome::Abandoned,
            Err(_) if !keep_going() => return LoadOutcome::Abandoned,
            Err(error) => return LoadOutcome::Unreadable(next, error),
        };
        if read.next_offset <= next {
            // The remaining records have been removed.
            break;
        }
        for slice in &read.slices {
            let mut rest = &slice[..];
            while let Ok(header) = BatchHeader::parse(rest) {
                let Some((batch, tail)) = rest.split_at_checked(header.size_in_bytes()) else {
                    break;
                };
                replay_batch(shard, &header, batch);
                rest = tail;
            }
        }
        next = read.next_offset;
    }
    // An erasure that has begun meanwhile may have hidden the tombstones of records that were read.
    match log.erasure_epoch() == erasure_epoch {
        true => LoadOutcome::Complete(end),
        false => LoadOutcome::Abandoned,
    }
}

fn replay_batch<S: Shard>(shard: &mut S, header: &BatchHeader, batch: &[u8]) {
    let transaction = header
        .is_transactional()
        .then_some((header.producer_id, header.producer_epoch));
    let walked = for_each_record(batch, |view| {
        let outcome = if header.is_control() {
            read_marker(header, view.key, view.value).map(|marker| {
                if let Some(marker) = marker {
                    shard.replay_marker(&marker);
                }
            })
        } else {
            shard.replay(&Record {
                offset: view.offset,
                timestamp_ms: view.timestamp,
                key: view.key.unwrap_or_default(),
                value: view.value,
                transaction,
            })
        };
        if let Err(error) = outcome {
            tracing::error!(
                offset = view.offset,
                "skipping malformed coordinator record: {error}"
            );
        }
        true
    });
    if let Err(error) = walked {
        tracing::error!(
            offset = header.base_offset,
            "skipping malformed coordinator batch: {error}"
        );
    }
}

/// Returns `None` for control records that are not transaction markers.
fn read_marker(
    header: &BatchHeader,
    key: Option<&[u8]>,
    value: Option<&[u8]>,
) -> Result<Option<Marker>, Malformed> {
    let mut key = Reader::new(key.unwrap_or_default());
    let (_version, kind) = (key.i16()?, key.i16()?);
    let commit = match kind {
        0 => false,
        1 => true,
        _ => return Ok(None),
    };
    let mut value = Reader::new(value.unwrap_or_default());
    let (_version, coordinator_epoch) = (value.i16()?, value.i32()?);
    Ok(Some(Marker {
        producer_id: header.producer_id,
        producer_epoch: header.producer_epoch,
        coordinator_epoch,
        commit,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transaction::{TransactionConfig, TransactionShard};
    use tidelog_storage::batch::rebuild::filler;
    use tidelog_storage::log::LogConfig;

    #[test]
    fn a_replica_that_is_removed_during_the_replay_is_not_unreadable() {
        let dir = std::env::temp_dir().join(format!("tidelog-{}", uuid::Uuid::new_v4()));
        let log = PartitionLog::open(&dir, [1; 16], LogConfig::default(), None).expect("opened");
        log.append_copied(&filler(0, 9, 1)).expect("appended");
        let mut shard = TransactionShard::new(TransactionConfig {
            timeout_max_ms: 1,
            id_expiration_ms: 1,
        });
        let outcome = replay(&mut shard, &log, || log.delete().is_ok());
        assert!(matches!(outcome, LoadOutcome::Abandoned), "{outcome:?}");
    }
}
