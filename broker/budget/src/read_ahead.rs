//! Limits the deliveries that an owner's clients have not read yet.
//!
//! A worker does not read its socket during a job. If its deliveries could fill the share, the broker
//! would have to close it for the sake of the owner's requests. Deliveries therefore stop early, and
//! first for the connections that are behind already.

use crate::account::{Account, OpenAccount, State};
use crate::error::BudgetError;
use crate::share::{SMALL_BYTES_MAX, Share, Waiter};
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::time::Duration;
use tokio::sync::MutexGuard;
use tokio::time::timeout;

/// How often a connection that is behind checks whether the other connections have made room.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

impl Share {
    /// The unread bytes up to which a connection that is behind gets more. The others get twice that.
    pub fn read_ahead_bytes_max(&self) -> usize {
        self.available_bytes() / 8
    }

    /// Whether more is unread than deliveries alone can cause. With the smallest budget, that is 3/16
    /// of it and one message of the largest size.
    pub fn has_excess_output(&self) -> bool {
        self.unread_bytes.load(SeqCst) > self.ledger.limit_bytes / 16 * 7
    }
}

impl State {
    /// Whether the client has much to read, apart from a charge of `held_bytes`.
    pub fn is_behind(&self, held_bytes: usize) -> bool {
        self.unread_bytes - held_bytes > SMALL_BYTES_MAX
    }

    /// Whether a charge for deliveries may grow from `held_bytes` to `bytes`.
    pub fn may_read_ahead(&self, held_bytes: usize, bytes: usize) -> bool {
        let is_behind = self.is_behind(held_bytes);
        if !is_behind && bytes <= SMALL_BYTES_MAX {
            return true;
        }
        let unread_bytes = self.share.unread_bytes.load(SeqCst) - held_bytes;
        let max = self.share.read_ahead_bytes_max();
        match is_behind {
            true => unread_bytes + bytes <= max,
            // A message of any size must get its turn.
            false => unread_bytes + bytes.min(max / 2) <= 2 * max,
        }
    }
}

impl OpenAccount {
    /// Waits until [`State::may_read_ahead`] holds. The connection's other deliveries wait until the
    /// result is dropped.
    pub async fn await_delivery_turn(
        &self,
        held_bytes: usize,
        bytes: usize,
    ) -> Result<MutexGuard<'_, ()>, BudgetError> {
        let fits = || self.state.lock().may_read_ahead(held_bytes, bytes);
        let is_behind = || self.state.lock().is_behind(held_bytes);
        let wait = async {
            let (turn, share) = (self.delivery_turn.lock().await, self.share());
            if is_behind() {
                share.ledger.waits.fetch_add(1, Relaxed);
            }
            while !fits() {
                if is_behind() {
                    // The connection waits for its own client, so it must not hold up the queue.
                    let _ = timeout(CHECK_INTERVAL, self.caught_up.notified()).await;
                    continue;
                }
                let _waiter = Waiter::among(&share.delivery_waiters, &share.ledger);
                let _first = share.delivery_queue.lock().await;
                loop {
                    let released = share.ledger.released.notified();
                    if fits() || is_behind() {
                        break;
                    }
                    released.await;
                }
            }
            turn
        };
        tokio::select! {
            biased;
            reason = self.closed() => Err(reason),
            turn = wait => Ok(turn),
        }
    }
}

impl Account {
    /// Whether the owner's clients have read enough for this connection to get `bytes` of deliveries.
    pub fn may_read_ahead(&self, bytes: usize) -> bool {
        self.0
            .as_ref()
            .is_none_or(|account| account.state.lock().may_read_ahead(0, bytes))
    }
}
