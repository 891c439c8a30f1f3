//! Sends committed batches to a replica that is missing them.

use super::Partition;
use crate::catch_up::{PAUSE_MAX, WINDOW_BYTES_MAX};
use crate::ids::BrokerId;
use crate::raft::types::log_id_from_proto;
use crate::tasks;
use crate::transport::ReplyTo;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tidelog_proto_peer::peer::{self as wire, message::Body};
use tidelog_storage::error::StorageError;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

/// Maximum size of one response, regardless of the requested size.
const READ_BYTES_MAX: usize = 4 << 20;
/// The recipient waits for as long as the connection works, so the source reports a disk that hangs.
const READ_TIMEOUT: Duration = Duration::from_secs(15);
/// No read begins while this much waits on its connection. A recipient's window stays below it.
const QUEUED_BYTES_MAX: usize = 2 * WINDOW_BYTES_MAX;
const QUEUE_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// After a read, compaction keeps tombstones for this long, or for the second period at the end of a range.
const TOMBSTONE_HOLD: Duration = Duration::from_secs(60);
const LAST_TOMBSTONE_HOLD: Duration = Duration::from_secs(5);

/// The offset at which a read will end. The sender is dropped if the read fails.
type ReadEnd = oneshot::Receiver<i64>;

/// The end of each recipient's latest read.
#[derive(Default)]
pub struct Cursors(Mutex<Vec<(BrokerId, ReadEnd)>>);

impl Cursors {
    fn replace(&self, recipient: BrokerId, end: ReadEnd) -> Option<ReadEnd> {
        let mut all = self.0.lock();
        let previous = all.iter().position(|(id, _)| *id == recipient);
        all.push((recipient, end));
        previous.map(|at| all.swap_remove(at).1)
    }
}

fn failure(error: impl ToString) -> wire::ReadLogReply {
    wire::ReadLogReply {
        error: error.to_string(),
        ..Default::default()
    }
}

impl Partition {
    /// Must be called in the order in which the requests of `recipient` arrive.
    pub(crate) fn serve_copy(
        self: Arc<Self>,
        recipient: BrokerId,
        mut read: wire::ReadLog,
        to: ReplyTo,
    ) {
        if read.end_offset > self.log.log_end_offset()
            && let Some(committed) = read.committed.as_ref().map(log_id_from_proto)
        {
            // The recipient retries until the entries are applied.
            self.group
                .with_core(move |raft, _| raft.learn_commit(committed, read.term));
        }
        if read.omits_batches {
            return to.send(Body::ReadLogReply(self.empty_reply(&read, Duration::ZERO)));
        }
        let (ended, end) = oneshot::channel();
        let previous = self.copy_cursors.replace(recipient, end);
        tasks::spawn(async move {
            if let Some(previous) = previous.filter(|_| read.continues) {
                let Ok(offset) = previous.await else {
                    return to.send(Body::ReadLogReply(failure("the previous read has failed")));
                };
                read.from_offset = offset;
            }
            let reply = timeout(READ_TIMEOUT, self.clone().read_for_copy(read, &to)).await;
            let reply = reply.unwrap_or_else(|_| failure("the read did not complete in time"));
            let end = reply.error.is_empty().then_some(reply.next_offset);
            if let Some(end) = end {
                let is_last = end >= read.end_offset;
                self.log.hold_tombstones(if is_last {
                    LAST_TOMBSTONE_HOLD
                } else {
                    TOMBSTONE_HOLD
                });
            }
            to.send(Body::ReadLogReply(reply));
            let _ = end.map(|end| ended.send(end));
        });
    }

