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

mod apply;
mod balance;
mod broker_lease;
mod calls;
mod catch_up;
mod coming;
mod copying;
mod detector;
mod disk_space;
mod elect;
mod elections;
pub mod error;
mod events;
mod group;
pub mod host;
pub mod ids;
mod in_sync;
mod incoming;
mod interruptions;
mod later;
mod leaders;
mod lease;
mod log_end;
mod log_keeper;
mod log_store;
pub mod membership;
mod mend;
mod messages;
mod metadata_group;
pub mod node;
mod open_files;
pub mod partition;
mod proposers;
mod quorum;
mod raft;
mod rebuild;
mod rests;
mod state_machine;
mod throttle;
mod transport;
mod types;
mod waiters;
mod workers;

/// Attribute that boxes the future of an async function, so that its code is compiled once with
/// this crate instead of with every crate that awaits it.
pub(crate) use async_recursion::async_recursion as boxed;

pub use calls::Calls;
pub use elect::NotElected;
pub use error::{ProposeError, ReplicationError};
pub use ids::BrokerId;
pub use membership::{Members, Wanted};
pub use node::{
    LeaderInfo, METADATA_GROUP, MetadataMachine, Node, NodeConfig, NodeMetrics, PeerAddress,
};
pub use partition::{Appended, Partition, PartitionSpec, Proposal, Role, ShareProposal};
pub use quorum::{Quorum, QuorumReplica};
pub use tidelog_storage::ids::GroupId;
pub use transport::{PeerKeys, PeerTls};
pub use types::entry_kind_name;
pub use waiters::Waiters;
