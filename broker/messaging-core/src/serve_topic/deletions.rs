//! Deletes single entries of a stream at its leader.

use super::{Log, removals};
use tidelog_broker_cluster::rpc::{QueueReply, QueueStatus};
use tidelog_broker_metadata::blocking::blocking;
use tidelog_broker_queues::{LogSource, Source as _};
use tidelog_messaging::EntryId;
use tidelog_storage::log::{DeletedRange, DeletedRecords, Deletion, LastDeleted};

/// The most ranges of deleted entries between the remaining ones. The number is limited because
/// each checkpoint stores all ranges.
const RANGES_MAX: usize = 100_000;
/// The log start follows the deleted entries in steps of this size, because each step is a commit.
const TRIM_STEP: i64 = 100;
/// The most ids that are looked up without moving the thread's other tasks to another thread.
const INLINE_IDS_MAX: usize = 64;

impl Log {
    pub(super) async fn delete(
        self,
        ids: Vec<EntryId>,
        call_id: Option<u64>,
    ) -> Option<QueueReply> {
        if let Some(reason) = self.trim_refusal() {
            return Some(QueueReply::of(QueueStatus::Invalid, reason));
        }
        let (replica, mut source) = self.open().await?;
        let mut deletion = match ids.len() <= INLINE_IDS_MAX {
            true => self.deletion_of(ids, &mut source),
            false => blocking(|| self.deletion_of(ids, &mut source)),
        }?;
        let (partition, log) = (&replica.partition, replica.partition.log());
        deletion.call = call_id.map(removals::call);
        if !log.with_deleted(|deleted| has_room(deleted, &deletion)) {
            let reason = format!(
                "the stream has {RANGES_MAX} gaps of deleted entries; trim it, or delete its oldest \
                 entries first"
            );
            return Some(QueueReply::of(QueueStatus::Invalid, reason));
        }
        let reply = removals::commit(partition, deletion).await?;
        let start = log.log_start_offset();
        let first_kept = log.with_deleted(|deleted| deleted.first_kept(start));
        if first_kept - start >= TRIM_STEP {
            // If this proposal is lost, the next deletion repeats it.
            drop(partition.propose_log_start(first_kept - (first_kept - start) % TRIM_STEP));
        }
        Some(reply)
    }

    /// Returns the deletion of the ids that name records. Returns `None` if the log is unreadable.
    fn deletion_of(&self, mut ids: Vec<EntryId>, source: &mut LogSource) -> Option<Deletion> {
        let ((log_start, end), has_append_time) = (source.bounds(), self.has_append_time());
        ids.retain(|id| (log_start..end).contains(&id.offset()));
        ids.sort_unstable_by_key(|id| id.number);
        let mut deletion = Deletion {
            log_start,
            ..Deletion::default()
        };
        for id in ids {
            let offset = id.offset();
            let Some(record) = source.record(offset).ok()? else {
                continue;
            };
            if EntryId::of(offset, record.timestamp_ms, has_append_time) != id {
                continue;
            }
            match deletion.ranges.last_mut() {
                Some(range) if range.end >= offset => range.end = offset + 1,
                _ => deletion.ranges.push(DeletedRange {
                    start: offset,
                    end: offset + 1,
                }),
            }
            deletion.last = Some(LastDeleted {
                offset,
                timestamp_ms: record.timestamp_ms,
            });
        }
        Some(deletion)
    }

    pub(super) async fn count_deleted(self, from: i64) -> Option<QueueReply> {
        let (replica, source) = self.open().await?;
        let from = from.max(source.bounds().0);
        let log = replica.partition.log();
        let (count, last) = log.with_deleted(|deleted| (deleted.count_from(from), deleted.last()));
        Some(QueueReply {
            offsets: last.map_or_else(Vec::new, |last| vec![last.offset, last.timestamp_ms]),
            next_offset: count,
            ..QueueReply::ok()
        })
    }
}

/// Returns whether the set of deleted records has room for a deletion. A deletion that extends
/// existing ranges, or begins at the log start, always has room, so that a stream at the limit can
/// still be emptied.
fn has_room(deleted: &DeletedRecords, deletion: &Deletion) -> bool {
    let is_separate = |range: &&DeletedRange| {
        let next = deleted.range_from(range.start - 1);
        range.start > deletion.log_start && next.is_none_or(|next| next.start > range.end)
    };
    let added = deletion.ranges.iter().filter(is_separate).count();
    added == 0
        || deleted.range_count() - deleted.ranges_below(deletion.log_start) + added <= RANGES_MAX
}
