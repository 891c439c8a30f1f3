//! `tidelog cluster backup` and `restore`: topics with their records and settings, the settings of
//! brokers and groups, committed offsets, queue progress, users, ACLs and quotas, in a folder.
//!
//! [`manifest`] describes the folder, with a checksum of every file, and [`records`] is the format of
//! a partition's file. [`take`] writes a backup and [`restore`] brings it into a cluster, where
//! [`translate`] finds the new offsets. [`access`], [`broker_settings`], [`groups`], [`queues`] and
//! [`limits`] decide what else a restore writes. Both commands use the Kafka protocol, so they also
//! work with Apache Kafka, except for users.

mod access;
mod broker_settings;
mod groups;
mod limits;
mod manifest;
mod private;
mod queues;
mod records;
mod restore;
mod take;
mod translate;

pub use restore::Restore;
pub use take::Backup;
