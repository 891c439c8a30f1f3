//! Writes to a client's socket, and charges the unwritten bytes to its account.

use super::Input;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tidelog_budget::{Account, Charge, SMALL_BYTES_MAX};
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

/// The number of unwritten bytes at which deliveries wait.
pub const DELIVERY_BACKLOG_BYTES: usize = 1 << 20;
/// The number of unwritten bytes at which the client's requests wait. It is well above the largest
/// message, because a client that is slow to read must be able to acknowledge.
pub const RESPONSE_BACKLOG_BYTES: usize = 40 << 20;
/// How long a client has to read the last frames and close its socket.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);
/// The size of the buffer that is not charged, because it is part of the cost of an idle
/// connection.
const UNCHARGED_BYTES: usize = 4 << 10;
/// The number of bytes that a client must read to count as making progress.
const PROGRESS_BYTES: usize = 256 << 10;
/// The size at which a buffer takes no further frames. One buffer for a whole backlog would double
/// its size again and again, and the allocator keeps the earlier copies for a while.
const BUFFER_BYTES: usize = 512 << 10;

/// The interval at which a waiting writer checks for memory, because the end of a shortage does not
/// wake it.
const ROOM_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Returns whether the backlog is below `bytes`. While the user is short of memory, only a small
/// backlog counts as below any limit.
pub fn is_backlog_below(backlog_bytes: usize, bytes: usize, account: &Account) -> bool {
    backlog_bytes < bytes && (backlog_bytes <= SMALL_BYTES_MAX || account.has_room())
}

/// Waits until [`is_backlog_below`] holds.
pub async fn wait_for_backlog(backlog: &watch::Sender<usize>, bytes: usize, account: &Account) {
    let mut backlog = backlog.subscribe();
    loop {
        let backlog_bytes = *backlog.borrow_and_update();
        if is_backlog_below(backlog_bytes, bytes, account) {
            return;
        }
        // A client may read nothing until it has sent all its requests. Several such clients would
        // wait for each other's memory.
        if backlog_bytes < bytes && bytes > DELIVERY_BACKLOG_BYTES {
            account.report_shortage();
        }
        match backlog_bytes < bytes {
            true => drop(Box::pin(timeout(ROOM_CHECK_INTERVAL, backlog.changed())).await),
            false => drop(backlog.changed().await),
        }
    }
}

#[derive(Default)]
struct Buffer {
    bytes: Vec<u8>,
    charge: Option<Charge>,
}

#[derive(Default)]
struct Pending {
    /// The full buffers, which precede `last`.
    full: VecDeque<Buffer>,
    last: Buffer,
    heartbeat: Option<(Duration, &'static [u8])>,
    is_finished: bool,
}

/// Gathers frames, and writes as many as possible with one system call.
pub struct Output {
    account: Account,
    pending: Mutex<Pending>,
    changed: Notify,
    backlog_bytes: watch::Sender<usize>,
    pub sent_bytes: AtomicU64,
}

impl Output {
    pub fn new(account: &Account) -> Output {
        Output {
            account: account.clone(),
            pending: Mutex::default(),
            changed: Notify::new(),
            backlog_bytes: watch::Sender::default(),
            sent_bytes: AtomicU64::new(0),
        }
    }

    /// Queues the frames that `encode` appends.
    pub fn send(&self, encode: impl FnOnce(&mut Vec<u8>)) {
        let mut pending = self.pending.lock();
        if pending.is_finished {
            return;
        }
        if pending.last.bytes.len() >= BUFFER_BYTES {
            let full = std::mem::take(&mut pending.last);
            pending.full.push_back(full);
        }
        let Buffer { bytes, charge } = &mut pending.last;
        let before = bytes.len();
        encode(bytes);
        let capacity = bytes.capacity();
        if capacity > UNCHARGED_BYTES {
            let charge = charge.get_or_insert_with(|| self.account.output(0));
            charge.set(capacity);
        }
        // No task waits for the backlog to grow, so the change notifies none.
        self.backlog_bytes.send_if_modified(|sum| {
            *sum += bytes.len() - before;
            false
        });
        if before == 0 {
            self.changed.notify_one();
        }
    }

