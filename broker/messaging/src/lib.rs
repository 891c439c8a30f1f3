//! What the messaging protocols share: messages, the catalog of queues and exchanges, routing, and
//! the interface through which an adapter reaches the broker.
//!
//! The broker implements [`Messaging`]. An adapter owns framing, names, error texts, prefetch and
//! transaction buffers. Every operation takes the user, and the broker authorizes it.
//!
//! This crate opens no socket or file. It may depend on `proto`, `broker/api` and the [`budget`], so
//! that adapters build in parallel with the broker.

mod administration;
pub mod catalog;
mod connections;
mod definitions;
mod discards;
mod documents;
mod error;
pub mod extension;
pub mod filter;
mod forwarders;
mod http_connection;
pub mod json;
mod keyed;
mod leases;
mod message;
mod mqtt_losses;
mod named;
pub mod persistent;
mod queues;
pub mod record;
pub mod routing;
mod sessions;
pub mod socket;
pub mod status;
mod stream_filter;
mod streams;
mod throttle;
mod topics;
mod transactions;
mod users;
mod value;
mod vault;

pub use administration::*;
pub use connections::*;
pub use definitions::*;
pub use discards::{DiscardReason, Discards};
pub use documents::*;
pub use error::{Error, Result};
pub use filter::Filter;
pub use forwarders::*;
pub use http_connection::HttpConnection;
pub use keyed::*;
pub use leases::*;
pub use message::{Death, DeathReason, MESSAGE_BYTES_MAX, Message};
pub use mqtt_losses::*;
pub use named::*;
pub use queues::*;
pub use sessions::*;
pub use stream_filter::StreamFilter;
pub use streams::*;
pub use throttle::*;
pub use tidelog_broker_api::User;
pub use tidelog_budget as budget;
pub use topics::*;
pub use transactions::*;
pub use users::*;
pub use value::{Table, Value, abridged, table_bytes};
pub use vault::*;

/// A broker, as an adapter sees it.
pub trait Messaging:
    Definitions
    + Topics
    + Streams
    + Queues
    + Transactions
    + Leases
    + Sessions
    + Forwarders
    + Connections
    + Administration
    + Users
{
}

impl<
    T: Definitions
        + Topics
        + Streams
        + Queues
        + Transactions
        + Leases
        + Sessions
        + Forwarders
        + Connections
        + Administration
        + Users,
> Messaging for T
{
}
