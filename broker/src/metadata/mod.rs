//! Cluster metadata: an immutable image, changed only by committed commands of the metadata group.
//!
//! [`command`] is what is replicated, [`machine`] applies it, [`image`] is what request handlers
//! read, [`placement`] chooses replicas, [`changes`] is how handlers ask for changes, [`reconcile`]
//! opens and removes this broker's replicas as the image says, [`reassign`] has the rules for
//! moving partitions, [`members`] moves those that this broker leads, and the metadata group
//! itself, [`registration`] keeps this broker known to the others, [`quorum`] tells how far the
//! replicas of the metadata are, [`client_metrics`] are the subscriptions to clients' metrics,
//! [`access`] has users, rules and quotas, [`features`] are the levels of what the whole cluster
//! may use, and [`version`] is that of the metadata themselves.

pub mod access;
pub mod client_metrics;
pub mod command;
pub(crate) mod deleted;
pub mod features;
pub mod image;
pub mod machine;
pub mod placement;
pub mod reassign;
pub mod version;

pub use image::{BrokerMeta, MetadataImage, PartitionMeta, Topic};
