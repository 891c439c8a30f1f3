//! Forced recovery: continues from the survivors after the loss of a majority.
//!
//! An operator's [`request`] begins a recovery in the metadata. If the metadata group has no majority
//! either, the [`offline`] command stores an order, with which replication first recovers that group.
//! The [`controller`] then takes the recovery through its stages. In each it `calls` all brokers, and
//! each [`participant`] acts on its own replicas and shards. `choices` decides how each partition
//! continues, and `transactions` how its open transactions end. `log_start` gives a partition without
//! a survivor its first offset.

mod calls;
mod choices;
pub mod controller;
mod log_start;
pub mod offline;
pub mod participant;
pub mod request;
mod transactions;
