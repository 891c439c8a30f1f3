//! Lists the entries of a shard for operators.

use super::{ENTRY_OVERHEAD_BYTES, KeyedShard, PAGE_BYTES};
use crate::Turn;
use tidelog_broker_cluster::rpc::keyed::{KeyedReply, ListCall, ListedEntry};

impl KeyedShard {
    pub(super) fn list(&self, turn: &Turn, from: &str, call: &ListCall) -> KeyedReply {
        let table = from.split_inclusive('/').next().unwrap_or_default();
        let entries = self.entries.range(from.to_owned()..);
        let entries =
            entries.map_while(|(key, entry)| Some((key, key.strip_prefix(table)?, entry)));
        let (mut reply, mut bytes) = (KeyedReply::default(), 0);
        for (key, name, entry) in entries {
            let head = &entry.head;
            if call.user.as_ref().is_some_and(|user| *user != head.user) || head.is_orphan(turn) {
                continue;
            }
            if bytes >= PAGE_BYTES {
                reply.next = Some(name.to_owned());
                break;
            }
            bytes += name.len() + ENTRY_OVERHEAD_BYTES;
            let fields = entry.fields.range(call.counted.clone()..);
            let counted = fields.take_while(|(field, _)| field.starts_with(&call.counted));
            let content = entry.fields.get(&call.field);
            reply.entries.push(ListedEntry {
                name: name.to_owned(),
                user: head.user.clone(),
                owner: head.owner,
                value: content.map(|it| it.value.clone()).unwrap_or_default(),
                count: counted.count() as u32,
                bytes: entry.memory_bytes(key) as u64,
            });
        }
        reply
    }
}
