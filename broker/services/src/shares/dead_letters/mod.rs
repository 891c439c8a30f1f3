//! The state of dead letters in share partitions: which records wait to be written, and to which
//! topic. [`crate::dead_letters`] writes them.

mod pending;
pub mod topic;

pub use pending::{Blocked, DeadLetters, Source};
pub use tidelog_broker_queues::redriven::is_for_other_group;
pub use topic::DeadLetterError;
