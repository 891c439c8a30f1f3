//! Admits or refuses published messages according to the queue's length limit and its deduplication
//! window.

use super::Engine;
use super::read_ahead::PARTITION_MAX;
use crate::source::{Record, Source, Unreadable};
use std::collections::{HashMap, VecDeque};
use std::hash::BuildHasher as _;
use tidelog_messaging::DiscardReason;
use tidelog_messaging::catalog::{Overflow, Queue};
use tidelog_messaging::record::scheduling;

/// The most deduplication ids that one partition keeps. At this limit, publishes wait.
const IDS_MAX: usize = 5_000_000;

/// The placeholder for the offset of a message that is not committed yet.
const IN_FLIGHT: i64 = -1;

/// Returns whether the leader must decide on the admission of each message that is published to the
/// queue.
pub fn needs_admission(queue: &Queue) -> bool {
    let settings = &queue.settings;
    let refuses = settings.overflow.is_some_and(|o| o != Overflow::DropOldest)
        && (settings.max_length.is_some() || settings.max_length_bytes.is_some());
    !queue.storage.is_shared() && (refuses || settings.dedup_window_ms.is_some())
}

#[derive(Debug, Default)]
pub(super) struct Admission {
    /// The expected end offset and the body bytes of each accepted batch that the scan has not
    /// passed.
    unscanned: VecDeque<(i64, u64)>,
    /// The offsets of the messages by their deduplication ids.
    ids: HashMap<u128, i64>,
    /// The deduplication ids with their append times, the oldest first.
    history: VecDeque<(i64, u128)>,
    /// The offset from which a new leader still has to read ids.
    restore_from: Option<i64>,
}

impl Admission {
    /// Resets the positions after a seek. The scan reads the accepted batches again, and all
    /// deduplication ids are already known.
    pub fn forget_positions(&mut self) {
        self.unscanned.iter_mut().for_each(|(_, bytes)| *bytes = 0);
        self.restore_from = None;
    }
}

/// The admission result of one record of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AdmissionResult {
    /// The record is, or is a duplicate of, the accepted record with this index.
    Accepted(usize),
    /// The record is a duplicate of the message at this offset.
    Duplicate(i64),
    /// The record exceeds the length limit.
    Refused,
}

#[derive(Debug, Default)]
pub struct AdmittedBatch {
    pub accepted: Vec<Record>,
    pub results: Vec<AdmissionResult>,
    /// The deduplication ids of the accepted records, with their indexes.
    pub ids: HashMap<u128, usize>,
}

impl Admission {
    /// Moves the times of the remembered deduplication ids.
    pub(super) fn shift_history(&mut self, by_ms: i64) {
        self.history.iter_mut().for_each(|(ms, _)| *ms += by_ms);
    }
}

