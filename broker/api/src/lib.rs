//! The interface between a broker and its front ends, such as the console.
//!
//! The broker implements [`BrokerHandle`], and `cli` passes it to each front end. A front end uses it to
//! authenticate its users, and reaches the cluster on their behalf with `tidelog-client`, so ACLs,
//! quotas and the audit log apply as they do to any Kafka client.
//!
//! This crate has only traits and plain data. It may depend on `proto`, but on neither the broker
//! nor the client, so that front ends build in parallel with the broker.

mod handle;
pub mod stats;

pub use handle::{BrokerHandle, Caller, TopicListing, User};

/// The client id of the console. Its reads from remote storage do not evict those of consumers.
pub const CONSOLE_CLIENT_ID: &str = "tidelog-console";
