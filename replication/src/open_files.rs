//! Detects that the process is running out of file descriptors.

use rustix::process::{Resource, getrlimit};
use std::fs::File;
use std::os::fd::AsRawFd;

/// Whether three quarters of the file descriptor limit is in use. The rest is reserved, mainly for
/// connections.
pub fn are_scarce() -> bool {
    let Some(limit) = getrlimit(Resource::Nofile).current else {
        return false;
    };
    // A new file gets the lowest free descriptor.
    let next = File::open("/dev/null").map_or(u64::MAX, |file| file.as_raw_fd() as u64);
    next >= limit / 4 * 3
}
