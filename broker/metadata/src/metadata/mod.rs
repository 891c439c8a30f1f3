//! Cluster metadata: an immutable image, changed only by committed commands of the metadata group.
//! The controller in `broker/cluster` proposes the commands and acts on the image.
//!
//! - [`command`] defines the replicated commands, and [`state_machine`] applies them.
//! - [`image`] is the view that request handlers read, and [`topics`] its largest part.
//! - [`placement`] assigns replicas to brokers, and [`reassign`] applies reassignment commands.
//! - [`home`] records where displaced replicas belong.
//! - [`replacements`] admits a new data directory under the id of a lost one.
//! - [`releases`] ends the hold of a restored cluster.
//! - [`downtimes`] counts how long brokers have been unreachable.
//! - [`erasures`] has the orders that erase records, and their confirmations.
//! - [`deleted`] records the Raft groups and directories of deleted partitions.
//! - [`client_metrics`] stores subscriptions to client metrics.
//! - [`access`] stores users, ACLs, quotas and delegation tokens.
//! - [`tenant_limits`] applies the limits of tenants to topics and queues.
//! - [`catalog`] stores the queues, exchanges and bindings of the messaging protocols.
//! - [`links`] applies the changes of cluster links and mirror topics.
//! - [`standby`] has the state of links that copy a whole cluster, and [`definitions`] exports and
//!   imports the entries that they copy.
//! - [`features`] has the cluster-wide feature levels, and [`version`] the `metadata.version`.
//! - [`history`] has the rules of the old levels, and the migration from them.

pub mod access;
pub mod catalog;
pub mod client_metrics;
pub mod command;
pub mod definitions;
pub mod deleted;
pub mod downtimes;
pub mod erasures;
pub mod features;
pub mod history;
pub mod home;
pub mod image;
pub mod links;
pub mod placement;
pub mod reassign;
pub mod recoveries;
pub mod releases;
pub mod remote;
pub mod replacements;
pub mod standby;
pub mod state_machine;
pub mod tenant_limits;
pub mod topics;
pub mod version;

pub use image::{BrokerMeta, MetadataImage, PartitionMeta, Topic};
