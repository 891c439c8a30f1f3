//! Replication: one Raft group for each partition, and one for the metadata.
//!
//! It may depend on `proto` and `storage`. Each module imports only from those before it:
//!
//! | Module | Role |
//! |---|---|
//! | [`tasks`] | starts tasks, and supervises those in the background |
//! | [`host`] | the real or simulated machine |
//! | [`state_files`] | names, replaces and sets aside the state in a data directory |
//! | [`status`] | derives the broker's status, and says what that permits |
//! | `raft` | the Raft core of partitions, which only decides and does no I/O |
//! | `copies` | detects that a broker runs on a copy of its data directory |
//! | `lineage` | decides which data directories may work together |
//! | `connectivity` | derives from the brokers' reports which are up, fit to lead, or to blame for a fault of the network |
//! | `transport` | the connections to each peer, shared by all groups |
//! | [`journal_volume`] | checks, moves and gives up a journal outside the data directory |
//! | `catch_up` | copies records from other replicas after a snapshot, and schedules those copies |
//! | `group` | one replica of one Raft group: its engine (the core or openraft), log store, state machine and proposals |
//! | [`partition`] | a replica of a partition, as the broker uses it |
//! | `registry` | all replicas of this broker, with their checkpoints, log purging and idle handling |
//! | `leadership` | failure detection, elections and leader balancing |
//! | `rebuild` | restores replicas that have lost their state or were added later |
//! | [`forced`] | continues a group from its survivors after the loss of its majority |
//! | [`node`] | starts and stops all of it, dispatches incoming messages, and changes memberships |

mod catch_up;
mod config;
mod connectivity;
mod copies;
pub mod error;
mod file_lock;
pub mod forced;
mod group;
pub mod host;
pub mod ids;
pub mod journal_volume;
mod leadership;
mod lineage;
pub mod node;
mod open_files;
pub mod partition;
mod raft;
mod rebuild;
mod registry;
mod remote_reader;
pub mod replica_dir;
mod slices;
pub mod state_files;
pub mod status;
pub mod tasks;
mod transport;
mod waiters;

/// Attribute that boxes the future of an async function, so that its code is compiled once with
/// this crate instead of with every crate that awaits it.
pub(crate) use async_recursion::async_recursion as boxed;

pub use catch_up::{CopyNeed, CopyOutlook, CopyProgress, SpaceCheck};
pub use config::{MetadataMachine, NodeConfig, PeerAddress, seeds_text};
pub use connectivity::{NetworkFault, PathState};
pub use copies::has_intact_timelines;
pub use error::{ProposeError, ReplicationError};
pub use file_lock::FileLock;
pub use group::leaders::LeaderInfo;
pub use ids::BrokerId;
pub use ids::METADATA_GROUP;
pub use lineage::conflicts::{Conflict, Halt};
pub use lineage::roster::{Incarnation, Roster};
pub use node::leader_transfer::LeaderTransferError;
pub use node::membership::{Members, TargetMembers};
pub use node::quorum::{Quorum, QuorumReplica};
pub use node::{Node, NodeMetrics, RebuildProgress};
pub use partition::repairs::{RepairSummary, Unrepaired};
pub use partition::{Appended, Partition, PartitionSpec, Proposal, Role, ShareProposal};
pub use raft::types::entry_kind_name;
pub use registry::disks::{DiskFaults, DiskUse};
pub use remote_reader::RemoteReader;
pub use slices::detach_if_small;
pub use state_files::write_json;
pub use status::{BrokerAction, BrokerStatus};
pub use tidelog_storage::ids::GroupId;
pub use transport::form_request::{FormError, FormationState, request_formation};
pub use transport::relay::{RelayConfig, RelayMetrics, RelayStore};
pub use transport::throttle::Throttle as RateLimiter;
pub use transport::{Admission, Application, Replaces, RpcHandler};
pub use transport::{PeerKeys, PeerMetrics, PeerTls};
pub use waiters::Waiters;
