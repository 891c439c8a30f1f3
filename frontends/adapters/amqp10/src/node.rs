//! What a link can be attached to. The connection knows only these traits.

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

// The fields of a source or a target.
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
    /// Unique in the connection.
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
    /// The client id of JMS.
    pub container: Arc<str>,
}

/// Resolves when a message is committed: with true, or with false if it has no route.
pub type Commit = BoxFuture<'static, Result<bool>>;

/// The copies of a message in a transaction, and the caller that commits them.
pub type Enlisted<'a> = (&'a Caller, Vec<TransactionalMessage>);

/// A node that clients send to.
pub trait Target: Send + Sync {
    /// Calls that are awaited one after the other keep their order. Several messages are a batch.
    fn publish(&self, messages: Vec<Sections>) -> BoxFuture<'_, Result<Commit>>;

    /// The message's copies as a part of an atomic transaction, with the caller that commits it. `None`
    /// if the node takes it only through [`Target::publish`].
    fn enlist(&self, _: Sections) -> BoxFuture<'_, Result<Option<Enlisted<'_>>>> {
        Box::pin(ready(Ok(None)))
    }

    fn close(&self) -> BoxFuture<'_, Result> {
        Box::pin(ready(Ok(())))
    }
}

/// Identifies a delivery to its source.
#[derive(Debug, Clone, Copy)]
pub struct Receipt {
    pub id: DeliveryId,
    pub generation: u64,
}

pub struct Outgoing {
    /// `None` for a message that needs no settlement.
    pub receipt: Option<Receipt>,
    /// By default, the tag is the delivery's number.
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

/// How a receiver ends a delivery. The tables are properties to add to the message.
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
    /// The default outcome.
    pub const FAIL: Settlement = Settlement::Modify {
        has_failed: true,
        is_undeliverable: false,
        annotations: Table::new(),
    };

    /// `None` if the delivery state is no outcome.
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

/// Resolves after the commit, with the settlements that were refused, by their index. An error means
/// that the outcome of all is unknown.
pub type Settled = BoxFuture<'static, Result<Vec<(usize, Fault)>>>;

/// A node that clients receive from.
pub trait Source: Send + Sync {
    /// About `messages` messages. Without `waits`, an empty result means that none is ready. Only a
    /// call that waits is cancelled.
    fn fetch(&self, messages: u32, waits: bool) -> BoxFuture<'_, Result<Vec<Outgoing>>>;

    /// Withdraws what cancelled fetches have asked for, and returns the messages that have arrived.
    fn revoke(&self) -> BoxFuture<'_, Result<Vec<Outgoing>>> {
        Box::pin(ready(Ok(Vec::new())))
    }

    /// Whether a message that is settled as unsent is fetched again.
    fn takes_back(&self) -> bool {
        true
    }

    fn settle(&self, _receipts: Vec<Receipt>, _how: &Settlement) -> Settled {
        Box::pin(ready(Ok(Vec::new())))
    }

    /// Checks that a transaction can settle the deliveries, before it publishes its messages.
    fn prepare<'a>(
        &'a self,
        _receipts: &'a [Receipt],
        _how: &'a Settlement,
    ) -> BoxFuture<'a, Result> {
        Box::pin(ready(Ok(())))
    }

    /// Whether the messages that a transaction would have settled stay locked after its rollback.
    /// Otherwise their deliveries fail.
    fn keeps_locks_after_rollback(&self) -> bool {
        false
    }

    /// Ends the link after its settlements. With `is_final`, the client has closed it for good. `sent`
    /// has the unsettled deliveries that have reached the client.
    fn close(&self, _sent: Vec<Receipt>, _is_final: bool) -> BoxFuture<'_, Result> {
        Box::pin(ready(Ok(())))
    }
}

/// Waits for as long as a quota asks.
pub async fn throttle(time: Duration) {
    if !time.is_zero() {
        tokio::time::sleep(time).await;
    }
}
