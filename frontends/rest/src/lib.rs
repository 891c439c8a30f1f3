//! Produces, consumes and pushes records over HTTP, on a broker's HTTP port.
//!
//! | Module | Job |
//! |---|---|
//! | `server` | authenticates requests and routes them |
//! | `v2`, `v3` | Confluent's REST API |
//! | `events` | server-sent events |
//! | `event_grid` | Azure Event Grid's publish call |
//! | `webhooks` | manages webhooks, and makes their deliveries |
//! | `cloud_event` | converts between records, CloudEvents and Event Grid's schema |
//! | `clients` | each user's Kafka clients, through which all requests for records pass |
//!
//! Like every front end, this crate may depend on `proto`, `client`, `broker/api` and
//! `broker/messaging`, but never on the broker.

mod clients;
mod cloud_event;
mod context;
mod encoding;
mod error;
mod event_grid;
mod events;
mod expiring;
mod http;
mod json;
mod json_strings;
mod peers;
mod pool;
#[cfg(test)]
#[path = "../../../tests/fuzz/checks/rest_streams.rs"]
mod rest_streams;
mod server;
mod shedding;
mod v2;
mod v3;
mod webhooks;

pub use server::Server;
pub use shedding::reject_while_shedding;

#[cfg(test)]
use {events::positions, v3::objects};
