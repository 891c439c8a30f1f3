//! Detects that a broker runs on a copy of its data directory (decision 0045).
//!
//! A copy has forgotten the votes and entries of the time since it was made. Every start of a broker
//! therefore begins a *run* with a random id, and every envelope says how far the sender's journal is
//! durable. The *timeline* of a directory is its latest runs and that position. Each broker stores
//! its own timeline and those of its peers, and a copy shows as a timeline that has forked.
//!
//! `timeline` compares timelines, `timelines` keeps them current, and `file` stores them.

mod file;
mod timeline;
mod timelines;

pub use file::{FILE_NAME, has_intact_timelines};
pub(crate) use timeline::{Verdict, compare};
pub(crate) use timelines::{Claim, Contest, JournalOrigin, Timelines};

use tidelog_proto_peer::peer::Timeline;

/// Whether no directory has forked between the timelines of two brokers.
pub fn are_compatible(ours: &[Timeline], theirs: &[Timeline]) -> bool {
    timeline::forked_directory(ours, theirs).is_none()
}
