//! Writes batches speculatively to their segment, so that the journal stores only references.

use super::{GroupLog, batch_of};
use crate::group::state_machine::leader_epoch;
use crate::raft::types::{Command, Payload, RaftEntry, entry_to_record};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tidelog_storage::batch::{BatchHeader, UNCHECKED_BYTES};
use tidelog_storage::journal::{EntryReference, ReferencedFile};
use tidelog_storage::log::{PendingBatch, SpeculativeBatch};

/// Entries whose batches were written to a segment.
pub(super) struct SegmentReferences {
    /// Must be synced before the journal references it.
    pub file: Arc<dyn ReferencedFile>,
    /// The location of each entry's batch, if it was written.
    pub references: Vec<Option<EntryReference>>,
}

impl GroupLog {
    /// Writes the batches of the `new` entries to the partition's segment, if that is possible now.
    pub(super) fn write_speculatively(&self, new: &[RaftEntry]) -> Option<SegmentReferences> {
        let partition = self.partition.as_ref()?;
        let is_allowed = self.write_speculatively.allowed.load(Ordering::Relaxed);
        if !is_allowed || self.journal.is_sync_queue_full() {
            return None;
        }
        let mut pending: Vec<PendingBatch> = {
            let entries = self.entries.lock();
            let newest = entries.queue.iter().rev();
            let unapplied = newest.take_while(|e| e.log_id.index > entries.applied);
            let batches = unapplied.filter_map(|e| PendingBatch::of(e.log_id.index, batch_of(e)?));
            batches.collect()
        };
        pending.reverse();
        let batches = new.iter().filter_map(|entry| {
            let leader_epoch = match &entry.payload {
                Payload::Normal(Command::Mirrored(batch)) => {
                    BatchHeader::parse(batch).ok()?.leader_epoch
                }
                _ => leader_epoch(entry.log_id.term),
            };
            Some(SpeculativeBatch {
                index: entry.log_id.index,
                leader_epoch,
                bytes: batch_of(entry)?.clone(),
                // Other commands carry more than the batch, which a reference would lose.
                write: matches!(
                    entry.payload,
                    Payload::Normal(
                        Command::Produce(_) | Command::ProduceCached(_) | Command::Mirrored(_)
                    )
                ),
            })
        });
        let batches: Vec<SpeculativeBatch> = batches.collect();
        let written = partition.write_speculative(&pending, &batches)?;
        let path = written.path().strip_prefix(self.journal.data_dir());
        let segment: Arc<str> = path.ok()?.to_str()?.into();
        let mut positions = batches.iter().zip(&written.positions).peekable();
        let reference = |entry: &RaftEntry| {
            let index = entry.log_id.index;
            let (batch, position) = positions.next_if(|(batch, _)| batch.index == index)?;
            let record = entry_to_record(entry);
            Some(EntryReference {
                index,
                term: record.term,
                kind: record.kind,
                segment: segment.clone(),
                position: (*position)?,
                head: batch.bytes[..UNCHECKED_BYTES].try_into().ok()?,
            })
        };
        Some(SegmentReferences {
            references: new.iter().map(reference).collect(),
            file: written.file,
        })
    }
}
