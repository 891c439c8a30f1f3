//! Storage of one broker: synchronous code on plain files, with no network, async runtime or Raft.
//!
//! [`journal`] makes the Raft logs of all groups durable with one sync. [`log`] holds the committed
//! record batches of one partition in Kafka's file formats. [`volume`] measures the disks and
//! shares them between the two. [`deferred_delete`] frees the disk space of deleted files.
//! [`bad_block`] decides which failed reads are corruption, and [`probe`] whether a file system
//! suffices. [`threads`] starts the threads whose panic aborts the process.
//! [`batch`] and [`compression`] are re-exported from `tidelog-records`.
//!
//! It may depend only on `proto`. Its `unsafe` code maps files, and makes the system calls in
//! `platform`, which has everything that differs between Linux and macOS.

pub mod bad_block;
pub mod defect;
pub mod deferred_delete;
pub mod error;
pub mod ids;
pub mod journal;
pub mod log;
mod platform;
pub mod probe;
pub mod threads;
pub mod volume;

pub use tidelog_records::{self as compression, batch, partitioning};

// The fuzz checks refer to this crate by its external name.
#[cfg(test)]
extern crate self as tidelog_storage;

#[cfg(test)]
mod fuzz_checks;
#[cfg(test)]
mod fuzz_seeds;
#[cfg(test)]
mod test_disk;
#[cfg(test)]
mod test_evictions;
