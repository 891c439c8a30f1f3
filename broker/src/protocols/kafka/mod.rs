//! The Kafka protocol.
//!
//! [`connection`] reads requests and writes responses in the same order, and [`dispatch`] routes
//! each request to its handler. On SASL listeners, `authentication` comes first. [`api`] has one
//! file per API and explains how to add one. [`wire`] encodes and decodes requests and responses.
//!
//! [`limits`] bounds one request and its response, and [`memory`] all of them together.
//! [`open_connections`] closes connections whose credentials are revoked.

pub mod api;
mod audit;
mod authentication;
pub mod connection;
pub mod dispatch;
pub mod forwarding;
mod frame;
mod throttling;
pub mod wire;
