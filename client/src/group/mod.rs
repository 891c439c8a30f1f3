//! Consumer groups: membership, partition assignment and committed offsets.
//!
//! `coordinator` finds and calls the coordinator of a group or transaction. `offsets` fetches
//! offsets, and `commit` commits them. `assign` has the assignors, as pure functions, and `subscription` encodes the
//! member metadata of the classic protocol. `topics` finds the topics of a subscription.
//! `classic` and `consumer` are the background tasks that
//! maintain a membership under each protocol, and `membership` is their interface to the consumer.

mod assign;
mod classic;
pub(crate) mod commit;
mod consumer;
pub(crate) mod coordinator;
mod membership;
pub(crate) mod offsets;
mod subscription;
mod topics;

pub use assign::{Assign, Assignment, Assignor, MemberView};
pub use offsets::CommittedOffset;

pub(crate) use membership::{ChangeKind, Membership};
pub(crate) use offsets::Group;
pub(crate) use subscription::decode_assignment;
#[cfg(test)]
pub(crate) use subscription::encode_assignment;
pub(crate) use topics::Topics;
