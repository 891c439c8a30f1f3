//! Messages waiting to be sent on one stream, coalesced into envelopes.

use super::append_window::{AppendId, AppendWindow};
use super::fair_queue::FairQueue;
use super::{ENVELOPE_BYTES, fragments};
use crate::copies::Timelines;
use crate::raft::SendResult;
use futures_util::Stream;
use parking_lot::{Mutex, MutexGuard};
use prost::Message as _;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tidelog_proto_peer::peer::{Envelope, Message};
use tokio::sync::Notify;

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
    pub fn outbox(&self) -> &Outbox {
        &self.0
    }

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

/// The total size of some frames, and the time that their writes took.
#[derive(Default)]
pub struct Written {
    pub bytes: u64,
    pub took: Duration,
}

struct Queue {
    messages: FairQueue,
    closed: bool,
    appends: AppendWindow,
    envelope_bytes: usize,
    written: Written,
    /// Only a connection that carries appends splits its messages into fragments.
    may_split: bool,
    /// The stream's task has taken an envelope, and has not asked for the next one yet.
    is_writing: bool,
    /// A direct write needs the stream's task.
    is_write_incomplete: bool,
    /// Weak, so that the socket closes with the stream's task.
    direct_writer: Option<Weak<dyn DirectWriter>>,
}

impl Queue {
    fn take_messages(&mut self) -> Vec<Message> {
        let Some((turn, first)) = self.messages.pop(usize::MAX) else {
            return Vec::new();
        };
        let limit = self.envelope_bytes;
        // Splitting copies the message, which only a slow line is worth.
        if self.may_split && limit < ENVELOPE_BYTES / 2 && first.bytes > limit + limit / 2 {
            let (fragment, rest) = fragments::split(first.message, limit);
            self.messages.insert(turn, rest.into());
            return vec![fragment];
        }
        let (mut messages, mut left) = (vec![first.message], limit.saturating_sub(first.bytes));
        while let Some((_, next)) = self.messages.pop(left) {
            left -= next.bytes;
            messages.push(next.message);
        }
        messages
    }
}

/// A queue between many writers and the one stream that drains it.
pub struct Outbox {
    queue: Mutex<Queue>,
    filled: Notify,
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
                messages: FairQueue::default(),
                closed: false,
                appends: AppendWindow::default(),
                envelope_bytes: ENVELOPE_BYTES,
                written: Written::default(),
                may_split: false,
                is_writing: false,
                is_write_incomplete: false,
                direct_writer: None,
            }),
            filled: Notify::new(),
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

    /// Prepares the outbox for appends, of which `window_bytes` may be unacknowledged.
    pub fn carry_appends(&self, window_bytes: usize) {
        let mut queue = self.queue.lock();
        (queue.appends, queue.may_split) = (AppendWindow::new(window_bytes), true);
        // The line counts as slow until it has carried large frames quickly.
        queue.envelope_bytes = ENVELOPE_BYTES / 16;
    }

    /// Queues a message regardless of the window. Returns false if the stream is closed.
    pub fn push(&self, message: Message) -> bool {
        self.try_push(message, 0) == SendResult::Sent
    }

    /// Queues a group's request with `bytes` of payload. After [`SendResult::QueueFull`],
    /// [`Outbox::on_response`] reports the group once the window has space.
    pub fn try_push(&self, message: Message, bytes: usize) -> SendResult {
        let mut queue = self.queue.lock();
        let Message { group, request, .. } = message;
        if queue.closed {
            return SendResult::Disconnected;
        }
        if !queue.appends.admit(AppendId { group, request }, bytes) {
            return SendResult::QueueFull;
        }
        queue.messages.push(message);
        drop(queue);
        self.filled.notify_one();
        SendResult::Sent
    }

    /// Takes space in the window for a request that another connection carries.
    pub fn admit(&self, id: AppendId, bytes: usize) -> bool {
        self.queue.lock().appends.admit(id, bytes)
    }

    /// Frees a request's part of the window, and calls `resume` for the groups that may use it.
    pub fn on_response(&self, id: AppendId, resume: impl Fn(u64)) {
        let mut queue = self.queue.lock();
        queue.appends.complete(id);
        while let Some(group) = queue.appends.unblock() {
            MutexGuard::unlocked(&mut queue, || resume(group));
        }
    }

    /// Adapts the size of the next envelopes to the time that a frame took to write.
    pub fn record_frame(&self, bytes: usize, took: Duration) {
        let mut queue = self.queue.lock();
        queue.envelope_bytes = fragments::next_frame_bytes(queue.envelope_bytes, bytes, took);
        queue.written.bytes += bytes as u64;
        queue.written.took += took;
    }

    /// The frames since the last call.
    pub fn take_written(&self) -> Written {
        std::mem::take(&mut self.queue.lock().written)
    }

    pub fn queued_bytes(&self) -> usize {
        self.queue.lock().messages.bytes()
    }

    pub fn is_closed(&self) -> bool {
        self.queue.lock().closed
    }

    /// Ends the stream and drops unsent messages.
    pub fn close(&self) {
        let mut queue = self.queue.lock();
        queue.closed = true;
        queue.messages = FairQueue::default();
        drop(queue);
        self.filled.notify_one();
    }

    /// Ends the stream once the queued messages are sent.
    pub fn finish(&self) {
        self.queue.lock().closed = true;
        self.filled.notify_one();
    }

    fn take(&self) -> Option<Envelope> {
        let mut queue = self.queue.lock();
        let mut envelope = Envelope {
            messages: queue.take_messages(),
            journal_end: 0,
        };
        // An envelope without messages completes a direct write too.
        let is_due =
            std::mem::take(&mut queue.is_write_incomplete) || !envelope.messages.is_empty();
        queue.is_writing = is_due;
        drop(queue);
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

    #[test]
    fn on_a_slow_line_a_small_message_passes_a_large_one_that_has_begun() {
        use tidelog_proto_peer::peer::{Probe, message::Body};
        let message = |group, bytes| Message {
            group,
            request: 3,
            body: Some(Body::Probe(Probe {
                padding: vec![7; bytes].into(),
            })),
        };
        for (may_split, expected) in [(true, [2, 1]), (false, [1, 2])] {
            let (outbox, mut reassembly) = (Outbox::new(), fragments::Reassembly::default());
            if may_split {
                outbox.carry_appends(0);
            }
            outbox.record_frame(ENVELOPE_BYTES, Duration::from_secs(1));
            outbox.push(message(1, ENVELOPE_BYTES));
            let first = outbox.take();
            outbox.push(message(2, 100));
            let sent =
                std::iter::successors(first, |_| outbox.take()).flat_map(|sent| sent.messages);
            let received = sent.filter_map(|message| reassembly.receive(message).unwrap());
            assert_eq!(
                received.map(|message| message.group).collect::<Vec<_>>(),
                expected
            );
        }
    }
}
