//! The frame I/O of a connection. One task writes queued requests; another passes responses to the
//! waiting callers.

use crate::error_kind::{ErrorKind, Failure};
use crate::wrong_port;
use bytes::{Buf, Bytes, BytesMut};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};

/// The close reason when the broker closes the connection.
pub(crate) const CLOSED: &str = "the broker closed it";
/// The total capacity of the frame buffers that a connection keeps for reuse. Allocating a buffer
/// costs more than copying a request into it.
const SPARE_BYTES_MAX: usize = 2 << 20;

#[derive(Debug)]
pub(crate) struct Frame {
    pub(crate) bytes: BytesMut,
    /// Notified once the frame is written; used for requests without a response.
    pub(crate) written: Option<oneshot::Sender<()>>,
}

#[derive(Debug)]
pub(crate) enum Outgoing {
    Frame(Frame),
    /// An exclusive sequence: only these frames are written until the channel closes.
    Exclusive(mpsc::UnboundedReceiver<Frame>),
}

/// The state shared by a connection's handles and I/O tasks, including the requests that await
/// responses.
#[derive(Debug, Default)]
pub(crate) struct Waiting {
    pub(crate) state: Mutex<WaitingState>,
    /// The end of the broker's throttle time. Nothing is written before it.
    pub(crate) throttled_until: Mutex<Option<Instant>>,
    /// The API of the latest response with a throttle time.
    pub(crate) throttled_api: Mutex<i16>,
    /// When a part of a response last arrived.
    pub(crate) received_at: Mutex<Option<Instant>>,
    /// Reusable frame buffers, up to [`SPARE_BYTES_MAX`] in total.
    spare: Mutex<Vec<BytesMut>>,
}

#[derive(Debug, Default)]
pub(crate) struct WaitingState {
    next_correlation_id: i32,
    pub(crate) replies: HashMap<i32, oneshot::Sender<Bytes>>,
    /// The close reason, once the connection is closed.
    pub(crate) closed: Option<Failure>,
}

impl Waiting {
    pub(crate) fn next_id(&self) -> i32 {
        let mut state = self.state.lock();
        let id = state.next_correlation_id;
        state.next_correlation_id = id.wrapping_add(1);
        id
    }

    /// Delays further writes by a response's throttle time.
    pub(crate) fn throttle(&self, throttle_time: Duration, api: i16) {
        if !throttle_time.is_zero() {
            *self.throttled_api.lock() = api;
            let mut until = self.throttled_until.lock();
            *until = (*until).max(Some(Instant::now() + throttle_time));
        }
    }

    /// Returns an empty frame buffer with at least this capacity.
    pub(crate) fn frame(&self, bytes: usize) -> BytesMut {
        let mut frame = self.spare.lock().pop().unwrap_or_default();
        frame.reserve(bytes);
        frame
    }

    /// Returns a written frame's buffer to the pool.
    fn recycle(&self, mut frame: BytesMut) {
        frame.clear();
        let mut spare = self.spare.lock();
        let kept: usize = spare.iter().map(BytesMut::capacity).sum();
        if kept + frame.capacity() <= SPARE_BYTES_MAX {
            spare.push(frame);
        }
    }

    pub(crate) fn close(&self, failure: Failure) {
        let replies = {
            let mut state = self.state.lock();
            state.closed.get_or_insert(failure);
            std::mem::take(&mut state.replies)
        };
        // Dropping the senders wakes the waiting requests.
        drop(replies);
    }
}

pub(crate) async fn write_frames(
    mut writer: impl AsyncWrite + Unpin,
    mut frames: mpsc::UnboundedReceiver<Outgoing>,
    waiting: Arc<Waiting>,
) {
    while let Some(outgoing) = frames.recv().await {
        let done = match outgoing {
            Outgoing::Frame(frame) => {
                write_frame(&mut writer, frame, frames.is_empty(), &waiting).await
            }
            Outgoing::Exclusive(mut exclusive) => {
                let mut done = Ok(());
                while done.is_ok()
                    && let Some(frame) = exclusive.recv().await
                {
                    done = write_frame(&mut writer, frame, true, &waiting).await;
                }
                done
            }
        };
        if let Err(e) = done {
            return waiting.close(e.into());
        }
    }
}

async fn write_frame(
    writer: &mut (impl AsyncWrite + Unpin),
    frame: Frame,
    is_last: bool,
    waiting: &Waiting,
) -> std::io::Result<()> {
    loop {
        let throttled_until = *waiting.throttled_until.lock();
        match throttled_until.filter(|until| *until > Instant::now()) {
            Some(until) => sleep_until(until).await,
            None => break,
        }
    }
    writer.write_all(&frame.bytes).await?;
    if is_last {
        writer.flush().await?;
    }
    waiting.recycle(frame.bytes);
    if let Some(written) = frame.written {
        // The caller may have stopped waiting.
        let _ = written.send(());
    }
    Ok(())
}

pub(crate) async fn read_frames(
    mut reader: impl AsyncRead + Unpin,
    waiting: Arc<Waiting>,
    frame_bytes_max: usize,
) {
    let failure = loop {
        match read_frame(&mut reader, frame_bytes_max, &waiting).await {
            Ok(frame) => {
                let id = (&frame[..4]).get_i32();
                let reply = waiting.state.lock().replies.remove(&id);
                match reply {
                    // The caller may have stopped waiting.
                    Some(reply) => drop(reply.send(frame)),
                    None => {
                        let reason =
                            format!("received a response with unknown correlation ID {id}");
                        break Failure::new(reason, None);
                    }
                }
            }
            Err(failure) => break failure,
        }
    };
    waiting.close(failure);
}

fn read_failure(error: std::io::Error) -> Failure {
    match error.kind() {
        std::io::ErrorKind::UnexpectedEof => Failure::new(CLOSED, ErrorKind::Disconnected),
        _ => error.into(),
    }
}

/// Reads one frame and strips its length prefix. The frame contains at least the correlation ID.
async fn read_frame(
    reader: &mut (impl AsyncRead + Unpin),
    bytes_max: usize,
    waiting: &Waiting,
) -> Result<Bytes, Failure> {
    let start = reader.read_i32().await.map_err(read_failure)?;
    let length = usize::try_from(start)
        .ok()
        .filter(|length| (4..=bytes_max).contains(length))
        .ok_or_else(|| {
            wrong_port::recognize(start.to_be_bytes()).unwrap_or_else(|| {
                let reason = format!(
                    "invalid response size of {start} bytes; expected between 4 and {bytes_max}"
                );
                Failure::new(reason, None)
            })
        })?;
    // Allocate as bytes arrive instead of trusting the length.
    let mut frame = BytesMut::with_capacity(length.min(1 << 20));
    let mut limited = reader.take(length as u64);
    while frame.len() < length {
        if limited.read_buf(&mut frame).await.map_err(read_failure)? == 0 {
            return Err(Failure::new(CLOSED, ErrorKind::Disconnected));
        }
        *waiting.received_at.lock() = Some(Instant::now());
    }
    Ok(frame.freeze())
}
