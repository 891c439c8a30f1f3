//! Reads length-prefixed messages, and charges their memory as the bytes arrive.

use bytes::Bytes;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;
use tidelog_broker_cluster::connections::pool::{Lease, Pool, Reserve, UNCHARGED_BYTES};
use tidelog_budget::{Account, BudgetError, Charge};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::{Instant, timeout};

/// The first bytes of a TLS handshake. As the length of a request they would mean 369 MB.
const TLS_HANDSHAKE: [u8; 2] = [0x16, 3];
/// A client has this long for each [`PROGRESS_BYTES`] of a message that it has started.
const STALL_MAX: Duration = Duration::from_secs(10);
const PROGRESS_BYTES: usize = 16 << 10;
/// A client has this long for a whole message. Time spent waiting for memory does not count.
const RECEIVE_MAX: Duration = Duration::from_secs(60);

/// Why a message was not read.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    #[error("the client disconnected")]
    Disconnected,
    #[error("the client uses TLS, but this listener is plaintext")]
    Tls,
    #[error("invalid request size of {length} bytes; {setting} = {max}")]
    Length {
        length: i32,
        setting: &'static str,
        max: usize,
    },
    #[error("timed out after receiving {received} of the {length} bytes of a request")]
    Stalled { received: usize, length: usize },
    #[error(transparent)]
    Budget(#[from] BudgetError),
}

/// Reads the length of the next message, which `setting` limits to `max`.
///
/// # Errors
/// Fails at the end of the stream, or if the length is invalid.
pub async fn read_length(
    read: &mut (impl AsyncRead + Unpin),
    setting: &'static str,
    max: usize,
) -> Result<usize, FrameError> {
    let mut prefix = [0; 4];
    let filled = read.read_exact(&mut prefix).await;
    filled.map_err(|_| FrameError::Disconnected)?;
    let length = i32::from_be_bytes(prefix);
    match usize::try_from(length) {
        Ok(length) if length <= max => Ok(length),
        _ if prefix.starts_with(&TLS_HANDSHAKE) => Err(FrameError::Tls),
        _ => Err(FrameError::Length {
            length,
            setting,
            max,
        }),
    }
}

/// Reads the `length` bytes of a request. The lease and the charge cover their memory.
///
/// # Errors
/// Fails if the client disconnects or sends too slowly.
pub async fn read_body(
    read: &mut (impl AsyncRead + Unpin),
    length: usize,
    (pool, reserve): (&Pool, &Reserve),
    account: &Account,
) -> Result<(Bytes, (Lease, Charge)), FrameError> {
    let mut body = Body::new(length);
    body.fill(read, length.min(UNCHARGED_BYTES)).await?;
    if let Some(lease) = pool.try_take(length) {
        let charge = account.allocated(length);
        body.fill(read, length).await?;
        return Ok((body.bytes.into(), (lease, charge)));
    }
    let (mut lease, mut charge) = (Lease::default(), account.charge());
    while body.bytes.len() < length {
        let next = length.min(2 * body.bytes.len());
        pool.grow(&mut lease, next, length, reserve).await;
        charge.set(next);
        body.fill(read, next).await?;
    }
    Ok((body.bytes.into(), (lease, charge)))
}

/// Like [`read_body`], before the client has authenticated. The message takes nothing from the pool, so
/// it cannot delay the requests of others.
///
/// # Errors
/// As for [`read_body`], and if the budget closes the connection.
pub async fn read_unauthenticated(
    read: &mut (impl AsyncRead + Unpin),
    length: usize,
    account: &Account,
) -> Result<(Bytes, Charge), FrameError> {
    let (mut body, mut charge) = (Body::new(length), account.charge());
    body.fill(read, length.min(UNCHARGED_BYTES)).await?;
    while body.bytes.len() < length {
        let next = length.min(2 * body.bytes.len());
        charge.resize(next).await?;
        body.fill(read, next).await?;
    }
    Ok((body.bytes.into(), charge))
}

