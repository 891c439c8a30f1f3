//! Waits for the user's share of memory, in a connection that is driven by polling.

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, pending};
use std::task::{Context, Poll, ready};
use tidelog_messaging::budget::Charge;

/// A wait for memory. If the budget closes the account, the wait never ends, because the connection
/// ends instead.
#[derive(Default)]
pub struct RoomWait(Option<BoxFuture<'static, Charge>>);

impl RoomWait {
    pub fn is_waiting(&self) -> bool {
        self.0.is_some()
    }

    /// Starts to wait until the user's requests are admitted and `charge` has grown to `bytes`.
    pub fn start(&mut self, mut charge: Charge, bytes: usize) {
        self.0 = Some(Box::pin(async move {
            let is_open = charge.account().admit().await.is_ok();
            match is_open && charge.resize(bytes).await.is_ok() {
                true => charge,
                false => pending().await,
            }
        }));
    }

    /// Polls the wait, and yields the grown charge. Yields `None` if no wait has been started.
    pub fn poll(&mut self, context: &mut Context) -> Poll<Option<Charge>> {
        let Some(wait) = &mut self.0 else {
            return Poll::Ready(None);
        };
        let charge = ready!(wait.poll_unpin(context));
        self.0 = None;
        Poll::Ready(Some(charge))
    }
}
