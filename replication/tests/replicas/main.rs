//! Tests with several nodes in one process. Each node has its own runtime, so that it can be killed
//! at any point.

mod bootstrap;
mod conflicts;
mod crash;
mod elections;
mod failed_replica;
mod fencing;
mod follower_reads;
mod harness;
mod idle;
mod latency;
mod lease;
#[cfg(debug_assertions)]
mod metadata;
mod offset_prediction;
mod older_copy;
mod reassignment;
