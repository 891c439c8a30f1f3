//! Replication: a Raft group for each partition, and one for the metadata.
//!
//! The rooms: [`node`] starts and stops everything one broker replicates; [`partition`] is one
//! replica of one partition, and `coming` tells where in its log batches will be. `group` is one
//! replica of one group. What comes to it goes through `events` to `raft`, which decides and knows
//! nothing of disks and networks; `proposers` are told what became of their commands. `log_store`
//! keeps its log over the shared journal, `apply` has `state_machine` apply committed entries, and
//! `copying` gets what a leader has in place of a log that it has forgotten. `workers` and `later` are
//! the tasks and timers that all groups share, and `rests` gives back what those need that are not
//! used.
//!
//! `transport` carries messages of all groups between two brokers over one stream, `messages` is their
//! wire form, and `calls` are the broker's own requests over it, on what [`host`] stands for, the
//! machine or a simulated one; `detector` notices dead brokers, `elections` finds new leaders for
//! their groups, `lease` proves that a leader still leads, `balance` brings leadership back and
//! `elect` gives it to a replica that was asked for; `membership` moves replicas and `throttle` slows
//! their copies down, `metadata_group` opens, forms and proposes to group 0, and `quorum` tells how
//! far the replicas of the metadata group are. `in_sync` tracks which followers have caught up.
//!
//! `log_end` decides whether a replica may report the end of its log, using `broker_lease` and
//! `interruptions`. `rebuild` restricts replicas that have lost their state or were added later.
//!
//! Data goes one way: `broker → replication → storage`.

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

/// On an asynchronous function: returns its future in a box. Its code is then compiled with
/// this crate, and not again with each crate that awaits it.
pub(crate) use async_recursion::async_recursion as boxed;

pub use config::{MetadataMachine, NodeConfig, PeerAddress};
pub use error::{ProposeError, ReplicationError};
pub use group::leaders::LeaderInfo;
pub use ids::BrokerId;
pub use ids::METADATA_GROUP;
pub use node::elect::NotElected;
pub use node::membership::{Members, Wanted};
pub use node::quorum::{Quorum, QuorumReplica};
pub use node::{Node, NodeMetrics};
pub use partition::{Appended, Partition, PartitionSpec, Proposal, Role, ShareProposal};
pub use raft::types::entry_kind_name;
pub use tidelog_storage::ids::GroupId;
pub use transport::Calls;
pub use transport::{PeerKeys, PeerTls};
pub use waiters::Waiters;
