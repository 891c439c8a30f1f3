//! The registry's decisions. They read the state and return records, without I/O.
//!
//! Those that parse schemas take the [`Store`](crate::store::Store), so that they hold its lock only
//! between parses. The store repeats a decision during which the state has changed.

pub mod compatibility;
pub mod delete;
pub mod lookup;
pub mod parse;
pub mod register;
pub mod settings;
pub mod version;
