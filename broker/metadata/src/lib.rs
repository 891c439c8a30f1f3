//! The plain data on which all parts of a broker agree: its settings, the ACLs and the cluster's
//! metadata. Nothing here opens a connection.
//!
//! | Modules | Purpose |
//! |---|---|
//! | [`config`] | the settings of brokers, topics and groups, and the files that hold them |
//! | [`acl`] | ACLs, and the index that finds those of a resource |
//! | [`metadata`] | the image of the cluster, and the state machine that applies commands to it |
//! | [`settings`], [`own_topics`] | the effective settings, and the defaults that the topics of the broker ignore |
//! | [`api_error`], [`topic_name`] | the errors of Kafka's APIs, and the rules for names of topics |
//! | [`log_levels`] | the levels of the process's log |
//! | [`sorted`], [`re2`] | small sorted collections, and the regular expressions of subscriptions |
//! | [`blocking`], [`background`] | work that must not occupy an asynchronous worker |
//! | [`platform`] | what the broker asks the operating system about the machine |
//!
//! This is the lowest crate of the broker. It may use `proto`, `storage`, `replication` and the
//! interface crates `broker/api`, `broker/budget` and `broker/messaging`.

pub mod acl;
pub mod api_error;
pub mod background;
pub mod blocking;
pub mod config;
pub mod log_levels;
pub mod metadata;
pub mod own_topics;
pub mod platform;
pub mod re2;
pub mod settings;
pub mod sorted;
pub mod topic_name;
