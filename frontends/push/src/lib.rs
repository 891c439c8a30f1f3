//! Sends HTTP requests to URLs that users choose, such as those of webhooks and SNS subscriptions.
//!
//! Such a URL must not make a broker reach what its user cannot. A [`Sender`] therefore calls only
//! the operator's [`Targets`]. Each attempt resolves the name, checks every address, and connects to
//! one that it has checked. It follows no redirect and uses no proxy. The caller chooses the format,
//! and schedules retries with a [`Backoff`].
//!
//! This crate may depend only on other crates in `proto`.

#![warn(missing_docs)]

mod addresses;
mod backoff;
mod error;
mod message;
mod pool;
mod sender;
mod targets;
#[cfg(test)]
mod tests;

pub use backoff::{Backoff, jitter};
pub use error::PushError;
pub use message::{Request, Response};
pub use sender::Sender;
pub use targets::Targets;
pub use tidelog_http_client::TrustRoots;
