//! The cursor, the holders and the pending entries of a subscription, and the records that
//! replicate them.

use bytes::Bytes;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use tidelog_messaging::{Cursor, EntryId, NamedHolder, PendingEntry};
use tidelog_storage::log::NamedRecord;

/// The first byte of the key of a replicated record. Holders sort before their leases.
const CURSOR: u8 = 0;
const HOLDER: u8 = 1;
const LEASE: u8 = 2;
/// The first byte of the keys of the engine's acknowledgement history, which shares these records
/// but is no part of the pending entries.
pub const ACK_RECORD: u8 = 3;
/// The precision of the time at which a holder was last seen. Its empty polls cause one change in
/// this time.
const SEEN_PRECISION_MS: i64 = 10_000;

#[derive(Clone, Copy, PartialEq, Message)]
pub struct Lease {
    /// The holder's number.
    #[prost(uint64, tag = "1")]
    pub holder: u64,
    #[prost(int64, tag = "2")]
    pub deliveries: i64,
    #[prost(int64, tag = "3")]
    pub delivered_ms: i64,
    /// The request that made the last delivery.
    #[prost(fixed64, tag = "4")]
    pub attempt: u64,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct HolderRecord {
    #[prost(uint64, tag = "1")]
    number: u64,
    #[prost(int64, tag = "2")]
    seen_ms: i64,
    #[prost(int64, optional, tag = "3")]
    active_ms: Option<i64>,
}

/// Reads the offset of the cursor and the number of leases from the replicated records. Returns
/// `None` for a queue without a cursor.
pub fn named_backlog(records: &BTreeMap<Vec<u8>, Vec<u8>>) -> Option<(i64, usize)> {
    let cursor = Cursor::decode(records.get(&[CURSOR][..])?.as_slice()).ok()?;
    let leases = records.range(vec![LEASE]..vec![LEASE + 1]);
    Some((cursor.offset, leases.count()))
}

#[derive(Default)]
pub struct PendingEntries {
    cursor: Cursor,
    holders: BTreeMap<Bytes, HolderRecord>,
    /// The name and the leases of each holder, by the holder's number.
    held: HashMap<u64, (Bytes, BTreeSet<EntryId>)>,
    last_number: u64,
    leases: BTreeMap<EntryId, Lease>,
    /// The offsets of the leases. If a leader's clock was wrong, their order can differ from that
    /// of the ids.
    offsets: BTreeSet<i64>,
    changes: Vec<NamedRecord>,
}

impl PendingEntries {
    /// Restores the pending entries from their replicated records. Returns `None` for a queue that
    /// has never had a cursor.
    pub fn restore(records: &BTreeMap<Vec<u8>, Vec<u8>>) -> Option<PendingEntries> {
        let mut pending_entries = PendingEntries::default();
        for (key, value) in records {
            if let Err(error) = pending_entries.restore_record(key, value) {
                tracing::error!("a queue skips a malformed record of its named leases: {error}");
            }
        }
        records
            .range(..vec![ACK_RECORD])
            .next()
            .map(|_| pending_entries)
    }

    fn restore_record(&mut self, key: &[u8], value: &[u8]) -> Result<(), prost::DecodeError> {
        match key {
            [CURSOR] => self.cursor = Cursor::decode(value)?,
            [HOLDER, name @ ..] => self.link_holder(name, HolderRecord::decode(value)?),
            [LEASE, id @ ..] => self.link(EntryId::decode(id)?, Lease::decode(value)?),
            _ => {}
        }
        Ok(())
    }

    fn replicate(&mut self, kind: u8, key: &[u8], value: Option<Vec<u8>>) {
        let key = [&[kind], key].concat();
        self.changes.push(NamedRecord { key, value });
    }

    pub fn take_changes(&mut self) -> Vec<NamedRecord> {
        std::mem::take(&mut self.changes)
    }

    pub fn cursor(&self) -> Cursor {
        self.cursor
    }

    pub fn set_cursor(&mut self, cursor: Cursor) {
        self.cursor = cursor;
        self.replicate(CURSOR, &[], Some(cursor.encode_to_vec()));
    }

    /// Moves the cursor to an offset that an operator has chosen without an entry id.
    pub fn move_to(&mut self, offset: i64) {
        let last_delivered = EntryId::of(offset - 1, 0, false);
        self.set_cursor(Cursor {
            offset,
            last_delivered,
            entries_read: None,
        });
    }

    /// Returns the first offset from `start` on that is leased or has not been delivered.
    pub fn first_unfinished(&self, start: i64) -> i64 {
        let leased = self.offsets.range(start..).next().copied();
        leased
            .unwrap_or(i64::MAX)
            .min(self.cursor.offset.max(start))
    }

    pub fn has_holder(&self, name: &[u8]) -> bool {
        self.holders.contains_key(name)
    }