/// A partly received message.
struct Body {
    bytes: Vec<u8>,
    length: usize,
    /// Time spent waiting for the client.
    waited: Duration,
    /// The bytes received and the time waited when the client last made enough progress.
    progress: (usize, Duration),
}

impl Body {
    fn new(length: usize) -> Body {
        Body {
            bytes: Vec::new(),
            length,
            waited: Duration::ZERO,
            progress: (0, Duration::ZERO),
        }
    }

    /// Reads until there are `end` bytes, and allocates no more than that.
    async fn fill(
        &mut self,
        read: &mut (impl AsyncRead + Unpin),
        end: usize,
    ) -> Result<(), FrameError> {
        self.bytes.reserve_exact(end - self.bytes.len());
        while self.bytes.len() < end {
            let (received, length) = (self.bytes.len(), self.length);
            if received - self.progress.0 >= PROGRESS_BYTES {
                self.progress = (received, self.waited);
            }
            let mut rest = (&mut *read).take((end - received) as u64);
            let mut reading = pin!(rest.read_buf(&mut self.bytes));
            // The clock is not read as long as bytes are available.
            let at_once = poll_fn(|context| Poll::Ready(reading.as_mut().poll(context))).await;
            let count = match at_once {
                Poll::Ready(count) => count,
                Poll::Pending => {
                    let allowed = RECEIVE_MAX.min(self.progress.1 + STALL_MAX);
                    let stalled = || FrameError::Stalled { received, length };
                    let left = allowed.checked_sub(self.waited).ok_or_else(stalled)?;
                    let began = Instant::now();
                    let count = timeout(left, reading).await;
                    self.waited += began.elapsed();
                    count.map_err(|_| stalled())?
                }
            };
            if !matches!(count, Ok(1..)) {
                return Err(FrameError::Disconnected);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use tokio::io::{AsyncWriteExt, duplex};
    use tokio::time::sleep;

    const MIB: usize = 1 << 20;

    /// Receives an endless message in chunks, as if the broker had already `waited` for it.
    async fn receive(chunk_bytes: usize, waited: Duration, last_progress: Duration) -> FrameError {
        let (mut client, mut broker) = duplex(MIB);
        let sender = tokio::spawn(async move {
            while client.write_all(&vec![7; chunk_bytes]).await.is_ok() {
                sleep(Duration::from_millis(5)).await;
            }
        });
        let mut body = Body {
            bytes: Vec::new(),
            length: 100 * MIB,
            waited,
            progress: (0, last_progress),
        };
        let filled = body.fill(&mut broker, body.length).await;
        sender.abort();
        filled.expect_err("the client is too slow")
    }

    #[tokio::test]
    async fn a_trickle_of_bytes_times_out() {
        let waited = STALL_MAX - Duration::from_millis(50);
        let error = receive(1, waited, Duration::ZERO).await;
        let is_soon = matches!(error, FrameError::Stalled { received, .. } if received < 20);
        assert!(is_soon, "{error}");
    }

    #[tokio::test]
    async fn steady_progress_does_not_extend_the_limit_for_a_whole_request() {
        let waited = RECEIVE_MAX - Duration::from_millis(50);
        let error = receive(PROGRESS_BYTES, waited, waited).await;
        let is_soon = matches!(error, FrameError::Stalled { received, .. } if received < MIB);
        assert!(is_soon, "{error}");
    }

    #[tokio::test]
    async fn announced_bytes_are_not_charged() {
        let (pool, reserve) = (Pool::new(128 * MIB), Reserve::default());
        let (mut client, mut broker) = duplex(MIB);
        client.write_all(&[0; 8 << 10]).await.expect("buffer space");
        let account = Account::default();
        let mut stalled = pin!(read_body(
            &mut broker,
            70 * MIB,
            (&pool, &reserve),
            &account
        ));
        assert!(stalled.as_mut().now_or_never().is_none());
        assert!(pool.try_take(63 * MIB).is_some());
    }
}
