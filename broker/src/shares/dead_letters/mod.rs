//! The state of dead letters in share partitions: which records wait to be written, and to which
//! topic. [`crate::dead_letters`] writes them.

pub mod redrive;
pub mod topic;
mod waiting;

pub use redrive::is_for_another;
pub use topic::Trouble;
pub use waiting::{DeadLetters, Source, Stuck};
