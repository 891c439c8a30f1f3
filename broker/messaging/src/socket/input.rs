//! Reads from a client's socket, within the memory of its account.

use bytes::{Bytes, BytesMut};
use std::io;
use std::time::Duration;
use tidelog_budget::{Account, BudgetError, Charge, SMALL_BYTES_MAX};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::time::{Instant, timeout_at};

/// The size of the smallest read buffer, which is part of the cost of an idle connection.
const READ_BYTES_MIN: usize = 4 << 10;
const READ_BYTES_MAX: usize = 256 << 10;
/// The size of the largest buffer that an idle connection keeps. A larger buffer is released when
/// the client has been silent for [`IDLE_AFTER`].
const IDLE_BYTES_MAX: usize = 16 << 10;
const IDLE_AFTER: Duration = Duration::from_secs(1);
/// The time that a client has for each [`PROGRESS_BYTES`] of a large message that it has started.
const STALL_MAX: Duration = Duration::from_secs(30);
const PROGRESS_BYTES: usize = 16 << 10;

/// Follows the progress of unfinished messages.
#[derive(Default)]
pub struct UploadWatch {
    /// The size of the unfinished messages and the time of the last progress, while the messages
    /// are large.
    progress: Option<(usize, Instant)>,
}

impl UploadWatch {
    /// Takes the present size of the unfinished messages. If they are large, returns when the
    /// client must have sent more.
    pub fn deadline(&mut self, bytes: usize, account: &Account) -> Option<Instant> {
        if bytes <= SMALL_BYTES_MAX {
            self.progress = None;
            return None;
        }
        let is_stalled =
            |(earlier, _): &(usize, Instant)| (*earlier..earlier + PROGRESS_BYTES).contains(&bytes);
        let (_, at) = self.progress.filter(is_stalled).unwrap_or_else(|| {
            account.record_progress();
            *self.progress.insert((bytes, Instant::now()))
        });
        Some(at + STALL_MAX)
    }

    /// Restarts the deadline, so that the time in which the broker has not read does not count
    /// against the client.
    pub fn restart(&mut self) {
        self.progress = None;
    }
}

pub struct Input {
    socket: Box<dyn AsyncRead + Send + Unpin>,
    pub buffer: BytesMut,
    /// The memory of the unfinished messages whose parts the adapter has taken out of the buffer.
    pub held_bytes: usize,
    /// The whole allocation of the buffer, which the frames that were split off keep alive.
    allocated_bytes: usize,
    /// The size of the next read. It follows the size of the latest one, so that a quiet connection
    /// has a small buffer.
    read_bytes: usize,
    /// The charge for the input. It changes only at the next read, so it also covers the messages
    /// that are being handled.
    charge: Charge,
    upload: UploadWatch,
    is_paused: bool,
    /// The size of the unfinished messages before the latest read.
    unfinished_bytes: usize,
}

impl Input {
    pub fn new(socket: Box<dyn AsyncRead + Send + Unpin>, account: &Account) -> Input {
        Input {
            socket,
            buffer: BytesMut::new(),
            held_bytes: 0,
            allocated_bytes: 0,
            read_bytes: READ_BYTES_MIN,
            charge: account.charge(),
            upload: UploadWatch::default(),
            is_paused: false,
            unfinished_bytes: 0,
        }
    }

    /// Returns the memory that the frames of the latest read keep alive.
    pub fn allocated_bytes(&self) -> usize {
        self.allocated_bytes
    }

    /// Returns whether the latest [`Input::fill`] was cancelled while it waited for the budget. The
    /// client's silence then means nothing.
    pub fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// Reads once, and returns the number of bytes. The end of the stream is an error, and so is a
    /// large message that has stalled. Waits while the user is short of memory. The future is
    /// cancel-safe.
    pub async fn fill(&mut self) -> io::Result<usize> {
        self.read(true).await
    }

    /// Like [`Input::fill`], but for a buffer that may have complete requests, which do not count
    /// as a stalled upload.
    pub async fn read_ahead(&mut self) -> io::Result<usize> {
        self.upload.restart();
        self.read(false).await
    }

    async fn read(&mut self, is_upload: bool) -> io::Result<usize> {
        loop {
            self.prepare().await.map_err(io::Error::other)?;
            let unfinished_bytes = usize::from(is_upload) * self.unfinished_bytes;
            let stalled_at = (self.upload).deadline(unfinished_bytes, self.charge.account());
            let may_shrink = self.read_bytes > READ_BYTES_MIN || self.is_oversized();
            let idle_at = (may_shrink && self.allocated_bytes > IDLE_BYTES_MAX)
                .then(|| Instant::now() + IDLE_AFTER);
            let read = self.socket.read_buf(&mut self.buffer);
            let read = match stalled_at.or(idle_at) {
                Some(deadline) => timeout_at(deadline, read).await,
                None => Ok(read.await),
            };
            match read {
                Ok(Ok(0)) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(read) => {
                    let bytes = read?;
                    self.read_bytes = (4 * bytes).clamp(READ_BYTES_MIN, READ_BYTES_MAX);
                    return Ok(bytes);
                }
                Err(_) if stalled_at.is_some() => {
                    return Err(io::Error::other(BudgetError::TooSlow));
                }
                Err(_) => self.read_bytes = READ_BYTES_MIN,
            }
        }
    }

