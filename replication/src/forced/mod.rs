//! Forced recovery after the loss of a majority. [`crate::raft::forced`] has the choice itself.
//!
//! `closed` reports on and forces a replica that is not running. The broker does that for partitions,
//! with the metadata as the record of each choice. The metadata group has no such record: an operator
//! stores an `order` on every survivor, and at their next `start` the survivors reach an `agreement`.
//! `conflicts` finds the survivors that must not be recovered together. `stored` reads a data
//! directory for the command that stores the order.

mod agreement;
pub(crate) mod closed;
mod conflicts;
mod order;
pub(crate) mod start;
mod stored;

pub use crate::lineage::history::MetadataRecovery;
pub use crate::raft::forced::{Choice, ForcedStart, ReplicaReport, forced_term};
pub use conflicts::conflict_among;
pub use order::RecoveryOrder;
pub use stored::{Responder, StoredReplicas};