impl<S: Source> Engine<S> {
    /// Decides which records of a batch the queue accepts. Returns `None` if the batch must be sent
    /// again later.
    ///
    /// The caller must propose the accepted records at once, and discard the engine if that fails.
    /// The records of a transaction are accepted or refused together, and none of them counts as a
    /// duplicate.
    pub fn admit(&mut self, records: Vec<Record>, is_transaction: bool) -> Option<AdmittedBatch> {
        // Delivered and expired messages do not count towards the limit, and a limit in bytes needs
        // the sizes of all other messages. The engine therefore catches up first.
        let refuses = (self.settings().overflow).is_some_and(|o| o != Overflow::DropOldest);
        if refuses {
            self.dispatch();
        }
        self.next_ready();
        self.expire_ids();
        let id_of = |record| self.dedup_id(record).filter(|_| !is_transaction);
        let ids: Vec<_> = records.iter().map(id_of).collect();
        let is_in_flight = |id| self.admission.ids.get(id) == Some(&IN_FLIGHT);
        if self.is_behind()
            || self.admission.ids.len() >= IDS_MAX
            || ids.iter().flatten().any(is_in_flight)
        {
            return None;
        }
        let scan = self.scan;
        let unscanned = &mut self.admission.unscanned;
        while unscanned.pop_front_if(|(end, _)| *end <= scan).is_some() {}
        let counted = self.end.max(scan);
        let end = unscanned
            .back()
            .map_or(counted, |(end, _)| counted.max(*end));
        let mut earlier_bytes: u64 = unscanned.iter().map(|(_, bytes)| bytes).sum();
        // A message in flight does not count either if a consumer waits for it, unless older
        // messages are still ready.
        let in_flight = (end - counted) as u64;
        let credit = match refuses && self.index.counts().ready == 0 {
            true => self.waiting_credit(),
            false => 0,
        };
        if credit > 0 && in_flight <= credit {
            earlier_bytes = 0;
        }
        let parked = match self.settings().retains_dead_letters {
            true => self.outbox.parked(),
            false => 0,
        };
        let (mut admitted, mut bytes) = (AdmittedBatch::default(), 0);
        for (record, id) in records.into_iter().zip(ids) {
            let original = id.and_then(|id| match admitted.ids.get(&id) {
                Some(index) => Some(AdmissionResult::Accepted(*index)),
                None => self
                    .admission
                    .ids
                    .get(&id)
                    .copied()
                    .map(AdmissionResult::Duplicate),
            });
            if let Some(result) = original {
                self.count_discards(DiscardReason::Duplicate, 1);
                admitted.results.push(result);
                continue;
            }
            let body_bytes = scheduling(&record.fields).body_bytes as u64;
            let ahead = in_flight + admitted.accepted.len() as u64;
            let messages = parked + ahead.saturating_sub(credit) + 1;
            if refuses && self.exceeds_limit(messages, earlier_bytes + body_bytes) {
                admitted.results.push(AdmissionResult::Refused);
                continue;
            }
            self.remember(id, self.now_ms, IN_FLIGHT);
            admitted
                .results
                .push(AdmissionResult::Accepted(admitted.accepted.len()));
            admitted
                .ids
                .extend(id.map(|id| (id, admitted.accepted.len())));
            bytes += body_bytes;
            if ahead >= credit {
                earlier_bytes += body_bytes;
            }
            admitted.accepted.push(record);
        }
        if is_transaction && admitted.results.contains(&AdmissionResult::Refused) {
            admitted.results.fill(AdmissionResult::Refused);
            (admitted.accepted, bytes) = (Vec::new(), 0);
        }
        // Only a limit in bytes needs to know more than the last batch, and such a limit keeps the
        // scan at the end of the log.
        if self.settings().max_length_bytes.is_none() {
            self.admission.unscanned.clear();
        }
        let end = end + admitted.accepted.len() as i64;
        if !admitted.accepted.is_empty() || self.admission.unscanned.is_empty() {
            self.admission.unscanned.push_back((end, bytes));
        }
        Some(admitted)
    }

    /// Returns whether delayed messages fill half of the read-ahead, so that no more of them are
    /// accepted.
    pub fn has_too_many_delayed(&self) -> bool {
        self.index.counts().delayed >= PARTITION_MAX as u64 / 2
    }

    fn dedup_id(&self, record: &Record) -> Option<u128> {
        self.settings().dedup_window_ms?;
        let id = scheduling(&record.fields).dedup_id?;
        let half = |salt: u8| u128::from(self.hasher.hash_one((salt, id)));
        Some(half(0) << 64 | half(1))
    }

    /// Records the offsets of the accepted records of an admitted batch, after their commit.
    pub fn committed(&mut self, ids: &HashMap<u128, usize>, base_offset: i64) {
        for (id, index) in ids {
            if let Some(offset) = self.admission.ids.get_mut(id) {
                *offset = base_offset + *index as i64;
            }
        }
    }

    fn remember(&mut self, id: Option<u128>, appended_ms: i64, offset: i64) {
        if let Some(id) = id.filter(|id| self.admission.ids.insert(*id, offset).is_none()) {
            self.admission
                .history
                .push_back((appended_ms.min(self.now_ms), id));
        }
    }

    fn window_start_ms(&self) -> i64 {
        let window_ms = self.settings().dedup_window_ms.unwrap_or(0);
        self.now_ms.saturating_sub_unsigned(window_ms)
    }

    fn expire_ids(&mut self) {
        let start_ms = self.window_start_ms();
        while let Some((_, id)) = self
            .admission
            .history
            .pop_front_if(|(ms, _)| *ms < start_ms)
        {
            self.admission.ids.remove(&id);
        }
    }

    /// Makes the recovery read the deduplication ids of the records from `offset` on.
    pub fn restore_ids_from(&mut self, offset: i64) {
        self.admission.restore_from = Some(offset);
    }

    /// Reads some deduplication ids from the log. Returns true when it has read all.
    pub(super) fn restore_duplicates(&mut self) -> bool {
        let from = self
            .admission
            .restore_from
            .map(|from| from.max(self.source.bounds().0));
        let Some(from) = from.filter(|from| *from < self.end) else {
            return true;
        };
        match self.source.read(from) {
            Ok((records, next)) => {
                let records = records.to_vec();
                self.admission.restore_from = Some(next);
                self.spend(records.len().max(1));
                for record in records {
                    self.remember(self.dedup_id(&record), record.timestamp_ms, record.offset);
                }
            }
            Err(Unreadable) => self.is_unreadable = true,
        }
        false
    }
}
