//! The stream of one partition, and the queue through which the consumer feeds it.
//!
//! The queue is part of the consumer's prefetch buffer: its records have not been returned yet, and the
//! consumer can take them back at any time. The stream only reports what it has returned.

use super::partition::Position;
use crate::TopicPartition;
use crate::record::ConsumerRecord;
use futures_util::{Stream, StreamExt};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// The records of one partition, for a task of its own. [`Consumer::next_stream`](crate::Consumer::next_stream)
/// creates it.
///
/// A record counts as processed once the stream is polled again, so do not use adapters that poll ahead,
/// such as `buffered`. If the stream is dropped instead, for example by a panic, the partition gets a new
/// stream that begins with that record.
///
/// The stream ends when its partition is revoked, lost or unassigned, or when the consumer is dropped.
#[derive(Debug)]
pub struct PartitionStream {
    partition: TopicPartition,
    channel: Arc<Channel>,
}

/// The consumer's end of a [`PartitionStream`]. Dropping it ends the stream.
#[derive(Debug)]
pub(super) struct Feeder(Arc<Channel>);

#[derive(Debug)]
struct Channel {
    state: Mutex<State>,
    /// Wakes the consumer.
    changed: Arc<Notify>,
    /// Wakes the wait for the stream's end.
    finished: Notify,
}

#[derive(Debug, Default)]
struct State {
    chunks: VecDeque<Chunk>,
    /// The sum of the chunks' sizes.
    bytes: usize,
    /// When the first chunk became the first.
    chunk_since: Option<Instant>,
    /// What the stream has returned since its last report.
    returned: Option<Returned>,
    /// Whether the application has a record that does not count as processed yet.
    is_busy: bool,
    is_dropped: bool,
    ended_at: Option<Instant>,
    reader: Option<Waker>,
}

/// Consecutive records, and the position after them and the markers that follow them.
#[derive(Debug)]
pub(super) struct Chunk {
    pub records: std::vec::IntoIter<ConsumerRecord>,
    pub end: Position,
    pub bytes: usize,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Returned {
    pub position: Position,
    /// All records before this offset are processed.
    pub processed: i64,
    /// The offset of the last record, unless there were only markers.
    pub last_record: Option<i64>,
}

impl PartitionStream {
    /// The partition whose records the stream returns.
    pub fn partition(&self) -> &TopicPartition {
        &self.partition
    }

    /// Marks the previous record as processed, and waits for the next one. Returns `None` once the stream
    /// has ended. Errors are returned by [`Consumer::next_stream`](crate::Consumer::next_stream).
    ///
    /// # Cancel safety
    /// This method is cancel safe. No record is skipped, and the previous one counts as processed.
    pub async fn next_record(&mut self) -> Option<ConsumerRecord> {
        self.next().await
    }
}

impl Stream for PartitionStream {
    type Item = ConsumerRecord;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<ConsumerRecord>> {
        let mut state = self.channel.state.lock();
        let queued = state.bytes;
        let record = state.take_record();
        state.is_busy = record.is_some();
        let has_ended = state.ended_at.is_some();
        if has_ended || state.bytes < queued {
            self.channel.changed.notify_one();
        }
        if has_ended {
            self.channel.finished.notify_one();
        }
        if record.is_none() && !has_ended {
            state.reader = Some(context.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(record)
    }
}

impl Drop for PartitionStream {
    fn drop(&mut self) {
        self.channel.state.lock().is_dropped = true;
        self.channel.finished.notify_one();
        self.channel.changed.notify_one();
    }
}

impl State {
    fn take_record(&mut self) -> Option<ConsumerRecord> {
        while let Some(chunk) = self.chunks.front_mut() {
            let record = chunk.records.next();
            let offset = record.as_ref().map(|record| record.offset);
            let mut position = chunk.end;
            match offset {
                Some(offset) if chunk.records.len() > 0 => position.offset = offset + 1,
                _ => {
                    self.bytes -= chunk.bytes;
                    self.chunks.pop_front();
                    self.chunk_since = Some(Instant::now());
                }
            }
            self.returned = Some(Returned {
                position,
                processed: offset.unwrap_or(position.offset),
                last_record: offset.or(self.returned.and_then(|earlier| earlier.last_record)),
            });
            if record.is_some() {
                return record;
            }
        }
        None
    }

    fn clear(&mut self) {
        self.chunks.clear();
        self.bytes = 0;
    }
}

impl Feeder {
    /// Opens a stream that notifies `changed` when it has more room, has finished, or is dropped.
    pub(super) fn open(
        partition: TopicPartition,
        changed: Arc<Notify>,
    ) -> (Feeder, PartitionStream) {
        let state = Mutex::default();
        let channel = Arc::new(Channel {
            state,
            changed,
            finished: Notify::new(),
        });
        (
            Feeder(channel.clone()),
            PartitionStream { partition, channel },
        )
    }

    /// Queues records. The stream must not have ended.
    pub(super) fn push(&self, chunk: Chunk) {
        let mut state = self.0.state.lock();
        if state.chunks.is_empty() {
            state.chunk_since = Some(Instant::now());
        }
        state.bytes += chunk.bytes;
        state.chunks.push_back(chunk);
        if let Some(reader) = state.reader.take() {
            reader.wake();
        }
    }

    /// The size of the queued records, or `None` if the stream takes no more.
    pub(super) fn queued_bytes(&self) -> Option<usize> {
        let state = self.0.state.lock();
        (state.ended_at.is_none() && !state.is_dropped).then_some(state.bytes)
    }

    /// How long the stream has been at its first chunk.
    pub(super) fn time_in_chunk(&self) -> Duration {
        self.0
            .state
            .lock()
            .chunk_since
            .map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// The stream's position, if it has moved since the last [report](Feeder::take_report).
    pub(super) fn position(&self) -> Option<Position> {
        Some(self.0.state.lock().returned?.position)
    }

    /// Returns what the stream has returned since the last call, and whether its last record is still
    /// unprocessed.
    pub(super) fn take_report(&self) -> (Option<Returned>, bool) {
        let mut state = self.0.state.lock();
        (state.returned.take(), state.is_busy)
    }

    /// Takes the queued records back, so that the next report is final.
    pub(super) fn clear(&self) {
        self.0.state.lock().clear();
    }

    /// Ends the stream. The future returns whether it finishes within `limit` after its first end.
    pub(super) fn end_within(&self, limit: Duration) -> impl Future<Output = bool> + use<> {
        let (deadline, channel) = (self.end() + limit, self.0.clone());
        async move {
            let finished = async {
                while !channel.is_finished() {
                    channel.finished.notified().await;
                }
            };
            timeout_at(deadline, finished).await.is_ok()
        }
    }

    /// Ends the stream, and returns when that first happened.
    fn end(&self) -> Instant {
        let mut state = self.0.state.lock();
        state.clear();
        if let Some(reader) = state.reader.take() {
            reader.wake();
        }
        *state.ended_at.get_or_insert_with(Instant::now)
    }

    /// Whether the application will process no more records of this stream.
    pub(super) fn is_finished(&self) -> bool {
        self.0.is_finished()
    }
}

impl Channel {
    fn is_finished(&self) -> bool {
        let state = self.state.lock();
        state.is_dropped || (state.ended_at.is_some() && !state.is_busy)
    }
}

impl Drop for Feeder {
    fn drop(&mut self) {
        self.end();
    }
}
