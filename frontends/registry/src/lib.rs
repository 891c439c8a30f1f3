//! The schema registry: Confluent's REST API on a broker's HTTP port.
//!
//! | Module | Job |
//! |---|---|
//! | `store` | the state, its records in [`TOPIC`], and the conditional writes |
//! | `rules` | decides on registrations, deletions and settings, without I/O |
//! | `api` | the endpoints, and their ACLs |
//! | `http` | authentication, media types and limits |
//! | `validation` | checks the schema ids of produced records |
//!
//! Like every front end, this crate may depend on `proto`, `client` and `broker/api`, but never on
//! the broker.

mod api;
mod error;
mod http;
mod registry;
mod rules;
mod store;
mod validation;
mod workers;

pub use http::routes;
pub use registry::Registry;

/// The topic that holds the registry's state.
pub const TOPIC: &str = "_schemas";
