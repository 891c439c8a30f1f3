//! The SQS adapter, which lets the AWS SDKs use Tidelog as Amazon SQS and Amazon SNS over HTTP.
//!
//! # Specification
//!
//! This crate implements the SQS API of version 2012-11-05, in AWS's JSON and Query protocols, and
//! the topics and subscriptions of the SNS API of version 2010-03-31. It also answers
//! `GetCallerIdentity` of STS. AWS's API references are the specification, and requests are signed
//! with Signature Version 4. `docs/reference/sqs.md` describes the behaviour.
//!
//! # Concepts
//!
//! | SQS and SNS | The messaging core |
//! |---|---|
//! | account | the default namespace |
//! | queue | a queue, which is an ordered one for a FIFO queue |
//! | message | a message, whose key is the group id and whose properties are the attributes |
//! | receipt handle | the token of a timed lease |
//! | visibility timeout | the duration of that lease |
//! | redrive policy | the queue's delivery limit and its target for dead letters |
//! | message move task | a forwarder on the dead-letter queue |
//! | SNS topic | the stream `sns.TOPIC` |
//! | SNS subscription | a subscription to that stream, with a forwarder |
//!
//! # Modules
//!
//! | Module | Job |
//! |---|---|
//! | [`error`], [`wire`] | Define the error codes, and the JSON and Query formats. |
//! | [`signature`] | Checks Signature Version 4. |
//! | [`message`] | Translates messages to the core's model and back. |
//! | `stored` | Keeps attributes and tags in the entries of the catalog. |
//! | `policy`, `tls_policy` | Edit access policies, and enforce the statement that demands TLS. |
//! | [`filter`] | Evaluates the filter policies of SNS. |
//! | `context`, `batch`, `append` | Provide the steps that several operations share. |
//! | `sqs`, `sns` | Implement the operations, and the forwarders of move tasks and subscriptions. |
//! | `server`, `request`, `connection` | Read, authenticate and answer requests. |
//!
//! # Dependencies
//!
//! This crate reaches the broker only through the traits of [`tidelog_messaging`]. It may also use
//! `tidelog-push` and the crates in `proto/`, but not the broker's implementation or another
//! adapter.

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
