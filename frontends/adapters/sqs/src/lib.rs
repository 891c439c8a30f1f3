//! Amazon SQS and SNS over HTTP, on top of [`tidelog_messaging`].
//!
//! | Module | Job |
//! |---|---|
//! | [`error`], [`wire`], [`signature`] | error codes, the JSON and Query formats, Signature Version 4 |
//! | [`message`], `stored`, `policy` | translate messages and attributes to the core's model and back |
//! | [`filter`] | the filter policies of SNS |
//! | `context`, `batch`, `append`, `tls_policy` | what the operations share |
//! | `sqs`, `sns` | the operations, and the forwarders for move tasks and subscriptions |
//! | `request`, `connection`, `server` | read, authenticate and answer requests |

mod append;
mod batch;
mod connection;
mod context;
pub mod error;
pub mod filter;
#[cfg(test)]
mod fuzz_tests;
pub mod message;
mod policy;
mod request;
mod server;
pub mod signature;
mod sns;
mod sqs;
mod stored;
mod tls_policy;
pub mod wire;

pub use connection::attach;
pub use context::Config;
pub use server::start;
pub use sns::Signer;
