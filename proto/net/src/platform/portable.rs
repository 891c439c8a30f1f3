//! The implementation for macOS, which the feature `portable` also selects on Linux.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, RawFd};
use std::time::Duration;

pub fn send_file(
    socket: BorrowedFd<'_>,
    _file: BorrowedFd<'_>,
    _position: u64,
    bytes: &[u8],
) -> io::Result<usize> {
    Ok(rustix::io::write(socket, bytes)?)
}

/// Only keepalive and the kernel's limit on retransmissions end a dead connection.
pub fn set_user_timeout(_: impl AsFd, _: Duration) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// A suitable limit depends on the counters, which are unknown.
pub fn limit_unsent(_: BorrowedFd<'_>, _bytes: u32) {}

pub fn tcp_info(_: RawFd, _: &mut [u8]) -> Option<usize> {
    None
}
