//! Share groups (KIP-932): members that take records off the same partitions, each record for one
//! of them.
//!
//! The coordinator says who reads which partitions, and that is all: what becomes of each record is
//! decided by the partition's leader ([`crate::shares`]). So a partition may have several members,
//! and a member that gets other partitions moves on at once, as nobody has to give them up first.
//!
//! | File | What it has |
//! |---|---|
//! | `heartbeat` | a member's heartbeat, step by step; leaving |
//! | `target`, `assignor` | who is to read which partitions |
//! | `topics` | the topics that the group uses, and what is asked of them |
//! | `leaders` | what an administrator wants done by the leaders of the partitions |
//! | `forget` | deleting a group, or what it has done in a topic |
//! | `remote` | what leaders ask of the coordinator |
//! | `group`, `member` | the state; it changes by `ShareGroup::apply` only |
//! | `records` | the formats on disk |
//! | `describe` | what administrators are told |
//! | `shard`, `protocol` | such a group among others |

mod assignor;
mod describe;
pub mod group;
pub mod heartbeat;
pub mod member;
mod protocol;
pub mod records;
pub mod remote;
pub mod settings;
mod shard;
mod target;
#[cfg(test)]
mod tests;
pub mod topics;

pub use remote::begins_at_zero;

/// The protocol type that ListGroups tells.
pub const PROTOCOL_TYPE: &str = "share";
