//! Messages waiting to be sent on one stream, coalesced into envelopes.

use super::ENVELOPE_BYTES;
use crate::raft::SendResult;
use bytes::Bytes;
use futures_util::Stream;
use parking_lot::Mutex;
use prost::Message as _;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use tidelog_proto_peer::peer::{Envelope, Message};
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore, TryAcquireError};

/// Maximum queued payload for one stream, in KiB.
const BUDGET_KIB: usize = 16 * 1024;

/// Writes a message to the connection without waiting, and returns the end of its frame that the
/// socket did not accept.
pub type DirectWrite = dyn Fn(Message) -> Bytes + Send + Sync;

struct Queue {
    messages: VecDeque<(Message, u32)>,
    closed: bool,
    /// Groups that found the queue full and must be notified when it has space.
    blocked_groups: Vec<u64>,
    /// The task that drains the queue has written everything that it took.
    is_drained: bool,
    direct_write: Option<Weak<DirectWrite>>,
    /// What a direct write left over. It must be written before anything else.
    unwritten: Bytes,
}

impl Queue {
    fn is_empty(&self) -> bool {
        self.messages.is_empty() && self.unwritten.is_empty()
    }
}

/// A queue between many writers and the one stream that drains it.
pub struct Outbox {
    queue: Mutex<Queue>,
    filled: Notify,
    /// Remaining payload capacity in KiB. Control messages are exempt.
    budget: Semaphore,
    /// Requests of this stream that have no reply yet.
    unanswered: AtomicUsize,
}

impl Outbox {
    pub fn new() -> Arc<Outbox> {
        Arc::new(Outbox {
            queue: Mutex::new(Queue {
                messages: VecDeque::new(),
                closed: false,
                blocked_groups: Vec::new(),
                is_drained: false,
                direct_write: None,
                unwritten: Bytes::new(),
            }),
            filled: Notify::new(),
            budget: Semaphore::new(BUDGET_KIB),
            unanswered: AtomicUsize::new(0),
        })
    }

    /// Queues a message regardless of the budget. Returns false if the stream is closed.
    pub fn push(&self, message: Message) -> bool {
        self.push_charged(message, 0)
    }

    /// Lets [`Outbox::reply`] bypass the queue for as long as `write` lives.
    pub fn set_direct_write(&self, write: &Arc<DirectWrite>) {
        self.queue.lock().direct_write = Some(Arc::downgrade(write));
    }

    /// Announces one call of [`Outbox::reply`].
    pub fn expect_reply(&self) {
        self.unanswered.fetch_add(1, Ordering::Relaxed);
    }

    /// Sends a reply. If no other reply could share its frame, a thread outside the runtime, such as
    /// the journal's, writes it directly. That costs less than waking a worker thread to do so.
    pub fn reply(&self, message: Message) {
        let is_last = self.unanswered.fetch_sub(1, Ordering::Relaxed) == 1;
        if is_last && Handle::try_current().is_err() {
            let mut queue = self.queue.lock();
            let is_idle = queue.is_drained && queue.is_empty() && !queue.closed;
            if is_idle && let Some(write) = queue.direct_write.as_ref().and_then(Weak::upgrade) {
                queue.unwritten = write(message);
                if !queue.unwritten.is_empty() {
                    self.filled.notify_one();
                }
                return;
            }
        }
        self.push(message);
    }

    /// Takes the bytes that must precede the envelope that [`Outbox::next`] has just returned.
    pub fn take_unwritten(&self) -> Bytes {
        std::mem::take(&mut self.queue.lock().unwritten)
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
        queue.is_drained = queue.is_empty();
        if queue.is_drained {
            return None;
        }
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
        Some(envelope)
    }

    /// Waits for the next envelope; `None` once the outbox is closed. The envelope is empty if there
    /// are only bytes for [`Outbox::take_unwritten`].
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
    use futures_util::FutureExt as _;

    /// An outbox whose direct writes are recorded, and leave `unwritten` over.
    fn with_direct_write(
        unwritten: &'static [u8],
    ) -> (Arc<Outbox>, Arc<DirectWrite>, Arc<Mutex<Vec<u64>>>) {
        let (outbox, written) = (Outbox::new(), Arc::new(Mutex::new(Vec::new())));
        let recorded = written.clone();
        let write: Arc<DirectWrite> = Arc::new(move |message: Message| {
            recorded.lock().push(message.request);
            Bytes::from_static(unwritten)
        });
        outbox.set_direct_write(&write);
        assert_eq!(take_requests(&outbox), None);
        (outbox, write, written)
    }

    /// Replies to `requests`, which are all unanswered at first.
    fn reply_to(outbox: &Outbox, requests: &[u64]) {
        requests.iter().for_each(|_| outbox.expect_reply());
        for &request in requests {
            outbox.reply(Message {
                request,
                ..Default::default()
            });
        }
    }

    fn take_requests(outbox: &Outbox) -> Option<Vec<u64>> {
        let envelope = outbox.next().now_or_never()??;
        Some(envelope.messages.iter().map(|m| m.request).collect())
    }

    #[test]
    fn only_a_single_reply_on_an_idle_stream_is_written_directly() {
        let (outbox, _write, written) = with_direct_write(b"");
        reply_to(&outbox, &[1]);
        reply_to(&outbox, &[3, 5]);
        assert_eq!(take_requests(&outbox), Some(vec![3, 5]));
        // That envelope may still be on its way to the socket.
        reply_to(&outbox, &[7]);
        assert_eq!(take_requests(&outbox), Some(vec![7]));
        assert_eq!(take_requests(&outbox), None);
        reply_to(&outbox, &[9]);
        assert_eq!(*written.lock(), [1, 9]);
    }

    #[test]
    fn the_rest_of_a_direct_write_precedes_later_replies() {
        let (outbox, _write, written) = with_direct_write(b"rest");
        reply_to(&outbox, &[1]);
        assert_eq!(take_requests(&outbox), Some(vec![]));
        assert_eq!(outbox.take_unwritten(), b"rest"[..]);
        assert_eq!(take_requests(&outbox), None);
        reply_to(&outbox, &[3]);
        reply_to(&outbox, &[5]);
        assert_eq!(take_requests(&outbox), Some(vec![5]));
        assert_eq!(outbox.take_unwritten(), b"rest"[..]);
        assert_eq!(*written.lock(), [1, 3]);
    }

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
