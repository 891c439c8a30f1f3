//! Tiered storage: moves the old records of partitions to remote storage.
//!
//! `scheduler` scans the tiered replicas and runs the tasks that `plan` and `policy` select. A leader
//! [`upload`]s closed segments, lists the objects in the partition's Raft group, and [`delete`]s
//! them again. Every replica drops its own `local` copies. [`recover`] creates a topic from its
//! `description` in the store, and its leaders [`adopt`] the objects and end the transactions that
//! are [`cut`]. [`forced`] makes the objects agree with the log after a forced recovery. `ownership`
//! guards all changes to the store. Reads are in [`tidelog_broker_cluster::remote`]. `relay_sweep`
//! deletes what the replication through the store has left behind. A follower can [`replace`] a lost object,
//! and a leader can [`erase`] records from its objects.

pub mod adopt;
pub mod cut;
pub mod delete;
mod description;
pub mod erase;
pub mod forced;
mod local;
mod ownership;
mod plan;
mod policy;
pub mod recover;
pub mod relay_sweep;
pub mod replace;
mod replica;
mod scheduler;
mod upload;

pub use scheduler::run;
