//! The broker: what clients speak, metadata and coordination over `tidelog-replication`.
//!
//! A request comes in by [`listeners`], is understood by one of the [`protocols`], and is answered
//! by [`partitions`], a [`coordinator`] or [`metadata`]. The rooms:
//!
//! - [`start`] starts and stops all of it. [`cluster`] is what most rooms need: id, settings,
//!   replicas, metadata; [`broker`] what request handlers reach besides.
//! - [`listeners`] admit clients and know whose each connection is; [`security`] what that allows.
//! - [`protocols`] turn bytes into questions and answers; [`protocols::kafka`] has one file an API.
//! - [`quotas`] say how much of a broker each client may use.
//! - [`partitions`] write and read records.
//! - [`metadata`] is what all brokers agree on (brokers, topics, settings), and what keeps this
//!   broker's replicas as that says.
//! - [`coordinator`] runs state machines over internal topics: groups and transactions.
//! - [`shares`] are queues: they hand out records to the members of share groups.
//! - [`upkeep`] is what a broker does by itself: retention, compaction, balance.
//! - [`config`] has the settings and where each came from; [`data_dir`] the folder and whose it is.
//! - `background` is where that is done which has to give way to requests.
//! - [`sorted`] is how what is copied at each change of the metadata is kept.
//! - [`peer_calls`] are what brokers ask each other besides replication.
//! - [`front_end`] is what pages for browsers stand on: who their user is, and the cluster as that
//!   user sees it.
//! - [`figures`] are what a broker remembers of the last hour, for those pages.
//! - To look in from outside: [`http`] serves [`health`] and [`metrics`]; [`telemetry`] takes
//!   metrics of clients, [`traces`] tell a collector what became of records, [`log_levels`] says
//!   how much is logged.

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
pub mod figures;
pub mod front_end;
pub mod health;
pub mod http;
pub mod listeners;
pub mod log_levels;
pub mod metadata;
pub mod metrics;
pub mod partitions;
pub mod peer_calls;
pub mod produce;
pub mod protocols;
pub mod quotas;
mod re2;
pub mod rpc_handlers;
pub mod security;
pub mod shares;
pub mod sorted;
pub mod start;
mod start_error;
pub mod telemetry;
pub mod topic_name;
pub mod traces;
pub mod upkeep;

/// On an asynchronous function: returns its future in a box. Its code is then compiled with this
/// crate, and not again with each crate that awaits it.
pub(crate) use async_recursion::async_recursion as boxed;

pub use broker::Broker;
pub use start::RunningBroker;
pub use start_error::StartError;
