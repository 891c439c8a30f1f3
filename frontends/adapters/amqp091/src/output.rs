//! Writes the frames of all channels to the socket, as many as possible with one system call.

use crate::codec::Frames;
use crate::context::{Event, Inbox};
use crate::status::{Ending, Status};
use bytes::Bytes;
use std::io::{self, IoSlice};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tidelog_messaging::budget::{Account, Charge};
use tidelog_messaging::socket::{is_backlog_below, wait_for_backlog};
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// The size of the unwritten responses at which channels stop executing commands. Deliveries do not
/// count, because credit bounds them, and a client that is slow to read them must still be able to
/// acknowledge.
const BACKLOG_BYTES_MAX: usize = 4 << 20;
/// The memory of a buffer in addition to its frames.
const BUFFER_OVERHEAD_BYTES: usize = 128;
const BUFFERS_PER_WRITE: usize = 64;
/// The number of bytes that a client must read for the budget to record that it makes progress.
const PROGRESS_BYTES: usize = 256 << 10;

pub type Socket = Box<dyn AsyncWrite + Send + Unpin>;

struct Buffer {
    frames: Frames,
    backlog_bytes: usize,
    notified: Option<Inbox>,
    /// Whether this buffer closes the connection. Only the responses to `connection.close` may
    /// follow it.
    is_close: bool,
    charge: Charge,
}

pub struct Output {
    buffers: mpsc::UnboundedSender<Option<Buffer>>,
    backlog_bytes: watch::Sender<usize>,
    status: Arc<Status>,
    account: Account,
}

impl Output {
    /// Starts the task that writes. It ends after [`Output::finish`], or when the socket fails.
    pub fn start(
        socket: Socket,
        status: Arc<Status>,
        account: Account,
    ) -> (Output, JoinHandle<()>) {
        let (buffers, queued) = mpsc::unbounded_channel();
        let backlog_bytes = watch::Sender::new(0);
        let output = Output {
            buffers,
            backlog_bytes: backlog_bytes.clone(),
            status: status.clone(),
            account: account.clone(),
        };
        let task = tokio::spawn(async move {
            if let Err(error) = write(socket, queued, backlog_bytes, (&status, &account)).await {
                tracing::debug!("cannot write to an AMQP client: {error}");
                status.end(Ending::Lost);
            }
        });
        (output, task)
    }

    pub fn send(&self, frames: Frames) {
        self.send_deliveries(frames, 0, None);
    }

    /// Sends frames, of which `delivery_bytes` bytes are deliveries. `notified` gets
    /// [`Event::Written`] once the frames are written.
    pub fn send_deliveries(&self, frames: Frames, delivery_bytes: usize, notified: Option<Inbox>) {
        let backlog_bytes = match frames.len() - delivery_bytes {
            0 => 0,
            bytes => bytes + BUFFER_OVERHEAD_BYTES,
        };
        self.backlog_bytes.send_modify(|sum| *sum += backlog_bytes);
        let _ = self.buffers.send(Some(Buffer {
            charge: self.account.output(frames.len() + BUFFER_OVERHEAD_BYTES),
            frames,
            backlog_bytes,
            notified,
            is_close: false,
        }));
    }

    /// Sends `connection.close` or `close-ok`. Later frames of channels are discarded.
    pub fn send_close(&self, frames: Frames) {
        let _ = self.buffers.send(Some(Buffer {
            frames,
            backlog_bytes: 0,
            notified: None,
            is_close: true,
            charge: Charge::default(),
        }));
    }

    /// Closes the socket after the frames that have been sent so far.
    pub fn finish(&self) {
        let _ = self.buffers.send(None);
    }

    /// Waits until the client has read enough of its responses, or the connection ends.
    pub async fn room(&self) {
        if is_backlog_below(
            *self.backlog_bytes.borrow(),
            BACKLOG_BYTES_MAX,
            &self.account,
        ) {
            return;
        }
        tokio::select! {
            () = wait_for_backlog(&self.backlog_bytes, BACKLOG_BYTES_MAX, &self.account) => {}
            _ = self.status.ended() => {}
        }
    }
}

async fn write(
    mut socket: Socket,
    mut queued: mpsc::UnboundedReceiver<Option<Buffer>>,
    backlog_bytes: watch::Sender<usize>,
    (status, account): (&Status, &Account),
) -> io::Result<()> {
    let heartbeat_interval = match status.opened.heartbeat_seconds {
        0 => Duration::MAX,
        seconds => Duration::from_secs(seconds.into()) / 2,
    };
    let (mut buffers, mut chunks, mut notified) = (Vec::new(), Vec::new(), Vec::new());
    let mut charges = Vec::new();
    let (mut is_closed, mut is_finished) = (false, false);
    while !is_finished {
        let next = queued.recv_many(&mut buffers, BUFFERS_PER_WRITE);
        match timeout(heartbeat_interval, next).await {
            Ok(count) => is_finished = count == 0,
            Err(_) => {
                let mut frames = Frames::default();
                frames.heartbeat();
                chunks.extend(frames.into_chunks());
            }
        }
        let mut freed_bytes = 0;
        for buffer in buffers.drain(..) {
            let Some(buffer) = buffer else {
                is_finished = true;
                break;
            };
            freed_bytes += buffer.backlog_bytes;
            if buffer.is_close || !is_closed {
                is_closed |= buffer.is_close;
                chunks.extend(buffer.frames.into_chunks());
                notified.extend(buffer.notified);
                charges.push(buffer.charge);
            }
        }
        // The write has priority, so that a client that is reading still gets the reason why the
        // budget has closed its account.
        tokio::select! {
            biased;
            written = write_all(&mut socket, &chunks, account) => written?,
            reason = account.closed() => return Err(io::Error::other(reason)),
        }
        charges.clear();
        let bytes: usize = chunks.drain(..).map(|chunk| chunk.len()).sum();
        status.sent_bytes.fetch_add(bytes as u64, Relaxed);
        backlog_bytes.send_modify(|sum| *sum -= freed_bytes);
        for inbox in notified.drain(..) {
            let _ = inbox.send(Event::Written);
        }
    }
    socket.shutdown().await
}

pub async fn write_all(socket: &mut Socket, chunks: &[Bytes], account: &Account) -> io::Result<()> {
    let mut slices: Vec<_> = chunks.iter().map(|chunk| IoSlice::new(chunk)).collect();
    let (mut rest, mut unrecorded_bytes) = (slices.as_mut_slice(), 0);
    while !rest.is_empty() {
        let written = socket.write_vectored(rest).await?;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        IoSlice::advance_slices(&mut rest, written);
        unrecorded_bytes += written;
        if unrecorded_bytes >= PROGRESS_BYTES {
            unrecorded_bytes = 0;
            account.record_progress();
        }
    }
    socket.flush().await
}
