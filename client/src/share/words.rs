//! Acknowledgements that the leader has not confirmed yet.

use crate::error::{Error, Result};
use tidelog_proto_kafka::share_fetch::AcknowledgementBatch;
use tokio::sync::oneshot;

pub(super) type Answer = oneshot::Sender<Result<()>>;

/// An acknowledgement type, with Kafka's codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Word {
    /// There is no record with this offset.
    Gap = 0,
    Accept = 1,
    Release = 2,
    Reject = 3,
    Renew = 4,
}

/// An acknowledgement of the offsets from `first` to `last`, inclusive.
#[derive(Debug)]
pub(super) struct Said {
    pub first: i64,
    pub last: i64,
    pub word: Word,
    /// The delivery that this acknowledges, or 0 for none.
    pub ticket: u64,
    pub answer: Option<Answer>,
}

impl Said {
    /// Sends the result to the waiting caller. Returns the error if the caller has stopped waiting.
    pub(super) fn answer(self, with: Result<()>) -> Option<Error> {
        let unheard = match self.answer {
            Some(answer) => answer.send(with).err()?,
            None => return None,
        };
        unheard.err()
    }
}

/// Acknowledgements waiting to be sent.
#[derive(Debug, Default)]
pub(super) struct Queue {
    pub said: Vec<Said>,
    /// Parts of a rejected set of acknowledgements, each to be retried separately.
    pub parts: Vec<Vec<Said>>,
}

impl Queue {
    pub(super) fn is_empty(&self) -> bool {
        self.said.is_empty() && self.parts.is_empty()
    }

    pub(super) fn take(&mut self) -> Option<Vec<Said>> {
        let mut next = match self.parts.pop() {
            Some(part) => part,
            None if self.said.is_empty() => return None,
            None => std::mem::take(&mut self.said),
        };
        next.sort_by_key(|said| (said.first, said.ticket));
        Some(next)
    }

    pub(super) fn drain(&mut self) -> impl Iterator<Item = Said> {
        let parts = std::mem::take(&mut self.parts).into_iter().flatten();
        std::mem::take(&mut self.said).into_iter().chain(parts)
    }
}

/// Merges acknowledgements into ranges in offset order, as the protocol requires.
pub(super) fn ranges(lot: &[Said]) -> Vec<AcknowledgementBatch> {
    let mut ranges: Vec<AcknowledgementBatch> = Vec::new();
    for said in lot {
        let word = said.word as i8;
        match ranges.last_mut() {
            Some(range)
                if range.last_offset + 1 == said.first && range.acknowledge_types == [word] =>
            {
                range.last_offset = said.last;
            }
            _ => ranges.push(AcknowledgementBatch {
                first_offset: said.first,
                last_offset: said.last,
                acknowledge_types: vec![word],
            }),
        }
    }
    ranges
}