    /// Sends `frame` whenever nothing has been written for `interval`.
    pub fn set_heartbeat(&self, interval: Duration, frame: &'static [u8]) {
        self.pending.lock().heartbeat = Some((interval, frame));
        self.changed.notify_one();
    }

    pub fn is_below(&self, bytes: usize) -> bool {
        is_backlog_below(*self.backlog_bytes.borrow(), bytes, &self.account)
    }

    /// Waits until fewer than `bytes` are unwritten, or the socket has failed.
    pub async fn below(&self, bytes: usize) {
        wait_for_backlog(&self.backlog_bytes, bytes, &self.account).await;
    }

    /// Resolves when the budget has closed the account, unless so little is unwritten that the
    /// client may still receive the reason.
    async fn reclaimed(&self) {
        self.account.closed().await;
        if *self.backlog_bytes.borrow() <= SMALL_BYTES_MAX {
            std::future::pending().await
        }
    }

    /// Writes while `connection` runs, and then closes the socket.
    pub async fn serve(
        &self,
        socket: Box<dyn AsyncWrite + Send + Unpin>,
        connection: impl Future<Output = Input>,
    ) {
        let mut writer = Box::pin(async {
            // The writer's result is ignored, because the reader finds out about a failed socket by
            // itself.
            tokio::select! {
                biased;
                _ = self.write(socket) => {}
                () = self.reclaimed() => {}
            }
            *self.pending.lock() = Pending {
                is_finished: true,
                ..Pending::default()
            };
            self.backlog_bytes.send_replace(0);
        });
        let mut connection = Box::pin(connection);
        let mut input = tokio::select! {
            biased;
            input = &mut connection => input,
            () = &mut writer => return drop(connection.await),
        };
        self.pending.lock().is_finished = true;
        self.changed.notify_one();
        let _ = timeout(CLOSE_TIMEOUT, async {
            tokio::join!(writer, input.discard())
        })
        .await;
    }

    async fn write(&self, mut socket: Box<dyn AsyncWrite + Send + Unpin>) -> io::Result<()> {
        loop {
            let (buffer, heartbeat, is_finished) = {
                let mut pending = self.pending.lock();
                let full = pending.full.pop_front();
                let buffer = full.unwrap_or_else(|| std::mem::take(&mut pending.last));
                (buffer, pending.heartbeat, pending.is_finished)
            };
            let bytes = &buffer.bytes;
            if !bytes.is_empty() {
                for part in bytes.chunks(PROGRESS_BYTES) {
                    socket.write_all(part).await?;
                    if bytes.len() > PROGRESS_BYTES {
                        self.account.record_progress();
                    }
                }
                socket.flush().await?;
                self.sent_bytes.fetch_add(bytes.len() as u64, Relaxed);
                self.backlog_bytes.send_modify(|sum| *sum -= bytes.len());
            } else if is_finished {
                return socket.shutdown().await;
            } else {
                let (interval, frame) = heartbeat.unwrap_or((Duration::MAX, &[]));
                if timeout(interval, self.changed.notified()).await.is_err() {
                    self.send(|out| out.extend_from_slice(frame));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::select_all;
    use tidelog_budget::{Budget, Owner, Terms};

    #[tokio::test(start_paused = true)]
    async fn unread_responses_that_fill_a_share_do_not_wait_for_ever() {
        let budget = Budget::new(64 << 20, |_, _| Duration::ZERO);
        let outputs = [(); 4].map(|()| {
            let terms = Terms {
                protocol: "test",
                idle_bytes: 0,
                patience: Some(Duration::from_secs(5)),
            };
            let output = Output::new(&budget.open(Owner::User("ann".into()), terms));
            output.send(|out| out.resize(10 << 20, 0));
            output
        });
        let waits = outputs
            .iter()
            .map(|o| Box::pin(o.below(RESPONSE_BACKLOG_BYTES)));
        let closures = outputs.iter().map(|o| Box::pin(o.account.closed()));
        tokio::select! {
            _ = select_all(closures) => {}
            _ = select_all(waits) => panic!("the share has room"),
            () = budget.reclaim(Duration::MAX) => {}
            () = tokio::time::sleep(Duration::from_secs(60)) => panic!("no connection was closed"),
        }
    }
}
