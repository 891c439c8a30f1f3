//! The classic group protocol: all members join, the leader computes the assignment, and all
//! members sync.
//!
//! [`group`] holds a group and its members as plain data, and `rebalance` advances it from one
//! generation to the next. `join`, `sync`, `membership` (Heartbeat and LeaveGroup) and `describe`
//! handle the requests. Behaviour and responses follow Kafka's `ClassicGroup` and
//! `GroupMetadataManager`.

mod describe;
pub mod group;
mod join;
mod membership;
mod protocol;
mod rebalance;
mod sync;

pub use describe::{describe_group, unknown_group};
pub use group::{ClassicGroup, Member, State};
pub use join::{join, join_error};
pub use membership::{heartbeat, leave};
pub use rebalance::{
    expire_member, expire_sync, fail_joins, finish_join, loaded, prepare_rebalance, store,
};
pub use sync::{respond_to_syncs, sync, sync_error};
