//! Consumer groups (KIP-848).
//!
//! The coordinator assigns the partitions. In its heartbeats, a member reports its subscription and
//! the partitions that it owns, and receives its next assignment. There is no group-wide barrier:
//! each member converges on its own (`reconcile.rs`).
//!
//! | Module | Purpose |
//! |---|---|
//! | [`group`] | the state of one group, changed only by its records |
//! | [`member`] | one member |
//! | [`records`] | the group's records in `__consumer_offsets`, in Kafka's formats |
//! | [`heartbeat`], `leave` | ConsumerGroupHeartbeat |
//! | `target`, [`assignor`] | the target assignment, computed by `uniform` or `range` |
//! | `reconcile` | one step of a member towards its target assignment |
//! | [`offsets`], `describe` | validation of offset commits; ConsumerGroupDescribe |
//! | `subscription`, [`visibility`] | regex subscriptions, the topics they may match, and topic changes |
//! | [`timers`] | session and rebalance timeouts |

pub mod assignor;
pub mod classic;
mod describe;
pub mod group;
pub mod heartbeat;
mod leave;
pub mod member;
pub mod offsets;
pub mod partitions;
mod protocol;
mod reconcile;
pub mod records;
pub mod settings;
pub(super) mod shard;
pub mod subscription;
mod target;
pub mod timers;
pub mod visibility;

#[cfg(test)]
mod tests;