    async fn read_for_copy(
        self: Arc<Self>,
        read: wire::ReadLog,
        to: &ReplyTo,
    ) -> wire::ReadLogReply {
        while to.queued_bytes() > Some(QUEUED_BYTES_MAX) {
            sleep(QUEUE_POLL_INTERVAL).await;
        }
        if to.queued_bytes().is_none() {
            return failure("the connection is closed");
        }
        if self.log.has_hanging_read() {
            return failure("the disk does not complete its reads");
        }
        let throttle = read
            .is_throttled
            .then_some(&self.group.context.copy_scheduler.send_throttle);
        let pause = throttle.map_or(Duration::ZERO, |throttle| throttle.delay());
        // Holding the request instead would keep the voters out of the recipient's window.
        if !pause.is_zero() || read.from_offset >= read.end_offset.min(self.log.log_end_offset()) {
            return self.empty_reply(&read, pause);
        }
        let burst_bytes = throttle.map_or(usize::MAX, |throttle| throttle.burst_bytes());
        let max_bytes = (read.max_bytes as usize)
            .min(READ_BYTES_MAX)
            .min(burst_bytes);
        throttle.inspect(|throttle| throttle.charge(max_bytes));
        let partition = self.clone();
        let reading = self
            .transport
            .host
            .spawn_blocking(move || partition.read_batches(&read, max_bytes));
        let reply = match reading.await {
            Ok(Ok(reply)) => reply,
            Ok(Err(error)) => self.report_read_error(error),
            Err(error) => failure(error),
        };
        throttle.inspect(|throttle| throttle.correct(max_bytes, reply.batches.len()));
        reply
    }

    /// Blocks on the disk.
    fn read_batches(
        &self,
        read: &wire::ReadLog,
        max_bytes: usize,
    ) -> Result<wire::ReadLogReply, StorageError> {
        if read.wants_corrupt_bytes {
            return Ok(wire::ReadLogReply {
                batches: self.log.corrupt_bytes(read.from_offset, max_bytes)?.into(),
                ..Default::default()
            });
        }
        let max_bytes = self.log.prefetch_evicted(read.from_offset, max_bytes);
        let batches = self
            .log
            .read(read.from_offset, read.end_offset, max_bytes, true)?;
        Ok(wire::ReadLogReply {
            batches: match &batches.slices[..] {
                [only] => only.bytes().clone(),
                slices => slices.concat().into(),
            },
            sparse: batches.sparse,
            next_offset: batches.next_offset,
            // Sampled after the read, so it may be too high but never too low.
            gone_below: self.log.gone_below(),
            extent: Some(self.extent(read, batches.next_offset)),
            ..Default::default()
        })
    }

    fn empty_reply(&self, read: &wire::ReadLog, pause: Duration) -> wire::ReadLogReply {
        let pause_ms = pause.min(PAUSE_MAX).as_nanos().div_ceil(1_000_000) as u32;
        wire::ReadLogReply {
            next_offset: read.from_offset,
            log_start_offset: self.log.log_start_offset(),
            local_start_offset: self.log.uploaded_offset(),
            extent: Some(wire::ReadExtent {
                pause_ms,
                ..self.extent(read, read.from_offset)
            }),
            ..Default::default()
        }
    }

    fn extent(&self, read: &wire::ReadLog, next_offset: i64) -> wire::ReadExtent {
        let bytes_from = |offset| match offset < self.log.log_end_offset() {
            true => self.log.bytes_behind(offset),
            false => 0,
        };
        let log_bytes = bytes_from(next_offset);
        wire::ReadExtent {
            from_offset: read.from_offset,
            range_bytes: log_bytes.saturating_sub(bytes_from(read.end_offset)),
            log_bytes,
            pause_ms: 0,
        }
    }

    fn report_read_error(&self, error: StorageError) -> wire::ReadLogReply {
        let mut reply = failure(&error);
        match error {
            StorageError::OffsetOutOfRange { offset, start, .. } if offset < start => {
                reply.log_start_offset = start
            }
            StorageError::Corrupt { .. } => reply.is_corrupt = true,
            StorageError::Remote { .. } => reply.local_start_offset = self.log.local_start_offset(),
            _ => {}
        }
        reply
    }
}
