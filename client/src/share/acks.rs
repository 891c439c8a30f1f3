//! Acknowledgements that the leader has not confirmed yet.

use crate::error::{Error, Result};
use tidelog_proto_kafka::share_fetch::AcknowledgementBatch;
use tokio::sync::oneshot;

pub(super) type AckReply = oneshot::Sender<Result<()>>;

/// An acknowledgement type, with Kafka's codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AcknowledgeType {
    /// There is no record with this offset.
    Gap = 0,
    Accept = 1,
    Release = 2,
    Reject = 3,
    Renew = 4,
}

/// An acknowledgement of the offsets from `first` to `last`, inclusive.
#[derive(Debug)]
pub(super) struct PendingAck {
    pub first: i64,
    pub last: i64,
    pub ack_type: AcknowledgeType,
    /// The delivery that this acknowledges, or 0 for none.
    pub delivery_id: u64,
    pub reply: Option<AckReply>,
}

impl PendingAck {
    /// Sends the result to the waiting caller. Returns the error if the caller has stopped waiting.
    pub(super) fn reply(self, with: Result<()>) -> Option<Error> {
        self.reply?.send(with).err()?.err()
    }
}

/// Acknowledgements waiting to be sent.
#[derive(Debug, Default)]
pub(super) struct AckQueue {
    pub pending: Vec<PendingAck>,
    /// Parts of a rejected set of acknowledgements, each to be retried separately.
    pub parts: Vec<Vec<PendingAck>>,
}

impl AckQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.pending.is_empty() && self.parts.is_empty()
    }

    pub(super) fn take(&mut self) -> Option<Vec<PendingAck>> {
        let mut next = match self.parts.pop() {
            Some(part) => part,
            None if self.pending.is_empty() => return None,
            None => std::mem::take(&mut self.pending),
        };
        next.sort_by_key(|pending| (pending.first, pending.delivery_id));
        Some(next)
    }

    pub(super) fn drain(&mut self) -> impl Iterator<Item = PendingAck> {
        let parts = std::mem::take(&mut self.parts).into_iter().flatten();
        std::mem::take(&mut self.pending).into_iter().chain(parts)
    }
}

/// Merges acknowledgements into ranges in offset order, as the protocol requires.
pub(super) fn ranges(acks: &[PendingAck]) -> Vec<AcknowledgementBatch> {
    let mut ranges: Vec<AcknowledgementBatch> = Vec::new();
    for pending in acks {
        let ack_type = pending.ack_type as i8;
        match ranges.last_mut() {
            Some(range)
                if range.last_offset + 1 == pending.first
                    && range.acknowledge_types == [ack_type] =>
            {
                range.last_offset = pending.last;
            }
            _ => ranges.push(AcknowledgementBatch {
                first_offset: pending.first,
                last_offset: pending.last,
                acknowledge_types: vec![ack_type],
            }),
        }
    }
    ranges
}
