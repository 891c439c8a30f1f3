//! Cluster metadata: an immutable image, changed only by committed commands of the metadata group.
//!
//! - [`command`] defines the replicated commands, and [`state_machine`] applies them.
//! - [`image`] is the view that request handlers read, and [`changes`] lets them propose changes.
//! - [`placement`] assigns replicas to brokers.
//! - [`reconcile`] opens and removes this broker's replicas to match the image.
//! - [`reassign`] has the rules for reassignments. [`members`] carries them out for the partitions
//!   that this broker leads, and for the metadata group.
//! - [`registration`] keeps this broker registered.
//! - [`quorum`] reports the progress of the metadata replicas.
//! - [`client_metrics`] stores subscriptions to client metrics.
//! - [`access`] stores users, ACLs and quotas.
//! - [`features`] has the cluster-wide feature levels, and [`version`] the `metadata.version`.

pub mod access;
pub mod client_metrics;
pub mod command;
pub(crate) mod deleted;
pub mod features;
pub mod image;
pub mod placement;
pub mod reassign;
pub mod state_machine;
pub mod version;

pub use image::{BrokerMeta, MetadataImage, PartitionMeta, Topic};
