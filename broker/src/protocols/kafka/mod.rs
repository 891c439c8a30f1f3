//! Kafka's protocol.
//!
//! [`connection`] reads requests in order and writes answers in the same order, [`dispatch`] finds
//! who handles each. Where clients log in, `login` comes first. [`api`] has one file an API, and
//! says how to add one; [`wire`] what the bytes of requests and answers look like.
//!
//! [`limits`] bounds one request and its response, and [`memory`] all of them together.
//! [`open_connections`] closes connections whose credentials are revoked.

pub mod api;
mod changes;
pub mod connection;
pub mod dispatch;
mod frame;
pub mod in_name;
mod login;
mod throttling;
pub mod wire;
