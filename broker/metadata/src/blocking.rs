//! Runs long synchronous work on the calling thread.

pub use tidelog_budget::blocking;
