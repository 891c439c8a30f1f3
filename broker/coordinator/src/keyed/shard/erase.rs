//! Removes the copies of erased records from a view.
//!
//! The shard's log also has earlier values and tombstones of the fields, which differ between replicas. The
//! remaining fields are therefore written again, so that all earlier records of the view can be erased.

use super::{KeyedShard, Output, address, write};
use crate::Turn;
use prost::Message as _;
use std::collections::BTreeMap;
use tidelog_broker_cluster::rpc::keyed::{EraseCall, Field, KeyedReply};
use tidelog_messaging::ViewRecord;
use tidelog_storage::log::OffsetSet;

/// A page ends with the field that takes it past this size.
const PAGE_BYTES: usize = 1 << 20;

/// The bytes with which the keys of all records of an entry's fields begin.
pub fn field_prefix(key: &str) -> Vec<u8> {
    let mut prefix = address(key, Some("")).encode_to_vec();
    // The last byte is the length of the field's name.
    prefix.pop();
    prefix
}

impl KeyedShard {
    pub(super) fn erase(
        &mut self,
        turn: &Turn,
        key: &str,
        call: EraseCall,
        output: &mut Output,
    ) -> KeyedReply {
        let mut reply = KeyedReply::default();
        let (order, entry) = (turn.image.erasures.find(call.order), self.entries.get(key));
        let found = order.map(|pending| &pending.order).zip(entry);
        let Some((order, entry)) = found.filter(|(order, it)| it.head.topic_id == order.topic_id)
        else {
            return reply;
        };
        let parts = order.parts.iter();
        let selected = BTreeMap::from_iter(parts.map(|it| {
            (
                it.partition as u32,
                OffsetSet::new(it.selected.below(it.end)),
            )
        }));
        let is_selected = |copy: ViewRecord| {
            (selected.get(&copy.partition)).is_some_and(|offsets| offsets.contains(copy.offset))
        };
        let (mut removals, mut bytes) = (Vec::new(), 0);
        for (name, content) in entry.fields.range(call.from..) {
            if bytes >= PAGE_BYTES {
                reply.next = Some(name.clone());
                break;
            }
            bytes += key.len() + name.len() + content.value.len();
            if call.rewrites {
                write(
                    output,
                    &address(key, Some(name)),
                    Some(content.encode_to_vec()),
                );
            } else if ViewRecord::decode(content.value.clone()).is_ok_and(is_selected) {
                removals.push(Field {
                    name: name.clone(),
                    ..Field::default()
                });
            }
        }
        (reply.is_accepted, reply.erased) = (true, removals.len() as u64);
        self.set_fields(turn, key, removals, output);
        reply
    }
}
