//! Lets a purge wait for the messages that were confirmed before it, but lie behind an open
//! transaction.

use super::{Actor, Responder};
use std::time::Duration;
use tidelog_broker_cluster::rpc::{CountsRecord, PurgeCall, QueueReply};
use tokio::time::Instant;

/// The longest wait of a purge, which is longer than the transaction of a failed broker stays open.
/// After this time, the purge removes the messages that are visible.
const PATIENCE: Duration = Duration::from_secs(12);

pub(super) struct Purge {
    /// The end of the log when the call arrived.
    end: i64,
    deadline: Instant,
    call: PurgeCall,
    responder: Responder,
}

impl Actor {
    pub(super) fn purge(&mut self, call: PurgeCall, responder: Responder) {
        self.purges.push_back(Purge {
            end: self.engine.hidden().end,
            deadline: Instant::now() + PATIENCE,
            call,
            responder,
        });
        self.run_purges();
    }

    pub(super) fn run_purges(&mut self) {
        while !self.purges.is_empty() && !self.engine.is_recovering() {
            let hidden = self.engine.hidden();
            let is_due = |purge: &mut Purge| {
                hidden.is_empty() || purge.end <= hidden.start || purge.deadline <= Instant::now()
            };
            let Some(purge) = self.purges.pop_front_if(is_due) else {
                return;
            };
            let mut purged = self.engine.purge();
            if purge.call.includes_dead_letters {
                purged += self.engine.purge_outbox();
            }
            let counts = CountsRecord {
                ready: purged,
                ..CountsRecord::default()
            };
            self.reply(purge.responder, QueueReply::with_counts(counts));
        }
    }
}
