//! Storage of one broker: synchronous code on plain files, without network, runtime or Raft.
//!
//! The rooms: [`journal`] makes the Raft logs of all groups durable with one sync; [`log`] holds
//! the committed record batches of one partition in Kafka's file formats; [`batch`] is the record
//! batch header; [`blocks`] gives back the room of removed files; [`compression`] has the codecs that
//! clients use, too.
//!
//! `unsafe` is here only, for mapping files and to name a system call, and in `cli/src/names.rs`.

pub mod blocks;
pub mod defect;
pub mod error;
pub mod ids;
pub mod journal;
pub mod log;

pub use tidelog_records::{self as compression, batch};

// What the fuzzer checks names this crate as the fuzzer does.
#[cfg(test)]
extern crate self as tidelog_storage;

#[cfg(test)]
mod fuzz_checks;
#[cfg(test)]
mod fuzz_seeds;
#[cfg(test)]
mod test_disk;
