//! The Pub/Sub adapter, which lets the client libraries of Google Cloud Pub/Sub use Tidelog over
//! gRPC and REST.
//!
//! # Specification
//!
//! This crate implements version 1 of the Pub/Sub API: the services `Publisher`, `Subscriber` and
//! `SchemaService` of `google.pubsub.v1`, and `IAMPolicy` of `google.iam.v1`. Google's API
//! reference is the specification, and `wire/pubsub.proto` declares the messages that the adapter
//! uses. `docs/reference/pubsub.md` describes the behaviour.
//!
//! # Concepts
//!
//! | Pub/Sub | The messaging core |
//! |---|---|
//! | project | a namespace of the catalog |
//! | topic | a stream, which is a topic with an entry in the catalog |
//! | message | a message, whose key is the ordering key and whose properties are the attributes |
//! | subscription | a subscription, which is a queue that reads the topic |
//! | filter | the subscription's SQL filter |
//! | ack id, and its deadline | the token of a timed lease, and the end of that lease |
//! | `StreamingPull` | a series of receives that share a window |
//! | push subscription | a subscription with a forwarder |
//! | snapshot | a subscription whose state was copied from another, and that no client consumes |
//! | schema | a stream without messages, whose entry has the revisions |
//!
//! # Modules
//!
//! | Module | Job |
//! |---|---|
//! | [`wire`] | Defines the API's messages, their gRPC framing and their JSON mapping. |
//! | [`status`] | Defines the errors. |
//! | [`name`], [`filter`], `message`, `settings` | Validate input, and translate it for the core. |
//! | `entries` | Stores resources in the catalog. |
//! | `schema`, `validation` | Keep the revisions of schemas, and check messages against them. |
//! | `login`, `body`, `call` | Authenticate a call, read its body, and hold its context. |
//! | `methods` | Implements the methods of the services. |
//! | `push`, `oidc` | Post the messages of push subscriptions, and sign their tokens. |
//! | `server`, `http2`, `grpc`, `rest` | Serve connections, and pass each request to its method. |
//!
//! # Dependencies
//!
//! This crate reaches the broker only through the traits of [`tidelog_messaging`]. It may also use
//! `tidelog-push` and the crates in `proto/`, but not the broker's implementation or another
//! adapter.

mod body;
mod call;
mod entries;
pub mod filter;
#[cfg(test)]
mod fuzz_tests;
mod grpc;
mod http2;
mod login;
mod message;
mod methods;
pub mod name;
mod oidc;
mod push;
mod rest;
mod schema;
mod server;
mod settings;
pub mod status;
mod validation;
pub mod wire;

pub use call::Config;
pub use server::Server;
