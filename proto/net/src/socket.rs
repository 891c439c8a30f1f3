//! Inspects and ends a connection whose stream belongs to another task.

use crate::Stream;
use crate::platform;
use crate::stream::UNRESPONSIVE_AFTER;
use crate::tcp_info::{TcpCounters, TcpInfo};
use rustix::net::{Shutdown, shutdown, sockopt};
use std::convert::Infallible;
use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _, FromRawFd as _, OwnedFd, RawFd};
use std::time::Duration;

/// The interval at which [`Stream::close_when_vanished`] checks its connection.
const CHECK_INTERVAL: Duration = Duration::from_secs(20);

/// A second handle to a connection. Dropping it shuts the connection down.
pub struct SocketHandle(Socket);

enum Socket {
    Tcp(OwnedFd),
    Simulated(Box<dyn Fn() -> TcpCounters + Send + Sync>),
}

impl Stream {
    /// Returns a handle to the socket beneath this stream.
    ///
    /// # Errors
    /// Fails if the process has no free file descriptor.
    pub fn handle(&self) -> io::Result<SocketHandle> {
        Ok(SocketHandle(match self {
            Stream::Tcp(socket) => Socket::Tcp(socket.as_fd().try_clone_to_owned()?),
            Stream::Simulated(stream) => Socket::Simulated(stream.counters()),
            Stream::Tls(stream) => return stream.get_ref().0.get_ref().handle(),
        }))
    }

    /// Returns a future that shuts this TCP connection down if the other side vanishes while data is
    /// unacknowledged, which suspends TCP's keepalive. Unlike [`Stream::close_when_unresponsive`], it
    /// spares a client that does not read. Call it before a TLS handshake.
    pub fn close_when_vanished(&self) -> impl Future<Output = Infallible> + use<> {
        // A second descriptor for each client would halve the number of connections.
        let socket = match self {
            Stream::Tcp(socket) => rustix::fs::fstat(socket)
                .ok()
                .map(|stat| (socket.as_raw_fd(), stat.st_ino)),
            _ => None,
        };
        async move {
            let Some((descriptor, inode)) = socket else {
                return std::future::pending().await;
            };
            loop {
                tokio::time::sleep(CHECK_INTERVAL).await;
                if TcpInfo::of(descriptor).is_some_and(|info| info.has_vanished(UNRESPONSIVE_AFTER))
                {
                    drop(reopen(descriptor, inode));
                }
            }
        }
    }
}

/// A handle to the socket with this inode, unless its stream has closed `descriptor`.
fn reopen(descriptor: RawFd, inode: u64) -> Option<SocketHandle> {
    // SAFETY: The kernel checks the descriptor. The duplicate is new, so nothing else owns it.
    let duplicate = unsafe {
        let duplicate = libc::fcntl(descriptor, libc::F_DUPFD_CLOEXEC, 0);
        (duplicate >= 0).then(|| OwnedFd::from_raw_fd(duplicate))?
    };
    (rustix::fs::fstat(&duplicate).ok()?.st_ino == inode)
        .then(|| SocketHandle(Socket::Tcp(duplicate)))
}

impl SocketHandle {
    /// Makes writes wait while the kernel holds `bytes` that it has not sent yet. Does nothing on a system
    /// without `TCP_NOTSENT_LOWAT`.
    pub fn limit_unsent(&self, bytes: u32) {
        if let Socket::Tcp(socket) = &self.0 {
            platform::limit_unsent(socket.as_fd(), bytes);
        }
    }

    /// All zero on a system that does not report the counters.
    pub fn counters(&self) -> TcpCounters {
        match &self.0 {
            Socket::Tcp(socket) => TcpInfo::of(socket.as_raw_fd())
                .map(|info| info.counters())
                .unwrap_or_default(),
            Socket::Simulated(counters) => counters(),
        }
    }
}

impl Drop for SocketHandle {
    fn drop(&mut self) {
        if let Socket::Tcp(socket) = &self.0 {
            // Otherwise the end of the connection would wait behind data that cannot be delivered.
            let _ = sockopt::set_socket_linger(socket, Some(Duration::ZERO));
            let _ = shutdown(socket, Shutdown::Both);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};

    #[tokio::test]
    async fn a_handle_counts_segments_and_ends_the_connection() -> io::Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let mut stream = Stream::of_socket(TcpStream::connect(listener.local_addr()?).await?);
        let (mut accepted, handle) = (listener.accept().await?.0, stream.handle()?);
        assert_eq!(handle.counters().sent_segments, 0);
        for _ in 0..3 {
            stream.write_u8(7).await?;
            accepted.read_u8().await?;
        }
        let is_counted = cfg!(all(target_os = "linux", not(feature = "portable")));
        let expected = if is_counted { 3..10 } else { 0..1 };
        assert!(expected.contains(&handle.counters().sent_segments));
        drop(handle);
        assert_eq!(accepted.read(&mut [0]).await?, 0);
        Ok(())
    }
}
