//! Forced recovery: continues from the survivors after the loss of a majority.
//!
//! An operator's [`request`] begins a recovery in the metadata. If the metadata group has no majority
//! either, the [`offline`] command stores an order, with which replication first recovers that group.
//! `outlook` says what that order would do.
//! The [`controller`] then takes the recovery through its stages. In each it `calls` all brokers, and
//! each [`participant`] acts on its own replicas and shards. `choices` decides how each partition
//! continues, and `transactions` how its open transactions end. `log_start` gives a partition without
//! a survivor its first offset. An order appears in the [`audit`] log when its broker starts.

pub mod audit;
mod calls;
mod choices;
pub mod controller;
mod log_start;
pub mod offline;
mod outlook;
pub mod participant;
pub mod release;
pub mod request;
mod set_aside;
mod transactions;
