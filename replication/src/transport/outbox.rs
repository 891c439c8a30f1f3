//! Messages waiting to be sent on one stream, coalesced into envelopes.

use super::ENVELOPE_BYTES;
use crate::raft::SendResult;
use futures_util::Stream;
use parking_lot::Mutex;
use prost::Message as _;
use std::collections::VecDeque;
use std::sync::Arc;
use tidelog_proto_peer::peer::{Envelope, Message};
use tokio::sync::{Notify, Semaphore, TryAcquireError};

/// Maximum queued payload for one stream, in KiB.
const BUDGET_KIB: usize = 16 * 1024;

struct Queue {
    messages: VecDeque<(Message, u32)>,
    closed: bool,
    /// Groups that found the queue full and must be notified when it has space.
    blocked_groups: Vec<u64>,
}

/// A queue between many writers and the one stream that drains it.
pub struct Outbox {
    queue: Mutex<Queue>,
    filled: Notify,
    /// Remaining payload capacity in KiB. Control messages are exempt.
    budget: Semaphore,
}

impl Outbox {
    pub fn new() -> Arc<Outbox> {
        Arc::new(Outbox {
            queue: Mutex::new(Queue {
                messages: VecDeque::new(),
                closed: false,
                blocked_groups: Vec::new(),
            }),
            filled: Notify::new(),
            budget: Semaphore::new(BUDGET_KIB),
        })
    }

    /// Queues a message regardless of the budget. Returns false if the stream is closed.
    pub fn push(&self, message: Message) -> bool {
        self.push_charged(message, 0)
    }

    /// Queues a group's message with `bytes` of payload. After [`Sent::QueueFull`],
    /// [`Outbox::take_unblocked`] returns the group once the queue has space.
    pub fn try_push(&self, message: Message, bytes: usize) -> SendResult {
        let kib = match bytes {
            0 => 0,
            _ => (bytes / 1024).clamp(1, BUDGET_KIB / 2) as u32,
        };
        let mut taken = self.budget.try_acquire_many(kib);
        if let Err(TryAcquireError::NoPermits) = taken {
            self.queue.lock().blocked_groups.push(message.group);
            // Try again: the queue may have drained just now, and then nothing would notify the
            // group.
            taken = self.budget.try_acquire_many(kib);
        }
        match taken {
            Ok(permit) => permit.forget(),
            Err(TryAcquireError::NoPermits) => return SendResult::QueueFull,
            Err(TryAcquireError::Closed) => return SendResult::Disconnected,
        }
        match self.push_charged(message, kib) {
            true => SendResult::Sent,
            false => SendResult::Disconnected,
        }
    }

    /// Takes the groups that found the queue full, once it has space again.
    pub fn take_unblocked(&self) -> Vec<u64> {
        if self.budget.available_permits() < BUDGET_KIB / 2 {
            return Vec::new();
        }
        std::mem::take(&mut self.queue.lock().blocked_groups)
    }

    fn push_charged(&self, message: Message, kib: u32) -> bool {
        {
            let mut queue = self.queue.lock();
            if queue.closed {
                return false;
            }
            queue.messages.push_back((message, kib));
        }
        self.filled.notify_one();
        true
    }

    /// Ends the stream and drops unsent messages.
    pub fn close(&self) {
        let mut queue = self.queue.lock();
        queue.closed = true;
        queue.messages.clear();
        drop(queue);
        self.budget.close();
        self.filled.notify_one();
    }

    /// Ends the stream once the queued messages are sent.
    pub fn finish(&self) {
        self.queue.lock().closed = true;
        self.filled.notify_one();
    }

    fn take(&self) -> Option<Envelope> {
        let mut queue = self.queue.lock();
        let mut envelope = Envelope::default();
        let mut bytes = 0;
        let mut kib = 0;
        while let Some((message, _)) = queue.messages.front() {
            bytes += message.encoded_len();
            if bytes > ENVELOPE_BYTES && !envelope.messages.is_empty() {
                break;
            }
            if let Some((message, charged)) = queue.messages.pop_front() {
                kib += charged;
                envelope.messages.push(message);
            }
        }
        drop(queue);
        self.budget.add_permits(kib as usize);
        (!envelope.messages.is_empty()).then_some(envelope)
    }

    /// Waits for the next envelope; `None` once the outbox is closed.
    pub async fn next(&self) -> Option<Envelope> {
        loop {
            if let Some(envelope) = self.take() {
                return Some(envelope);
            }
            if self.queue.lock().closed {
                return None;
            }
            self.filled.notified().await;
        }
    }

    /// The stream of envelopes; ends when the outbox is closed.
    pub fn stream(self: &Arc<Self>) -> impl Stream<Item = Envelope> + Send + 'static {
        futures_util::stream::unfold(self.clone(), |outbox| async move {
            let envelope = outbox.next().await?;
            Some((envelope, outbox))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_blocked_group_is_reported_once_the_queue_has_space() {
        let outbox = Outbox::new();
        let send = |group| {
            let message = Message {
                group,
                ..Default::default()
            };
            outbox.try_push(message, BUDGET_KIB / 2 * 1024)
        };
        assert_eq!(
            [send(1), send(2), send(3)],
            [SendResult::Sent, SendResult::Sent, SendResult::QueueFull]
        );
        assert_eq!(outbox.take_unblocked(), [0; 0]);
        assert_eq!(outbox.next().await.map(|sent| sent.messages.len()), Some(2));
        assert_eq!(outbox.take_unblocked(), [3]);
        assert_eq!(outbox.take_unblocked(), [0; 0]);
        outbox.close();
        assert_eq!(send(4), SendResult::Disconnected);
    }
}
