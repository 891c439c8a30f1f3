//! Client quotas: limits on the use of a broker, enforced by throttling.
//!
//! Each broker has one [`QuotaTracker`]. It follows the metadata, where operators set [`Limits`],
//! and has one [`QuotaEntity`] for all connections that share a limit. Each request of a client
//! that may have a quota gets a [`RequestUsage`], which the handler charges. Its longest throttle
//! time is reported to the client, and the connection is not read for that long.
//!
//! Measurement follows Kafka: bytes, time and connections use a sampled [`Rate`], and partition
//! mutations use a token [`Bucket`].

mod account;
mod bill;
mod bucket;
mod ledger;
mod limits;
mod past;
mod quota;
mod rate;

pub use account::Account;
pub use bill::Bill;
pub use bucket::Bucket;
pub use ledger::{Arrival, Ledger};
pub use limits::Limits;
pub use past::{Past, Pauses};
pub use quota::Quota;
pub use rate::{Rate, Window};
