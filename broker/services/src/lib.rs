//! The services that all client protocols share, and [`Broker`], which bundles them with the crates
//! below.
//!
//! | Modules | Purpose |
//! |---|---|
//! | [`produce`] | validates batches and proposes them to their partitions |
//! | [`producer_states`] | bounds the states of idempotent producers |
//! | [`shares`], [`dead_letters`] | serve Kafka's share groups, and write their dead letters |
//! | [`state_topic`] | keeps the state of front ends in internal topics |
//! | [`audit_topic`] | writes the audit events to their topic |
//! | [`housekeeping`] | runs retention, compaction and balancing |
//! | [`scrub`] | verifies the stored records in the background |
//! | [`tiering`] | moves old records to remote storage |
//! | [`recovery`] | lets a cluster continue after it has lost a majority |
//! | [`metrics`], [`stats`] | count what the broker does, and keep the statistics of the last hour |
//! | [`erasure`] | removes records from all copies |
//! | [`usage`] | stores the traffic of topics and users, and reports it |
//! | [`inspection`] | lists the clients, and writes the parts of a debug bundle |
//! | [`telemetry`], [`traces`] | collect the metrics of clients, and export spans |
//!
//! Of the broker's parts, this crate may use `broker/metadata`, `broker/cluster`,
//! `broker/coordinator` and `broker/queues`.

pub mod audit_topic;
pub mod broker;
pub mod dead_letters;
pub mod erasure;
pub mod housekeeping;
pub mod inspection;
pub mod metrics;
pub mod produce;
pub mod producer_states;
pub mod recovery;
pub mod scrub;
pub mod shares;
pub mod state_topic;
pub mod stats;
pub mod telemetry;
pub mod tiering;
pub mod traces;
pub mod usage;

pub use broker::Broker;
