//! Serves [`NamedCall`]s. The pending entries are kept apart from the engine's index, because they
//! outlive their records and stay when the cursor moves.

mod pending_entries;
#[cfg(test)]
mod tests;

pub use pending_entries::{ACK_RECORD, PendingEntries, named_backlog};

use super::source::{Source, Undeleted, Unreadable};
use bytes::Bytes;
use pending_entries::Lease;
use tidelog_broker_cluster::rpc::NamedRequest;
use tidelog_messaging::{
    EntryId, HOLDER_NAME_BYTES_MAX, LeaseRange, NamedCall, NamedDelivery, NamedReply, Transfer,
};

/// The most messages of a partition that are leased at a time, in any way.
pub const LEASES_MAX: u64 = 120_000;
const HOLDERS_MAX: usize = 10_000;
const REPLY_LEASES_MAX: u64 = 10_000;
/// The size limit of a reply. The last record may exceed it.
const REPLY_BYTES: usize = 4 << 20;
/// The most reads of one delivery that find only aborted records or transaction markers.
const EMPTY_READS_MAX: usize = 256;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("the log is not readable yet")]
    Unreadable,
    #[error("the group has {LEASES_MAX} pending entries; acknowledge some")]
    Leases,
    #[error(
        "a group may have {HOLDERS_MAX} consumers, with names of {HOLDER_NAME_BYTES_MAX} bytes; \
         use a shorter name, or acknowledge or claim all pending entries of a consumer"
    )]
    Holders,
}

impl From<Unreadable> for Refusal {
    fn from(_: Unreadable) -> Refusal {
        Refusal::Unreadable
    }
}

struct Call<'a> {
    pending_entries: &'a mut PendingEntries,
    source: &'a mut dyn Source,
    request: &'a NamedRequest,
    now_ms: i64,
    reply: NamedReply,
    bytes: usize,
}

/// Serves one request. A request that is repeated, also after [`Refusal::Unreadable`], gets the
/// leases of its earlier attempts and does not count their deliveries again.
pub fn handle(
    pending_entries: &mut PendingEntries,
    source: &mut dyn Source,
    request: &NamedRequest,
    now_ms: i64,
) -> Result<NamedReply, Refusal> {
    let mut call = Call {
        pending_entries,
        source: &mut Undeleted(source),
        request,
        now_ms,
        reply: NamedReply::default(),
        bytes: 0,
    };
    match &request.call {
        Some(NamedCall::Deliver(delivery)) => call.deliver(delivery)?,
        Some(NamedCall::Redeliver(range)) => call.redeliver(range)?,
        Some(NamedCall::Transfer(transfer)) => call.transfer(transfer)?,
        Some(NamedCall::Acknowledge(list)) => {
            let ended = list
                .ids
                .iter()
                .filter(|id| call.pending_entries.finish(**id));
            call.reply.count = ended.count() as i64;
        }
        Some(NamedCall::List(range)) => call
            .select(range)
            .into_iter()
            .for_each(|id| call.add(id, None)),
        Some(NamedCall::AddHolder(name)) if call.pending_entries.has_holder(name) => {}
        Some(NamedCall::AddHolder(name)) => call.reply.count = call.holder(name).map(|_| 1)?,
        Some(NamedCall::RemoveHolder(name)) => {
            call.reply.count = call.pending_entries.remove_holder(name)
        }
        Some(NamedCall::Move(cursor)) => call.pending_entries.set_cursor(*cursor),
        Some(NamedCall::Describe(())) | None => call.describe(),
    }
    Ok(NamedReply {
        cursor: call.pending_entries.cursor(),
        now_ms,
        ..call.reply
    })
}

