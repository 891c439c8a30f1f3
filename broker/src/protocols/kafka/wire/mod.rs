//! The wire encoding of requests and responses.

mod error;
pub mod layout;
pub mod reply;
pub mod shape;
pub mod text;
pub mod throttle;
