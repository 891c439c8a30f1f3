//! The wire encoding of requests and responses.

pub mod bounds_check;
pub mod layout;
pub mod response;
pub mod text;
pub mod throttle;
