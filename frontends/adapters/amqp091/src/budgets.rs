//! The limits that all channels of a connection share.

use crate::error::{Code, Exception, precondition};
use std::sync::Arc;
use tidelog_messaging::MESSAGE_BYTES_MAX;
use tidelog_messaging::budget::Charge;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const TRANSACTION_BYTES_MAX: usize = 4 * MESSAGE_BYTES_MAX;
const CONSUMERS_MAX: usize = 10_000;
/// The number of a connection's consumers that get a large window. The others get a small one,
/// which bounds the deliveries that wait for a slow socket.
const LARGE_WINDOWS_MAX: usize = 64;
const LARGE_WINDOW_BYTES: u64 = 1 << 20;
const SMALL_WINDOW_BYTES: u64 = 32 << 10;

pub struct Budgets {
    transaction_bytes: Arc<Semaphore>,
    consumers: Arc<Semaphore>,
}

/// A consumer's slot in its connection's limit on consumers, with the size of its delivery window.
pub struct Window {
    /// The number of bytes that may be in flight from the queue to the socket.
    pub bytes: u64,
    _place: OwnedSemaphorePermit,
}

/// A reservation for data that waits for a channel. It counts towards a limit of the connection,
/// and towards the user's share of memory.
pub struct Room {
    pub _permit: OwnedSemaphorePermit,
    pub _charge: Arc<Charge>,
}

impl Default for Budgets {
    fn default() -> Budgets {
        Budgets {
            transaction_bytes: Arc::new(Semaphore::new(TRANSACTION_BYTES_MAX)),
            consumers: Arc::new(Semaphore::new(CONSUMERS_MAX)),
        }
    }
}

impl Budgets {
    /// Reserves capacity for a publish that a transaction buffers.
    pub fn buffer(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Exception> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let reserved = self.transaction_bytes.clone().try_acquire_many_owned(bytes);
        reserved.map_err(|_| {
            precondition(format!(
                "the connection's transactions exceed {TRANSACTION_BYTES_MAX} bytes: commit more \
                 often"
            ))
        })
    }

    pub fn window(&self) -> Result<Window, Exception> {
        let place = self.consumers.clone().try_acquire_owned().map_err(|_| {
            let reason = format!("a connection may have at most {CONSUMERS_MAX} consumers");
            Code::NotAllowed.because(reason)
        })?;
        let bytes = match CONSUMERS_MAX - self.consumers.available_permits() {
            ..=LARGE_WINDOWS_MAX => LARGE_WINDOW_BYTES,
            _ => SMALL_WINDOW_BYTES,
        };
        Ok(Window {
            bytes,
            _place: place,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_windows_and_transactions_of_a_connection_are_bounded() {
        let budgets = Budgets::default();
        let mut windows: Vec<Window> = std::iter::from_fn(|| budgets.window().ok()).collect();
        let large = windows.iter().filter(|w| w.bytes == LARGE_WINDOW_BYTES);
        assert_eq!(
            (windows.len(), large.count()),
            (CONSUMERS_MAX, LARGE_WINDOWS_MAX)
        );
        windows.clear();
        assert_eq!(budgets.window().map(|w| w.bytes), Ok(LARGE_WINDOW_BYTES));

        let first = budgets.buffer(TRANSACTION_BYTES_MAX - 1).expect("room");
        assert_eq!(
            budgets.buffer(2).expect_err("no room").code,
            Code::PreconditionFailed
        );
        drop(first);
        assert_eq!(budgets.buffer(2).expect("room").num_permits(), 2);
    }
}
