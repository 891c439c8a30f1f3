//! The implementation for macOS, which the feature `portable` also selects on Linux.

use super::posix;
use rustix::time::ClockId;
use std::io;
use std::time::Duration;

pub use super::posix::machine_bytes;

/// On macOS, a nice value would apply to the whole process.
pub fn lower_thread_priority(_niceness: i32) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// On macOS, the monotonic clock also runs while the machine sleeps.
pub fn boot_time() -> Option<Duration> {
    posix::start_of(ClockId::Monotonic)
}

pub fn boot_id() -> Option<String> {
    posix::boot_id(boot_time()?)
}
