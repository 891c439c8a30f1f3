//! Decides whether a consumer may take messages now. While it may not, the leaders get no credit.
//!
//! A leader sends a message of any size for any credit, so memory cannot be reserved in advance.
//! Messages that do not fit go back to the queue, and the consumer waits until there is room for
//! them.

use crate::Core;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, pending};
use std::time::Duration;
use tidelog_budget::{Account, Charge};
use tidelog_messaging::Client;
use tokio::time::sleep;

/// How long memory stays reserved for returned messages. Another consumer may have taken those
/// messages meanwhile.
const RESERVATION_LIFETIME: Duration = Duration::from_secs(1);

enum Event {
    Admitted(Option<Charge>),
    ReservationExpired,
}

#[derive(Default)]
pub struct Intake {
    next_event: Option<BoxFuture<'static, Event>>,
    is_waiting: bool,
    reserved: Option<Charge>,
    /// The size of a push that was refused because the user's clients have too much to read.
    refused_bytes: Option<usize>,
}

impl Intake {
    pub fn is_waiting(&self) -> bool {
        self.is_waiting
    }

    /// Returns whether the consumer must take only a few messages at a time. Those fit as long as its
    /// own client reads, whatever the user's other clients do.
    pub fn is_rationed(&mut self, account: &Account) -> bool {
        self.refused_bytes
            .take_if(|bytes| account.may_read_ahead(*bytes));
        self.refused_bytes.is_some()
    }

    /// Starts a wait if the user's deliveries are throttled.
    pub fn check_quota(&mut self, core: &Core, client: &Client) {
        if !self.is_waiting && !core.delivery_delay(client).is_zero() {
            let (core, client) = (core.clone(), client.clone());
            self.wait(async move {
                core.admit_delivery(&client).await;
                None
            });
        }
    }

    /// Charges messages that have arrived. If the result is `None`, the caller must return them to
    /// the queue.
    pub fn take(&mut self, account: &Account, bytes: usize) -> Option<Charge> {
        let mut charge = self.reserved.take().unwrap_or_else(|| account.read_ahead());
        if charge.resize_if_free(bytes) {
            return Some(charge);
        }
        if self.refused_bytes.is_none() && !account.may_read_ahead(bytes) {
            self.refused_bytes = Some(bytes);
        } else if !self.is_waiting {
            // Reservations that wait to grow could block each other.
            charge.set(0);
            self.wait(async move {
                match charge.resize(bytes).await {
                    Ok(()) => Some(charge),
                    // The account is closed, so the connection is about to end.
                    Err(_) => pending().await,
                }
            });
        }
        None
    }

    fn wait(&mut self, admitted: impl Future<Output = Option<Charge>> + Send + 'static) {
        (self.is_waiting, self.reserved) = (true, None);
        self.next_event = Some(admitted.map(Event::Admitted).boxed());
    }

    /// Resolves when the wait or the reservation has ended. The future is cancel-safe.
    pub async fn changed(&mut self) {
        let event = match &mut self.next_event {
            Some(event) => event.await,
            None => pending().await,
        };
        (self.next_event, self.is_waiting, self.reserved) = (None, false, None);
        if let Event::Admitted(Some(charge)) = event {
            self.reserved = Some(charge);
            let expiry = sleep(RESERVATION_LIFETIME).map(|()| Event::ReservationExpired);
            self.next_event = Some(expiry.boxed());
        }
    }
}
