//! Keeps every Raft group led: detects failed leaders, starts elections, replaces leaders that cannot
//! commit, and returns leadership to preferred replicas.

pub mod balance;
pub mod detector;
pub mod elections;
pub mod takeover;
