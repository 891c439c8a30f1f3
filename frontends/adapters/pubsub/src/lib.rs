//! Google Pub/Sub over gRPC and REST, on top of [`tidelog_messaging`].
//!
//! | Module | Job |
//! |---|---|
//! | [`status`], [`wire`] | errors; the messages, their gRPC framing and their JSON mapping |
//! | [`name`], [`filter`], `message`, `settings` | validate, and translate to the core's model |
//! | `schema`, `oidc` | the revisions of schemas; the tokens for push, and their keys |
//! | `login`, `body`, `call`, `entries`, `validation` | what the methods share |
//! | `methods`, `push` | the methods, and the forwarder of push subscriptions |
//! | `grpc`, `rest`, `server` | read and answer requests |

mod body;
mod call;
mod entries;
pub mod filter;
#[cfg(test)]
mod fuzz_tests;
mod grpc;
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
