//! The traits of the nodes that a link can be attached to. The connection knows its nodes only
//! through these traits.

use crate::codec::Item;
use crate::codec::descriptor::{ACCEPTED, MODIFIED, REJECTED, RELEASED};
use crate::error::{Fault, Result};
use crate::message::{Sections, to_table};
use bytes::Bytes;
use futures_util::future::{BoxFuture, ready};
use std::sync::Arc;
use std::time::Duration;
use tidelog_amqp_base::destination::Caller;
use tidelog_messaging::status::Status;
use tidelog_messaging::{DeliveryId, Table, TransactionalMessage};

// These constants are the positions of the fields of a source or a target.
pub const ADDRESS: usize = 0;
pub const DURABLE: usize = 1;
pub const DYNAMIC: usize = 4;
pub const DISTRIBUTION_MODE: usize = 6;
pub const TARGET_CAPABILITIES: usize = 6;
pub const FILTER: usize = 7;
pub const SOURCE_CAPABILITIES: usize = 10;

/// A client's request for a link. The node changes it into the response.
#[derive(Debug, Default)]
pub struct Attach {
    /// The link's serial number, which is unique in the connection.
    pub serial: u64,
    pub name: String,
    pub is_presettled: bool,
    /// The broker's end of the link.
    pub terminus: Item,
    pub desired_capabilities: Item,
    pub properties: Item,
    pub response_properties: Item,
}

impl Attach {
    pub fn address(&self) -> Option<&str> {
        self.terminus
            .at(ADDRESS)
            .text()
            .filter(|address| !address.is_empty())
    }
}

/// An authenticated connection, as its nodes see it.
#[derive(Clone)]
pub struct Peer {
    pub caller: Caller,
    pub status: Arc<Status>,
    /// The client's container id, which JMS uses as its client id.
    pub container: Arc<str>,
}

/// A future that resolves to `true` when a message is committed, or to `false` if the message has
/// no route.
pub type Commit = BoxFuture<'static, Result<bool>>;

/// The copies of a message in a transaction, and the caller that commits them.
pub type Enlisted<'a> = (&'a Caller, Vec<TransactionalMessage>);

/// A node that clients send to.
pub trait Target: Send + Sync {
    /// Publishes one message, or several as a batch. Calls that are awaited one after the other
    /// keep their order.
    fn publish(&self, messages: Vec<Sections>) -> BoxFuture<'_, Result<Commit>>;

    /// Returns the copies of a message for an atomic transaction, with the caller that commits
    /// them. Returns `None` if the node takes messages only through [`Target::publish`].
    fn enlist(&self, _: Sections) -> BoxFuture<'_, Result<Option<Enlisted<'_>>>> {
        Box::pin(ready(Ok(None)))
    }

    fn close(&self) -> BoxFuture<'_, Result> {
        Box::pin(ready(Ok(())))
    }
}

/// The handle by which a source identifies one of its deliveries.
#[derive(Debug, Clone, Copy)]
pub struct Receipt {
    pub id: DeliveryId,
    pub generation: u64,
}

pub struct Outgoing {
    /// The receipt of the delivery, or `None` for a message that needs no settlement.
    pub receipt: Option<Receipt>,
    /// The delivery tag. If it is `None`, the delivery's number is used.
    pub tag: Option<Bytes>,
    pub payload: Bytes,
}

impl Outgoing {
    pub fn copy(sections: &Sections) -> Outgoing {
        Outgoing {
            receipt: None,
            tag: None,
            payload: sections.encode(),
        }
    }
}

/// The way in which a receiver ends a delivery. The tables hold properties to add to the message.
#[derive(Debug, Clone, PartialEq)]
pub enum Settlement {
    Accept,
    Reject(Table),
    Release,
    Modify {
        has_failed: bool,
        is_undeliverable: bool,
        annotations: Table,
    },
    /// The message never left the broker.
    Unsent,
}

impl Settlement {
    /// The default outcome, which counts the delivery as failed.
    pub const FAIL: Settlement = Settlement::Modify {
        has_failed: true,
        is_undeliverable: false,
        annotations: Table::new(),
    };

    /// Converts a delivery state to a settlement, or returns `None` if the state is not an outcome.
    pub fn of(state: &Item) -> Option<Settlement> {
        Some(match state.code()? {
            ACCEPTED => Settlement::Accept,
            REJECTED => Settlement::Reject(to_table(state.at(0).at(2))),
            RELEASED => Settlement::Release,
            MODIFIED => Settlement::Modify {
                has_failed: state.at(0).is_true(),
                is_undeliverable: state.at(1).is_true(),
                annotations: to_table(state.at(2)),
            },
            _ => return None,
        })
    }
}

/// A future that resolves after the commit of settlements, with the index and the error of each one
/// that was rejected. If the future fails, the outcome of all of them is unknown.
pub type Settled = BoxFuture<'static, Result<Vec<(usize, Fault)>>>;

/// A node that clients receive from.
pub trait Source: Send + Sync {
    /// Fetches about `messages` messages. Without `waits`, an empty result means that no message is
    /// ready. Only a call that waits is ever cancelled.
    fn fetch(&self, messages: u32, waits: bool) -> BoxFuture<'_, Result<Vec<Outgoing>>>;

    /// Withdraws the credit that cancelled fetches have asked for, and returns the messages that
    /// have already arrived.
    fn revoke(&self) -> BoxFuture<'_, Result<Vec<Outgoing>>> {
        Box::pin(ready(Ok(Vec::new())))
    }

    /// Returns whether a message that is settled as unsent is fetched again.
    fn takes_back(&self) -> bool {
        true
    }

    fn settle(&self, _receipts: Vec<Receipt>, _how: &Settlement) -> Settled {
        Box::pin(ready(Ok(Vec::new())))
    }

    /// Checks that a transaction can settle the deliveries. It is called before the transaction
    /// publishes its messages.
    fn prepare<'a>(
        &'a self,
        _receipts: &'a [Receipt],
        _how: &'a Settlement,
    ) -> BoxFuture<'a, Result> {
        Box::pin(ready(Ok(())))
    }

    /// Returns whether the messages that a transaction would have settled stay locked after its
    /// rollback. Otherwise their deliveries count as failed.
    fn keeps_locks_after_rollback(&self) -> bool {
        false
    }

    /// Ends the link after its settlements. `is_final` says that the client has closed the link
    /// permanently. `sent` has the unsettled deliveries that have reached the client.
    fn close(&self, _sent: Vec<Receipt>, _is_final: bool) -> BoxFuture<'_, Result> {
        Box::pin(ready(Ok(())))
    }
}

/// Waits for the time by which a quota throttles the client.
pub async fn throttle(time: Duration) {
    if !time.is_zero() {
        tokio::time::sleep(time).await;
    }
}
