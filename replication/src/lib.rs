//! Replication: one Raft group per partition, and one for the cluster metadata.
//!
//! [`node`] starts and stops all replicas of a broker. [`partition`] is one replica of a partition,
//! and `offset_prediction` predicts the offsets of its in-flight batches. `group` is one replica of
//! a Raft group. Its input passes through `events` to `raft`, the consensus core, which does no
//! disk or network I/O. `proposals` returns the outcome of each command to its proposer.
//! `log_store` keeps the Raft log in the shared journal, `apply` feeds committed entries to
//! `state_machine`, and `snapshot` installs a snapshot when the leader has purged the entries that
//! a follower needs. `workers` and `timers` are shared by all groups, and `idle` releases the
//! resources of unused replicas.
//!
//! `transport` multiplexes the messages of all groups over one stream per pair of brokers,
//! `messages` defines their wire format, and `rpc` carries the broker's own requests on the same
//! stream. [`host`] abstracts the real or simulated machine. `detector` detects failed brokers,
//! `elections` elects new leaders for their groups, and `lease` confirms that a leader is still
//! current. `balance` returns leadership to preferred replicas, and `leader_transfer` moves it on
//! request. `membership` reassigns replicas and `throttle` limits the bandwidth of reassignments.
//! `metadata_group` opens, bootstraps and proposes to group 0, and `quorum` reports the progress of
//! its replicas. `in_sync` tracks which followers have caught up.
//!
//! `log_end` decides whether a replica may report the end of its log, using `broker_lease` and
//! `interruptions`. `rebuild` restricts replicas that have lost their state or were added later.
//!
//! Data flows one way: `broker → replication → storage`.

mod catch_up;
mod config;
pub mod error;
mod group;
pub mod host;
pub mod ids;
mod leadership;
pub mod node;
mod open_files;
pub mod partition;
mod raft;
mod rebuild;
mod registry;
mod transport;
mod waiters;

/// Attribute that boxes the future of an async function, so that its code is compiled once with
/// this crate instead of with every crate that awaits it.
pub(crate) use async_recursion::async_recursion as boxed;

pub use config::{MetadataMachine, NodeConfig, PeerAddress};
pub use error::{ProposeError, ReplicationError};
pub use group::leaders::LeaderInfo;
pub use ids::BrokerId;
pub use ids::METADATA_GROUP;
pub use node::leader_transfer::LeaderTransferError;
pub use node::membership::{Members, TargetMembers};
pub use node::quorum::{Quorum, QuorumReplica};
pub use node::{Node, NodeMetrics};
pub use partition::{Appended, Partition, PartitionSpec, Proposal, Role, ShareProposal};
pub use raft::types::entry_kind_name;
pub use tidelog_storage::ids::GroupId;
pub use transport::RpcHandler;
pub use transport::{PeerKeys, PeerTls};
pub use waiters::Waiters;
