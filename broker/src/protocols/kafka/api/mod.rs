//! What clients can ask, one file an API.
//!
//! A new one is a file in the room where it belongs, with its request's [`Layout`] and a `handle`
//! function, and a line for it in that room's `mod.rs`: the request, the newest version served, the
//! file, and the rights it takes. Layouts and rights cannot be forgotten: it would not compile.
//!
//! [`Layout`]: super::wire::layout::Layout

pub mod cluster;
pub mod configs;
pub mod context;
mod entries;
pub mod groups;
pub mod records;
mod repeated;
pub mod security;
pub mod served;
pub mod table;
pub mod topics;
pub mod transactions;
