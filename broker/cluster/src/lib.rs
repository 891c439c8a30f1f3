//! One broker as a member of its cluster: its identity and replicas, its calls to other brokers, and
//! the connections of its clients, whatever their protocol.
//!
//! | Modules | Purpose |
//! |---|---|
//! | [`cluster`] | this broker's id, settings, replicas and current metadata |
//! | [`data_dir`], [`start_error`] | the data directory, and the reasons why a broker cannot start |
//! | [`rpc`] | the requests that brokers send to each other |
//! | [`controller`] | proposes changes of the metadata, and acts on them |
//! | [`partitions`], [`remote`] | find the replica of a partition, and read its local and remote records |
//! | [`security`], [`audit`] | authenticate and authorize clients, and record what they do |
//! | [`listeners`], [`connections`] | accept clients, and track their connections |
//! | [`quotas`], [`budget`] | limit the traffic and the memory of clients |
//! | [`memory`] | derives the sizes of buffers from the machine's memory |
//! | [`formation`] | decides when empty seed brokers form a cluster |
//! | [`health`] | reports whether the broker is live and ready |
//!
//! Of the broker's parts, this crate may use only `broker/metadata`.

pub mod audit;
pub mod budget;
pub mod cluster;
pub mod connections;
pub mod controller;
pub mod data_dir;
pub mod formation;
pub mod health;
pub mod listeners;
pub mod memory;
pub mod partitions;
pub mod quotas;
pub mod remote;
pub mod rpc;
pub mod security;
pub mod start_error;
