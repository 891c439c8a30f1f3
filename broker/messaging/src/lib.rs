//! The model that the messaging protocols share, and the interface through which an adapter reaches
//! the broker.
//!
//! The broker implements [`Messaging`], in `broker/messaging-core`. An adapter owns framing, names,
//! error texts, prefetch and transaction buffers. Every operation takes the user, and the broker
//! authorizes it.
//!
//! # The model
//!
//! - A [`Message`] is independent of the protocol that published it, and [`record`] stores it as a
//!   Kafka record. [`extension`] names the protocols' own fields that filters read.
//! - [`catalog`] has the namespaces, queues, exchanges, bindings and policies.
//! - [`routing`] finds the queues that a message goes to, and [`filter`] evaluates SQL selectors.
//! - [`persistent`] is the sorted map in which the catalog and its routers are kept.
//!
//! # The interface
//!
//! The interface has one trait for each subject, and [`Messaging`] combines most of them. Each
//! trait has a module of its own, whose items are exported here.
//!
//! - [`Connections`] registers connections, and [`Definitions`] reads and changes the catalog.
//! - [`Queues`] publishes and consumes. [`Leases`], [`Sessions`], [`Transactions`] and
//!   [`Forwarders`] are the other ways to use a queue, and [`DeadLetters`] redrives its failures.
//! - [`Topics`] and [`Streams`] read and write topics without a queue.
//! - [`KeyedStore`] and [`Documents`] store the state of adapters, and [`Vault`] encrypts their
//!   secrets.
//! - [`Administration`] and [`Users`] serve management interfaces.
//!
//! Adapters also share [`socket`], which buffers a client's socket within its memory budget,
//! [`status`], which shows a connection to operators, and [`json`], which bounds JSON requests.
//!
//! # Dependencies
//!
//! This crate opens no socket or file. It may depend on `proto`, `broker/api` and the [`budget`],
//! so that adapters build in parallel with the broker.

mod administration;
pub mod amqp_steps;
pub mod catalog;
mod connections;
mod dead_letters;
mod definitions;
mod discards;
mod documents;
mod dry_run;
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
pub mod pcre;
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
pub use dead_letters::*;
pub use definitions::*;
pub use discards::{DiscardReason, Discards};
pub use documents::*;
pub use dry_run::*;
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
pub use tidelog_broker_api::{TokenGroups, User, access, access_state, plans};
pub use tidelog_budget as budget;
pub use topics::*;
pub use transactions::*;
pub use users::*;
pub use value::{Table, Value, abridged, table_bytes};
pub use vault::*;

/// One attempt of a background task.
pub type TaskAttempt = futures_util::future::BoxFuture<'static, ()>;

/// Supervises the background tasks that the connections of an adapter share.
pub trait Supervisor {
    /// Repeats `attempt` until it ends without a panic. Each panic is reported under `name`, and is
    /// followed by a delay.
    fn repeat(
        &self,
        name: &'static str,
        attempt: Box<dyn FnMut() -> TaskAttempt + Send>,
    ) -> TaskAttempt;
}

/// A broker, as an adapter sees it.
pub trait Messaging:
    Definitions
    + Topics
    + Streams
    + Queues
    + Transactions
    + DeadLetters
    + Leases
    + Sessions
    + Forwarders
    + Connections
    + Documents
    + KeyedStore
    + Administration
    + Users
    + Supervisor
{
}

impl<
    T: Definitions
        + Topics
        + Streams
        + Queues
        + Transactions
        + DeadLetters
        + Leases
        + Sessions
        + Forwarders
        + Connections
        + Documents
        + KeyedStore
        + Administration
        + Users
        + Supervisor,
> Messaging for T
{
}