    fn is_oversized(&self) -> bool {
        self.allocated_bytes > IDLE_BYTES_MAX.max(4 * (self.buffer.len() + self.read_bytes))
    }

    /// Makes room for the next read, and charges it.
    async fn prepare(&mut self) -> Result<(), BudgetError> {
        let length = self.buffer.len();
        let has_room = !self.is_oversized()
            && (self.buffer.capacity() - length >= self.read_bytes / 2
                || self.buffer.try_reclaim(self.read_bytes));
        let mut capacity = match has_room {
            true => self.allocated_bytes,
            false => length + self.read_bytes.max(length / 2),
        };
        let charged = |capacity: usize| (capacity + self.held_bytes).saturating_sub(READ_BYTES_MIN);
        let earlier = std::mem::replace(&mut self.unfinished_bytes, length + self.held_bytes);
        if self.charge.is_overdrawn() && self.unfinished_bytes >= earlier.max(SMALL_BYTES_MAX) {
            // Other connections wait for this message to finish, so it must not wait for memory
            // itself.
            self.charge.set(charged(capacity).max(self.charge.bytes()));
        } else if !self.charge.resize_if_free(charged(capacity))
            || !self.charge.account().is_admitted()
        {
            if !has_room {
                capacity = length + READ_BYTES_MIN.max(length / 2);
            }
            self.upload.restart();
            self.is_paused = true;
            self.charge.account().admit().await?;
            self.charge.resize(charged(capacity)).await?;
        }
        self.is_paused = false;
        if !has_room {
            let mut buffer = BytesMut::with_capacity(capacity);
            buffer.extend_from_slice(&self.buffer);
            (self.buffer, self.allocated_bytes) = (buffer, capacity);
        }
        Ok(())
    }

    pub async fn exactly(&mut self, bytes: usize) -> io::Result<Bytes> {
        while self.buffer.len() < bytes {
            self.fill().await?;
        }
        Ok(self.buffer.split_to(bytes).freeze())
    }

    /// Reads until the client closes the socket. Closing a socket with unread bytes would reset it,
    /// and the client could lose the last frames.
    pub async fn discard(&mut self) {
        self.buffer = BytesMut::with_capacity(READ_BYTES_MIN);
        (self.allocated_bytes, self.held_bytes) = (READ_BYTES_MIN, 0);
        self.charge.set(0);
        while matches!(self.socket.read_buf(&mut self.buffer).await, Ok(1..)) {
            self.buffer.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use tidelog_budget::{Budget, Owner, Terms};
    use tokio::io::{AsyncWriteExt as _, DuplexStream, duplex};
    use tokio::time::timeout;

    const MIB: usize = 1 << 20;

    fn connect(budget: &Budget) -> (DuplexStream, Input) {
        let terms = Terms {
            protocol: "test",
            idle_bytes: 0,
            patience: None,
        };
        let account = budget.open(Owner::User("ann".into()), terms);
        let (client, broker) = duplex(16 * MIB);
        (client, Input::new(Box::new(broker), &account))
    }

    #[tokio::test(start_paused = true)]
    async fn a_buffer_is_charged_while_it_is_needed() -> io::Result<()> {
        let budget = Budget::new(64 * MIB, |_, _| Duration::ZERO);
        let (mut client, mut input) = connect(&budget);
        client.write_all(&vec![7; 8 * MIB]).await?;
        let message = input.exactly(8 * MIB).await?;
        assert!((8 * MIB..13 * MIB).contains(&budget.usage().used_bytes));
        drop(message);
        assert!(timeout(2 * IDLE_AFTER, input.fill()).await.is_err());
        assert_eq!(budget.usage().used_bytes, 0);
        Ok(())
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_uploads_take_only_their_share_and_time_out() -> io::Result<()> {
        let budget = Budget::new(64 * MIB, |_, _| Duration::ZERO);
        let mut all = Vec::new();
        for _ in 0..20 {
            let (mut client, mut input) = connect(&budget);
            client.write_all(&vec![7; 4 * MIB]).await?;
            let read = tokio::task::unconstrained(input.exactly(8 * MIB));
            assert!(read.now_or_never().is_none());
            all.push((client, input));
        }
        assert!(budget.usage().used_bytes <= 48 * MIB);
        let error = all[0].1.fill().await.expect_err("the client has stalled");
        assert_eq!(error.to_string(), BudgetError::TooSlow.to_string());
        Ok(())
    }
}
