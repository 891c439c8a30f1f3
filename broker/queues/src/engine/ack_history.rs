//! The acknowledgement history, which records the delivery that accepted a redelivered message.
//!
//! A finished message has no state, so without the history a repeated successful acknowledgement
//! would look like the expired token of an earlier delivery. A message that was delivered only once
//! needs no entry.

use crate::named::ACK_RECORD;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use tidelog_storage::log::NamedRecord;

pub const ACK_HISTORY_MAX: usize = 10_000;
pub const RETENTION_MS: i64 = 3_600_000;

#[derive(Message)]
struct AckRecord {
    #[prost(int64, tag = "1")]
    offset: i64,
    #[prost(uint32, tag = "2")]
    delivery: u32,
    #[prost(int64, tag = "3")]
    accepted_ms: i64,
}

#[derive(Default)]
pub struct AckHistory {
    /// The number of the accepting delivery, by offset.
    deliveries: BTreeMap<i64, u32>,
    /// The time and the offset of each entry, the oldest first.
    by_age: BTreeSet<(i64, i64)>,
    /// The changes that have not been replicated yet.
    pub changes: Vec<NamedRecord>,
}

impl AckHistory {
    pub fn restore(records: &BTreeMap<Vec<u8>, Vec<u8>>) -> AckHistory {
        let mut ack_history = AckHistory::default();
        for (_, value) in records.range(vec![ACK_RECORD]..vec![ACK_RECORD + 1]) {
            match AckRecord::decode(&value[..]) {
                Ok(ack) => ack_history.link(&ack),
                Err(error) => tracing::error!(
                    "a queue skips a malformed record of an acknowledgement: {error}"
                ),
            }
        }
        ack_history
    }

    /// Returns whether another delivery is known to have accepted the message.
    pub fn is_superseded(&self, offset: i64, delivery: u32) -> bool {
        self.deliveries
            .get(&offset)
            .is_some_and(|known| *known != delivery)
    }

    pub fn add(&mut self, offset: i64, delivery: u32, accepted_ms: i64) {
        let ack = AckRecord {
            offset,
            delivery,
            accepted_ms,
        };
        self.link(&ack);
        self.replicate(offset, Some(ack.encode_to_vec()));
        self.expire(accepted_ms);
    }

    /// Removes the entries that are too old, or that exceed the maximum number.
    pub fn expire(&mut self, now_ms: i64) {
        while let Some(&(accepted_ms, offset)) = self.by_age.first()
            && (accepted_ms < now_ms - RETENTION_MS || self.by_age.len() > ACK_HISTORY_MAX)
        {
            self.by_age.pop_first();
            self.deliveries.remove(&offset);
            self.replicate(offset, None);
        }
    }

    fn link(&mut self, ack: &AckRecord) {
        self.deliveries.insert(ack.offset, ack.delivery);
        self.by_age.insert((ack.accepted_ms, ack.offset));
    }

    fn replicate(&mut self, offset: i64, value: Option<Vec<u8>>) {
        let key = [&[ACK_RECORD][..], &offset.to_be_bytes()].concat();
        self.changes.push(NamedRecord { key, value });
    }
}