    pub fn holders(&self) -> impl ExactSizeIterator<Item = NamedHolder> {
        self.holders.iter().map(|(name, holder)| NamedHolder {
            name: name.clone(),
            leases: self.held[&holder.number].1.len() as i64,
            seen_ms: holder.seen_ms,
            active_ms: holder.active_ms,
        })
    }

    /// Returns the name of the holder without leases that has not been seen for the longest time.
    pub fn longest_idle_holder(&self) -> Option<Bytes> {
        let holders = self.holders.iter();
        let idle = holders.filter(|(_, holder)| self.held[&holder.number].1.is_empty());
        let oldest = idle.min_by_key(|(_, holder)| (holder.seen_ms, holder.number));
        oldest.map(|(name, _)| name.clone())
    }

    fn link_holder(&mut self, name: &[u8], holder: HolderRecord) {
        // The name is copied, because a slice would keep the buffer of the whole request alive.
        let new = || (Bytes::copy_from_slice(name), BTreeSet::new());
        let (name, _) = self.held.entry(holder.number).or_insert_with(new);
        self.holders.insert(name.clone(), holder);
        self.last_number = self.last_number.max(holder.number);
    }

    /// Creates the holder or updates its times, and returns its number.
    pub fn touch(&mut self, name: &[u8], now_ms: i64, is_active: bool) -> u64 {
        let old = self.holders.get(name).copied();
        let new = HolderRecord {
            number: old.map_or(self.last_number + 1, |old| old.number),
            seen_ms: now_ms,
            active_ms: is_active
                .then_some(now_ms)
                .or(old.and_then(|old| old.active_ms)),
        };
        if is_active
            || old.is_none_or(|old| old.seen_ms / SEEN_PRECISION_MS != now_ms / SEEN_PRECISION_MS)
        {
            self.replicate(HOLDER, name, Some(new.encode_to_vec()));
        }
        self.link_holder(name, new);
        new.number
    }

    /// Removes a holder, and returns the number of leases that end with it.
    pub fn remove_holder(&mut self, name: &[u8]) -> i64 {
        let Some(holder) = self.holders.remove(name) else {
            return 0;
        };
        self.replicate(HOLDER, name, None);
        let (_, ids) = self.held.remove(&holder.number).unwrap_or_default();
        ids.into_iter().filter(|id| self.finish(*id)).count() as i64
    }

    pub fn leases(&self) -> &BTreeMap<EntryId, Lease> {
        &self.leases
    }

    /// Returns the leases from `first` on, of one holder or of all.
    pub fn ids_from(
        &self,
        first: EntryId,
        holder: Option<&[u8]>,
    ) -> Box<dyn Iterator<Item = EntryId> + '_> {
        match holder.map(|name| self.holders.get(name)) {
            None => Box::new(self.leases.range(first..).map(|(id, _)| *id)),
            Some(None) => Box::new(std::iter::empty()),
            Some(Some(holder)) => Box::new(self.held[&holder.number].1.range(first..).copied()),
        }
    }

    /// Describes the pending entry with this id. A record without a lease has no holder and no
    /// deliveries.
    pub fn describe(&self, id: EntryId, fields: Option<Bytes>) -> PendingEntry {
        let lease = self.leases.get(&id).copied().unwrap_or_default();
        let holder = self.held.get(&lease.holder).map(|(name, _)| name.clone());
        PendingEntry {
            id,
            holder: holder.unwrap_or_default(),
            deliveries: lease.deliveries,
            delivered_ms: lease.delivered_ms,
            fields,
        }
    }

    fn link(&mut self, id: EntryId, lease: Lease) {
        self.unlink(id);
        self.leases.insert(id, lease);
        self.offsets.insert(id.offset());
        self.held.entry(lease.holder).or_default().1.insert(id);
    }

    fn unlink(&mut self, id: EntryId) -> bool {
        let Some(lease) = self.leases.remove(&id) else {
            return false;
        };
        self.offsets.remove(&id.offset());
        if let Some((_, ids)) = self.held.get_mut(&lease.holder) {
            ids.remove(&id);
        }
        true
    }

    pub fn put(&mut self, id: EntryId, lease: Lease) {
        self.link(id, lease);
        self.replicate(LEASE, &id.encode_to_vec(), Some(lease.encode_to_vec()));
    }

    /// Ends a lease, and returns whether it existed.
    pub fn finish(&mut self, id: EntryId) -> bool {
        let was_leased = self.unlink(id);
        if was_leased {
            self.replicate(LEASE, &id.encode_to_vec(), None);
        }
        was_leased
    }

    pub fn finish_all(&mut self) {
        while let Some((id, _)) = self.leases.first_key_value() {
            self.finish(*id);
        }
    }
}
