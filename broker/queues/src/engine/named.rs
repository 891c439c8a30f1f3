//! Keeps the share group of a subscription with named leases at its first unfinished message, for
//! retention and monitoring. Such a subscription delivers in no other way.

use super::Engine;
use crate::named::{self, PendingEntries, Refusal};
use crate::source::Source;
use tidelog_broker_cluster::rpc::{NamedRequest, QueueReply, QueueStatus};
use tidelog_messaging::{NamedCall, NamedReply};
use tidelog_storage::log::ShareProgress;

/// Returns whether the reply consists of the number of changes that the call has made.
fn counts_changes(request: &NamedRequest) -> bool {
    matches!(
        request.call,
        Some(NamedCall::Acknowledge(_) | NamedCall::AddHolder(_) | NamedCall::RemoveHolder(_))
    )
}

impl<S: Source> Engine<S> {
    pub fn handle_named(&mut self, request: &NamedRequest) -> QueueReply {
        self.note_use();
        let (start, end) = self.source.bounds();
        let pending_entries = self.named.get_or_insert_with(|| {
            let mut pending_entries = Box::<PendingEntries>::default();
            let first = self
                .index
                .first_from(0)
                .map_or(self.scan, |(offset, _)| offset);
            // A restored subscription has only its share group, whose offsets may differ from those
            // of the declared cursor.
            match first.max(start) == request.first_cursor.offset.max(start) {
                true => pending_entries.set_cursor(request.first_cursor),
                false => pending_entries.move_to(first),
            }
            pending_entries
        });
        if request.is_repeated
            && let Some(count) = self.call_results.count_of(request.attempt)
        {
            let reply = NamedReply {
                count,
                cursor: pending_entries.cursor(),
                now_ms: self.now_ms,
                ..NamedReply::default()
            };
            return QueueReply {
                named: Some(Box::new(reply)),
                ..QueueReply::ok()
            };
        }
        let result = named::handle(pending_entries, &mut self.source, request, self.now_ms);
        let first = pending_entries.first_unfinished(start).min(end);
        match first < self.scan || self.index.size() > 0 {
            true => self.restart_at(&ShareProgress::begin(0, first)),
            false => self.skip_to(first),
        }
        let reply = match result {
            Ok(reply) => reply,
            Err(Refusal::Unreadable) => return QueueReply::still_reading(),
            Err(refusal) => return QueueReply::of(QueueStatus::Invalid, refusal),
        };
        if reply.count > 0 && counts_changes(request) {
            self.call_results.add(request.attempt, reply.count);
        }
        let delivered = reply.leases.iter().filter(|lease| lease.fields.is_some());
        let (delivered, totals) = (delivered.count() as u64, self.index.totals());
        match &request.call {
            Some(NamedCall::Acknowledge(_)) => totals.acknowledged += reply.count as u64,
            Some(NamedCall::Deliver(call)) if call.is_settled => totals.acknowledged += delivered,
            Some(NamedCall::Redeliver(_) | NamedCall::Transfer(_)) => {
                totals.redelivered += delivered
            }
            _ => {}
        }
        QueueReply {
            named: Some(Box::new(reply)),
            ..QueueReply::ok()
        }
    }
}
