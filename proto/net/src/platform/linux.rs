//! The implementation for Linux.

use rustix::net::sockopt;
use std::io;
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd, RawFd};
use std::time::Duration;

/// Sends as much of `bytes` as the socket accepts. They are mapped from `position` in `file`.
pub fn send_file(
    socket: BorrowedFd<'_>,
    file: BorrowedFd<'_>,
    mut position: u64,
    bytes: &[u8],
) -> io::Result<usize> {
    Ok(rustix::fs::sendfile(
        socket,
        file,
        Some(&mut position),
        bytes.len(),
    )?)
}

/// Makes the kernel close the connection when the other side has accepted no data for `limit`.
pub fn set_user_timeout(socket: impl AsFd, limit: Duration) -> io::Result<()> {
    Ok(sockopt::set_tcp_user_timeout(
        socket,
        limit.as_millis() as u32,
    )?)
}

/// Makes writes wait while the kernel holds `bytes` that it has not sent yet.
pub fn limit_unsent(socket: BorrowedFd<'_>, bytes: u32) {
    let value = (&raw const bytes).cast();
    let length = size_of::<u32>() as libc::socklen_t;
    // SAFETY: The socket is open, and the kernel reads `length` bytes from `value`.
    unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_NOTSENT_LOWAT,
            value,
            length,
        )
    };
}

/// Reads the start of `struct tcp_info`, and returns the number of bytes.
pub fn tcp_info(socket: RawFd, bytes: &mut [u8]) -> Option<usize> {
    let mut length = bytes.len() as libc::socklen_t;
    let buffer = bytes.as_mut_ptr().cast();
    // SAFETY: The kernel checks the descriptor, and writes at most `length` bytes to the buffer.
    let status = unsafe {
        libc::getsockopt(
            socket,
            libc::IPPROTO_TCP,
            libc::TCP_INFO,
            buffer,
            &mut length,
        )
    };
    (status == 0).then_some(length as usize)
}
