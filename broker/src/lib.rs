//! The broker as a whole: [`start`] builds it from its parts, and stops it again.
//!
//! Each part is a crate in this folder, and may use only the parts above it in this table:
//!
//! | Crate | Purpose |
//! |---|---|
//! | `metadata` | settings, ACLs, and the image of the cluster with its state machine |
//! | `cluster` | this broker's replicas, its calls to other brokers, security and connections |
//! | `coordinator` | consumer groups, transactions and the state of MQTT sessions |
//! | `queues` | declared queues, at the leaders of their partitions |
//! | `services` | produce, share groups, retention, tiering, recovery and metrics |
//! | `kafka`, `messaging-core` | the Kafka protocol, and the core that serves the adapters |
//!
//! This crate has what needs all of them. [`rpc_handlers`] serves the other brokers, [`http`] the
//! HTTP port, and [`exposition`] the metrics. [`frontend`] and [`adapters`] host the front ends,
//! which the binary passes in: no crate of the broker may depend on a front end or on the client.
//! The modules that the binary needs from the parts are exported again here.

pub mod adapters;
pub mod exposition;
pub mod frontend;
pub mod http;
pub mod rpc_handlers;
pub mod start;

pub use start::RunningBroker;
pub use tidelog_broker_cluster::formation;
pub use tidelog_broker_cluster::start_error::StartError;
pub use tidelog_broker_cluster::{connections, data_dir, remote};
pub use tidelog_broker_kafka as kafka;
pub use tidelog_broker_metadata::{config, log_levels, metadata};
pub use tidelog_broker_services::inspection::recent_log;
pub use tidelog_broker_services::{Broker, recovery};

#[cfg(test)]
#[path = "../../tests/released/replay/snapshots.rs"]
mod replay;