impl Call<'_> {
    fn holder(&mut self, name: &[u8]) -> Result<u64, Refusal> {
        if name.len() > HOLDER_NAME_BYTES_MAX {
            return Err(Refusal::Holders);
        }
        let has_room = self.pending_entries.holders().len() < HOLDERS_MAX
            || self.pending_entries.has_holder(name);
        if !has_room {
            let idle = self.pending_entries.longest_idle_holder();
            self.pending_entries
                .remove_holder(&idle.ok_or(Refusal::Holders)?);
        }
        Ok(self.pending_entries.touch(name, self.now_ms, false))
    }

    fn add(&mut self, id: EntryId, fields: Option<Bytes>) {
        let lease = self.pending_entries.describe(id, fields);
        self.bytes += lease.holder.len() + lease.fields.as_ref().map_or(0, Bytes::len);
        self.reply.leases.push(lease);
    }

    fn has_room(&self, count: u64) -> bool {
        let taken = (self.reply.leases.len() + self.reply.gone.len()) as u64;
        taken < count.min(REPLY_LEASES_MAX) && self.bytes < REPLY_BYTES
    }

    fn may_lease(&self, id: EntryId) -> bool {
        let leases = self.pending_entries.leases();
        (leases.len() as u64) < LEASES_MAX || leases.contains_key(&id)
    }

    fn lease(&self, holder: u64, deliveries: i64) -> Lease {
        Lease {
            holder,
            deliveries,
            delivered_ms: self.now_ms,
            attempt: self.request.attempt,
        }
    }

    fn is_idle(&self, lease: &Lease, idle_min_ms: i64) -> bool {
        (self.now_ms - lease.delivered_ms).max(0) >= idle_min_ms
    }

    /// Returns whether the record has been trimmed or deleted.
    fn is_gone(&self, offset: i64) -> bool {
        let deleted = self.source.deleted_from(offset);
        offset < self.source.bounds().0 || deleted.is_some_and(|range| range.contains(&offset))
    }

    /// Reads the record with this id. Returns `None` if the log has no such record.
    fn read(&mut self, id: EntryId) -> Result<Option<Bytes>, Unreadable> {
        let (start, end) = self.source.bounds();
        if !(start..end).contains(&id.offset()) {
            return Ok(None);
        }
        let is_leased = self.pending_entries.leases().contains_key(&id);
        let record = self.source.record(id.offset())?.filter(|record| {
            is_leased
                || EntryId::of(
                    record.offset,
                    record.timestamp_ms,
                    self.request.has_append_time,
                ) == id
        });
        Ok(record.map(|record| record.fields))
    }

    fn deliver(&mut self, delivery: &NamedDelivery) -> Result<(), Refusal> {
        let holder = self.holder(&delivery.holder)?;
        if self.request.is_repeated {
            let held = self
                .pending_entries
                .ids_from(EntryId::MIN, Some(&delivery.holder));
            let own =
                held.filter(|id| self.pending_entries.leases()[id].attempt == self.request.attempt);
            for id in own.collect::<Vec<_>>() {
                let fields = self.read(id)?;
                self.add(id, fields);
            }
        }
        let result = self.deliver_new(delivery, holder);
        if self.reply.leases.is_empty() {
            return result;
        }
        self.pending_entries
            .touch(&delivery.holder, self.now_ms, !delivery.is_settled);
        Ok(())
    }

    fn deliver_new(&mut self, delivery: &NamedDelivery, holder: u64) -> Result<(), Refusal> {
        let ((start, end), mut cursor) = (self.source.bounds(), self.pending_entries.cursor());
        let (mut result, mut empty_reads) = (Ok(()), 0);
        if cursor.offset < start {
            // A reader waits at the cursor, which must therefore pass the trimmed records.
            (cursor.offset, cursor.entries_read) = (start, cursor.entries_read.map(|_| start));
        }
        while cursor.offset < end && self.has_room(delivery.count) {
            let read = self.source.read(cursor.offset).ok();
            let Some((records, next)) = read.filter(|_| empty_reads < EMPTY_READS_MAX) else {
                result = Err(Refusal::Unreadable);
                break;
            };
            let Some(record) = records.first().cloned() else {
                (cursor.offset, cursor.entries_read) = (next, Some(next));
                empty_reads += 1;
                continue;
            };
            let id = EntryId::of(
                record.offset,
                record.timestamp_ms,
                self.request.has_append_time,
            );
            if !delivery.is_settled {
                if !self.may_lease(id) {
                    result = Err(Refusal::Leases);
                    break;
                }
                self.pending_entries.put(id, self.lease(holder, 1));
            }
            let next = record.offset + 1;
            let read = cursor.entries_read.unwrap_or(cursor.offset);
            cursor.entries_read = Some(read.saturating_add(next.saturating_sub(cursor.offset)));
            (cursor.offset, cursor.last_delivered) = (next, id);
            self.add(id, Some(record.fields));
        }
        if cursor != self.pending_entries.cursor() {
            self.pending_entries.set_cursor(cursor);
        }
        result
    }

    fn select(&mut self, range: &LeaseRange) -> Vec<EntryId> {
        let ids = self
            .pending_entries
            .ids_from(range.first, range.holder.as_deref());
        let mut ids = ids
            .take_while(|id| *id <= range.last)
            .filter(|id| self.is_idle(&self.pending_entries.leases()[id], range.idle_min_ms));
        let selected = ids
            .by_ref()
            .take(range.count.min(REPLY_LEASES_MAX) as usize)
            .collect();
        let next = ids.next();
        drop(ids);
        self.reply.next = next;
        selected
    }

    fn redeliver(&mut self, range: &LeaseRange) -> Result<(), Refusal> {
        self.holder(range.holder.as_deref().unwrap_or_default())?;
        for id in self.select(range) {
            if !self.has_room(range.count) {
                break;
            }
            let (fields, old) = (self.read(id)?, self.pending_entries.leases()[&id]);
            if fields.is_some() && old.attempt != self.request.attempt {
                self.pending_entries
                    .put(id, self.lease(old.holder, old.deliveries.saturating_add(1)));
            }
            self.add(id, fields);
        }
        Ok(())
    }

    fn transfer(&mut self, transfer: &Transfer) -> Result<(), Refusal> {
        let holder = self.holder(&transfer.holder)?;
        let mut ids = transfer.ids.clone();
        if let Some(from) = transfer.from {
            let mut all = self.pending_entries.ids_from(from, None);
            ids.extend(
                all.by_ref()
                    .take(10 * transfer.count.min(REPLY_LEASES_MAX) as usize),
            );
            self.reply.next = all.next();
        }
        for id in ids {
            if !self.has_room(transfer.count) {
                self.reply.next = Some(id);
                break;
            }
            self.transfer_one(transfer, holder, id)?;
        }
        self.pending_entries
            .touch(&transfer.holder, self.now_ms, !self.reply.leases.is_empty());
        Ok(())
    }

    fn transfer_one(
        &mut self,
        transfer: &Transfer,
        holder: u64,
        id: EntryId,
    ) -> Result<(), Refusal> {
        let old = self.pending_entries.leases().get(&id).copied();
        let is_own =
            self.request.is_repeated && old.is_some_and(|old| old.attempt == self.request.attempt);
        let is_due = match &old {
            Some(old) => {
                is_own || self.is_idle(old, transfer.idle_min_ms) || self.is_gone(id.offset())
            }
            None => transfer.is_forced && self.may_lease(id),
        };
        if !is_due {
            return Ok(());
        }
        let Some(fields) = self.read(id)? else {
            self.reply
                .gone
                .extend(self.pending_entries.finish(id).then_some(id));
            return Ok(());
        };
        if !is_own {
            let counted = old
                .map_or(1, |old| old.deliveries)
                .saturating_add((!transfer.omits_records).into());
            let mut lease = self.lease(holder, transfer.deliveries.unwrap_or(counted));
            let delivered_ms = transfer
                .delivered_ms
                .unwrap_or(self.now_ms.saturating_sub(transfer.idle_ms));
            if (0..self.now_ms).contains(&delivered_ms) {
                lease.delivered_ms = delivered_ms;
            }
            self.pending_entries.put(id, lease);
        }
        self.add(id, (!transfer.omits_records).then_some(fields));
        Ok(())
    }

    fn describe(&mut self) {
        let leases = self.pending_entries.leases();
        self.reply.count = leases.len() as i64;
        self.reply.holders = self.pending_entries.holders().collect();
        let ends = [
            leases.keys().next().copied(),
            leases.keys().next_back().copied(),
        ];
        ends.into_iter().flatten().for_each(|id| self.add(id, None));
    }
}
