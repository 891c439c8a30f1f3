//! The broker: client protocols, metadata and coordination on top of `tidelog-replication`.
//!
//! A request arrives through [`listeners`], is decoded by one of the [`protocols`], and is served
//! by [`partitions`], a [`coordinator`] or [`metadata`]. The modules:
//!
//! - [`start`] starts and stops the broker. [`cluster`] holds what most modules need: id, settings,
//!   replicas and metadata. [`broker`] adds the services that request handlers use.
//! - [`listeners`] accept connections and track the principal of each; [`security`] authenticates
//!   and authorizes them.
//! - [`protocols`] decode requests and encode responses; [`protocols::kafka`] has one file per API.
//! - [`quotas`] limit how much of a broker each client may use.
//! - [`partitions`] append and read records.
//! - [`metadata`] is the replicated cluster state (brokers, topics, settings), and reconciles this
//!   broker's replicas with it.
//! - [`coordinator`] runs state machines on internal topics: groups and transactions.
//! - [`shares`] implements queues, which deliver records to the members of share groups.
//! - [`housekeeping`] runs the periodic tasks: retention, compaction and balancing.
//! - [`config`] holds the settings and their sources; [`data_dir`] manages the data directory and
//!   its identity.
//! - `background` runs low-priority work that must yield to requests.
//! - [`sorted`] has the collections for data that is copied on every metadata change.
//! - [`rpc`] are the inter-broker requests other than replication.
//! - [`frontend`] supports the web console: it authenticates users and gives each an authorized
//!   view of the cluster.
//! - [`stats`] keeps the last hour of statistics for the console.
//! - Observability: [`http`] serves [`health`] and [`metrics`], [`telemetry`] receives client
//!   metrics, [`traces`] exports record traces to a collector, and [`log_levels`] controls logging.

pub mod acl;
pub mod api_error;
mod audit;
mod background;
mod blocking;
pub mod broker;
pub mod cluster;
pub mod config;
pub mod connections;
pub mod controller;
pub mod coordinator;
pub mod data_dir;
pub mod dead_letters;
pub mod escape;
pub mod exposition;
pub mod frontend;
pub mod health;
pub mod housekeeping;
pub mod http;
pub mod listeners;
pub mod log_levels;
pub mod metadata;
pub mod metrics;
pub mod partitions;
pub mod produce;
pub mod protocols;
pub mod quotas;
mod re2;
pub mod rpc;
pub mod rpc_handlers;
pub mod security;
pub mod shares;
pub mod sorted;
pub mod start;
mod start_error;
pub mod stats;
pub mod telemetry;
pub mod topic_name;
pub mod traces;

/// Attribute that makes an async function return a boxed future. The function is then compiled once
/// in this crate, instead of again in each crate that awaits it.
pub(crate) use async_recursion::async_recursion as boxed;

pub use broker::Broker;
pub use start::RunningBroker;
pub use start_error::StartError;
