//! Tests named leases against a model, with repeated requests and changes of the leader.

use super::*;
use crate::source::Record;
use proptest::prelude::*;
use std::collections::BTreeMap;
use tidelog_messaging::{Cursor, EntryIds};
use tidelog_storage::log::{ShareProgress, ShareStep};

const END: i64 = 12;

/// A log that has a record at every offset.
struct Log {
    offsets: (i64, i64),
    last_read: Vec<Record>,
}

impl Source for Log {
    fn bounds(&self) -> (i64, i64) {
        self.offsets
    }

    fn read(&mut self, offset: i64) -> Result<(&[Record], i64), Unreadable> {
        self.last_read = vec![Record {
            offset,
            timestamp_ms: 7,
            fields: Bytes::new(),
        }];
        Ok((&self.last_read, offset + 1))
    }
}

struct Leader {
    pending_entries: PendingEntries,
    log: Log,
    progress: ShareProgress,
    request: NamedRequest,
}

impl Leader {
    fn new(end: i64) -> Leader {
        let log = Log {
            offsets: (0, end),
            last_read: Vec::new(),
        };
        let request = NamedRequest {
            has_append_time: true,
            ..NamedRequest::default()
        };
        Leader {
            pending_entries: PendingEntries::default(),
            log,
            progress: ShareProgress::default(),
            request,
        }
    }

    /// With `fails_over`, the first reply is lost after the commit, and a new leader gets the
    /// request.
    fn call(&mut self, call: NamedCall, fails_over: bool) -> Result<NamedReply, Refusal> {
        self.request.attempt += 1;
        (self.request.call, self.request.is_repeated) = (Some(call), false);
        let reply = handle(&mut self.pending_entries, &mut self.log, &self.request, 100);
        if !fails_over {
            return reply;
        }
        self.progress.advance(&ShareStep {
            named: self.pending_entries.take_changes(),
            ..ShareStep::default()
        });
        self.pending_entries = PendingEntries::restore(&self.progress.named).unwrap_or_default();
        self.request.is_repeated = true;
        handle(&mut self.pending_entries, &mut self.log, &self.request, 100)
    }
}

fn id(offset: i64) -> EntryId {
    EntryId::of(offset, 7, true)
}

fn all_of(holder: Option<Bytes>) -> LeaseRange {
    LeaseRange {
        last: EntryId::MAX,
        count: u64::MAX,
        holder,
        ..LeaseRange::default()
    }
}

fn deliver(holder: Bytes, count: u64) -> NamedCall {
    NamedCall::Deliver(NamedDelivery {
        holder,
        count,
        is_settled: false,
    })
}

#[derive(Default)]
struct Model {
    start: i64,
    cursor: i64,
    /// The holder and the deliveries.
    leases: BTreeMap<i64, (Bytes, i64)>,
}

impl Model {
    /// Returns the call that has the same effect, and the offsets of its reply.
    fn apply(&mut self, kind: u8, holder: Bytes, offset: i64) -> (NamedCall, Vec<i64>) {
        let mut offsets = Vec::new();
        let call = match kind {
            0 => {
                self.start = self.start.max(offset / 2);
                NamedCall::AddHolder(holder)
            }
            1 => {
                self.cursor = offset;
                NamedCall::Move(Cursor {
                    offset,
                    ..Cursor::default()
                })
            }
            2 => {
                self.leases.remove(&offset);
                NamedCall::Acknowledge(EntryIds {
                    ids: vec![id(offset)],
                })
            }
            3 => {
                self.leases.retain(|_, lease| lease.0 != holder);
                NamedCall::RemoveHolder(holder)
            }
            4 => {
                for (offset, lease) in self
                    .leases
                    .iter_mut()
                    .filter(|(_, lease)| lease.0 == holder)
                {
                    lease.1 += i64::from(*offset >= self.start);
                    offsets.push(*offset);
                }
                NamedCall::Redeliver(all_of(Some(holder)))
            }
            5 => {
                if let Some((_, deliveries)) = self.leases.remove(&offset)
                    && offset >= self.start
                {
                    self.leases.insert(offset, (holder.clone(), deliveries + 1));
                    offsets.push(offset);
                }
                NamedCall::Transfer(Transfer {
                    holder,
                    ids: vec![id(offset)],
                    count: 1,
                    ..Transfer::default()
                })
            }
            _ => {
                offsets.extend((self.cursor.max(self.start)..END).take(2));
                for offset in &offsets {
                    self.leases.insert(*offset, (holder.clone(), 1));
                    self.cursor = offset + 1;
                }
                deliver(holder, 2)
            }
        };
        (call, offsets)
    }
}

proptest! {
    #[test]
    fn a_new_leader_continues_as_the_model_does(steps in prop::collection::vec((0..8u8, "[ab]?", 0..END, any::<bool>()), 0..40)) {
        let (mut leader, mut model) = (Leader::new(END), Model::default());
        for (kind, holder, offset, fails_over) in steps {
            let (call, offsets) = model.apply(kind, holder.into(), offset);
            leader.log.offsets.0 = model.start;
            let reply = leader.call(call, fails_over)?;
            prop_assert_eq!(Vec::from_iter(reply.leases.iter().map(|lease| lease.id.offset())), offsets);
            let listed = leader.call(NamedCall::List(all_of(None)), false)?.leases.into_iter();
            let listed = listed.map(|lease| (lease.id.offset(), (lease.holder, lease.deliveries)));
            prop_assert_eq!(&BTreeMap::from_iter(listed), &model.leases);
            let first = (model.start..).find(|at| *at >= model.cursor || model.leases.contains_key(at));
            prop_assert_eq!(Some(leader.pending_entries.first_unfinished(model.start)), first);
        }
    }
}

#[test]
fn leases_and_holders_are_limited() {
    let mut leader = Leader::new(1 << 20);
    let mut call = |call| {
        leader
            .call(call, false)
            .map(|reply| reply.leases.len() as u64)
    };
    for _ in 0..LEASES_MAX / REPLY_LEASES_MAX {
        assert_eq!(call(deliver("a".into(), u64::MAX)), Ok(REPLY_LEASES_MAX));
    }
    assert_eq!(call(deliver("a".into(), 5)), Err(Refusal::Leases));
    call(NamedCall::Acknowledge(EntryIds { ids: vec![id(3)] })).unwrap();
    assert_eq!(call(deliver("a".into(), 5)), Ok(1));
    assert_eq!(
        call(NamedCall::AddHolder(vec![0; 256].into())),
        Err(Refusal::Holders)
    );
}

#[test]
fn the_longest_idle_holder_without_leases_makes_room() {
    let mut leader = Leader::new(1 << 20);
    for number in 2..HOLDERS_MAX {
        leader
            .call(deliver(number.to_string().into(), 1), false)
            .unwrap();
    }
    leader.pending_entries.touch(b"newer", 300, false);
    leader.pending_entries.touch(b"older", 200, false);
    leader.call(deliver("a".into(), 1), true).unwrap();
    assert!(leader.pending_entries.has_holder(b"newer"));
    assert!(!leader.pending_entries.has_holder(b"older"));
    leader.call(deliver("b".into(), 1), false).unwrap();
    let refused = leader.call(deliver("c".into(), 1), false);
    assert_eq!(refused.err(), Some(Refusal::Holders));
    assert_eq!(leader.pending_entries.leases().len(), HOLDERS_MAX);
}
