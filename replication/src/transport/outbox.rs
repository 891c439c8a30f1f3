//! Messages waiting to be sent on one stream, coalesced into envelopes.

use super::ENVELOPE_BYTES;
use crate::copies::Timelines;
use crate::raft::SendResult;
use futures_util::Stream;
use parking_lot::Mutex;
use prost::Message as _;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use tidelog_proto_peer::peer::{Envelope, Message};
use tokio::sync::{Notify, Semaphore, TryAcquireError};

/// Maximum queued payload for one stream, in KiB.
const BUDGET_KIB: usize = 16 * 1024;
/// A larger reply is left to the stream's task.
const DIRECT_BYTES_MAX: usize = 512;

/// Writes to a stream whose task is idle, from any thread.
pub trait DirectWriter: Send + Sync {
    /// Never blocks. Returns false if the stream's next envelope must complete the write.
    fn write_now(&self, envelope: &Envelope) -> bool;
}

/// Counts as a reply that may soon be queued, until it is dropped.
pub struct ExpectedReply(Arc<Outbox>);

impl Drop for ExpectedReply {
    fn drop(&mut self) {
        self.0.expected_replies.fetch_sub(1, Ordering::Relaxed);
    }
}

impl ExpectedReply {
    /// Sends the reply. If no other one could share its write, the stream's task is not woken.
    pub fn send(self, message: Message) {
        let outbox = &self.0;
        let mut queue = outbox.queue.lock();
        let is_alone = outbox.expected_replies.load(Ordering::Relaxed) == 1
            && queue.messages.is_empty()
            && !(queue.is_writing || queue.is_write_incomplete || queue.closed)
            && message.encoded_len() <= DIRECT_BYTES_MAX;
        let writer = queue.direct_writer.as_ref().filter(|_| is_alone);
        let Some(writer) = writer.and_then(Weak::upgrade) else {
            drop(queue);
            outbox.push(message);
            return;
        };
        let envelope = Envelope {
            messages: vec![message],
            journal_end: outbox.timelines.journal_end(),
        };
        if !writer.write_now(&envelope) {
            queue.is_write_incomplete = true;
            outbox.filled.notify_one();
        }
    }
}

struct Queue {
    messages: VecDeque<(Message, u32)>,
    closed: bool,
    /// Groups that found the queue full and must be notified when it has space.
    blocked_groups: Vec<u64>,
    /// The stream's task has taken an envelope, and has not asked for the next one yet.
    is_writing: bool,
    /// A direct write needs the stream's task.
    is_write_incomplete: bool,
    /// Weak, so that the socket closes with the stream's task.
    direct_writer: Option<Weak<dyn DirectWriter>>,
}

/// A queue between many writers and the one stream that drains it.
pub struct Outbox {
    queue: Mutex<Queue>,
    filled: Notify,
    /// Remaining payload capacity in KiB. Control messages are exempt.
    budget: Semaphore,
    expected_replies: AtomicUsize,
    timelines: Arc<Timelines>,
}

impl Outbox {
    /// An outbox whose envelopes carry no position of a journal.
    #[cfg(test)]
    pub fn new() -> Arc<Outbox> {
        Outbox::of(&Arc::default())
    }

    /// An outbox of the broker with these timelines.
    pub fn of(timelines: &Arc<Timelines>) -> Arc<Outbox> {
        Arc::new(Outbox {
            timelines: timelines.clone(),
            queue: Mutex::new(Queue {
                messages: VecDeque::new(),
                closed: false,
                blocked_groups: Vec::new(),
                is_writing: false,
                is_write_incomplete: false,
                direct_writer: None,
            }),
            filled: Notify::new(),
            budget: Semaphore::new(BUDGET_KIB),
            expected_replies: AtomicUsize::new(0),
        })
    }

    pub fn set_direct_writer(&self, writer: Weak<dyn DirectWriter>) {
        self.queue.lock().direct_writer = Some(writer);
    }

    pub fn expect_reply(self: &Arc<Self>) -> ExpectedReply {
        self.expected_replies.fetch_add(1, Ordering::Relaxed);
        ExpectedReply(self.clone())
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

    pub fn is_closed(&self) -> bool {
        self.queue.lock().closed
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
        // An envelope without messages completes a direct write too.
        let is_due =
            std::mem::take(&mut queue.is_write_incomplete) || !envelope.messages.is_empty();
        queue.is_writing = is_due;
        drop(queue);
        self.budget.add_permits(kib as usize);
        envelope.journal_end = self.timelines.journal_end();
        is_due.then_some(envelope)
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
