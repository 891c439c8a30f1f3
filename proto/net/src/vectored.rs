//! Vectored writes of responses whose slices may be in files.

use crate::WriteHalf;
use crate::platform;
use std::io::{self, IoSlice};
use std::os::fd::{AsFd as _, BorrowedFd};
use tokio::io::{AsyncWrite, AsyncWriteExt, Interest};
use tokio::net::TcpStream;

/// Maximum number of slices in one vectored write.
const SLICES_MAX: usize = 1024;
/// Maximum number of bytes that TLS encrypts in one write.
const TLS_BYTES_MAX: usize = 64 * 1024;
/// Smaller file slices are copied together with their neighbours, which is cheaper than a separate
/// system call.
const SEND_FILE_BYTES_MIN: usize = 16 * 1024;

/// Bytes to send. They may be mapped from a file, which then allows `sendfile`.
pub trait SendBuffer {
    /// The bytes. Only the kernel may read those of a file, because a page that cannot be read would kill
    /// this process with SIGBUS.
    fn io_slice(&self) -> IoSlice<'_>;

    /// The file that holds the bytes, and their position in it.
    fn file_position(&self) -> Option<(BorrowedFd<'_>, u64)>;

    /// Drops the first `count` bytes.
    fn advance(&mut self, count: usize);
}

impl WriteHalf {
    /// Writes all slices with as few system calls as possible. On plain TCP, slices that are in a
    /// file are sent with `sendfile`. For TLS, they are read into memory first.
    ///
    /// # Errors
    /// Returns the connection's error. Part of the data may have been sent.
    pub async fn write_slices(&mut self, mut pieces: Vec<impl SendBuffer>) -> io::Result<()> {
        let mut first = 0;
        while first < pieces.len() {
            let mut written = match (&pieces[first], &mut *self) {
                (piece, WriteHalf::Tcp(write)) if is_sent_from_file(piece) => {
                    send_file(write.as_ref(), piece).await?
                }
                (_, WriteHalf::Tcp(write)) => {
                    let in_memory = pieces[first..]
                        .iter()
                        .take_while(|&p| !is_sent_from_file(p));
                    let slices: Vec<IoSlice<'_>> = in_memory
                        .take(SLICES_MAX)
                        .map(SendBuffer::io_slice)
                        .collect();
                    write.write_vectored(&slices).await?
                }
                (_, WriteHalf::Tls(write)) => write_from_memory(write, &pieces[first..]).await?,
                (_, WriteHalf::Simulated(write)) => {
                    write_from_memory(write, &pieces[first..=first]).await?
                }
            };
            if written == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            while first < pieces.len() && written >= pieces[first].io_slice().len() {
                written -= pieces[first].io_slice().len();
                first += 1;
            }
            if written > 0 {
                pieces[first].advance(written);
            }
        }
        match self {
            // TLS may buffer encrypted data until it is flushed.
            WriteHalf::Tls(write) => write.flush().await,
            _ => Ok(()),
        }
    }
}

/// Writes the start of `pieces` to a stream that reads them in this process. Returns the number of bytes
/// written.
async fn write_from_memory(
    write: &mut (impl AsyncWrite + Unpin),
    pieces: &[impl SendBuffer],
) -> io::Result<usize> {
    let mut bytes = 0;
    let fit = pieces.iter().take(SLICES_MAX).take_while(|piece| {
        let fits = bytes < TLS_BYTES_MAX;
        bytes += piece.io_slice().len();
        fits
    });
    let pieces = &pieces[..fit.count()];
    if pieces.iter().all(|piece| piece.file_position().is_none()) {
        let slices = Vec::from_iter(pieces.iter().map(SendBuffer::io_slice));
        return write.write_vectored(&slices).await;
    }
    let mut copy = Vec::with_capacity(bytes.min(TLS_BYTES_MAX));
    for piece in pieces {
        let from = copy.len();
        let count = piece.io_slice().len().min(TLS_BYTES_MAX - from);
        let Some((file, position)) = piece.file_position() else {
            copy.extend_from_slice(&piece.io_slice()[..count]);
            continue;
        };
        copy.resize(from + count, 0);
        let read = rustix::io::pread(file, &mut copy[from..], position)?;
        if read < count {
            // The next call reports why the file ends here.
            copy.truncate(from + read);
            break;
        }
    }
    write.write_all(&copy).await.map(|()| copy.len())
}

fn is_sent_from_file(piece: &impl SendBuffer) -> bool {
    piece.io_slice().len() >= SEND_FILE_BYTES_MIN && piece.file_position().is_some()
}

/// Sends as much as the socket accepts, without copying it through this process. Returns the number
/// of bytes sent.
async fn send_file(socket: &TcpStream, piece: &impl SendBuffer) -> io::Result<usize> {
    let Some((file, position)) = piece.file_position() else {
        return Ok(0);
    };
    let send = || platform::send_file(socket.as_fd(), file, position, &piece.io_slice());
    socket.async_io(Interest::WRITABLE, send).await
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use bytes::Bytes;
    use std::fs::File;
    use std::io::Write as _;
    use std::ops::Deref;
    use std::sync::Arc;
    use tokio::io::AsyncReadExt;
    use tokio::net::TcpSocket;

    #[derive(Clone)]
    pub struct TestBuffer(Bytes, Option<(Arc<File>, u64)>);

    impl TestBuffer {
        pub fn repeat(byte: u8, count: usize) -> TestBuffer {
            TestBuffer(Bytes::from(vec![byte; count]), None)
        }

        pub fn concat(buffers: &[TestBuffer]) -> Vec<u8> {
            buffers.iter().flat_map(|buffer| buffer.to_vec()).collect()
        }
    }

    impl Deref for TestBuffer {
        type Target = [u8];

        fn deref(&self) -> &[u8] {
            &self.0
        }
    }

    impl SendBuffer for TestBuffer {
        fn io_slice(&self) -> IoSlice<'_> {
            IoSlice::new(&self.0)
        }

        fn file_position(&self) -> Option<(BorrowedFd<'_>, u64)> {
            let (file, position) = self.1.as_ref()?;
            Some((file.as_fd(), *position))
        }

        fn advance(&mut self, count: usize) {
            self.0 = self.0.slice(count..);
            if let Some((_, position)) = &mut self.1 {
                *position += count as u64;
            }
        }
    }

    #[tokio::test]
    async fn the_bytes_of_a_file_are_read_from_it_instead_of_its_mapping() {
        let mut file = tempfile::tempfile().expect("a file");
        file.write_all(b"..file").expect("written");
        let cut_short = TestBuffer(Bytes::from("mapping"), Some((Arc::new(file), 2)));
        let (pieces, mut sent) = ([TestBuffer::repeat(b'>', 1), cut_short], Vec::new());
        write_from_memory(&mut sent, &pieces)
            .await
            .expect("written");
        assert_eq!(sent, b">file");
    }

    /// Includes partial writes.
    #[tokio::test]
    async fn file_and_memory_slices_arrive_in_order() {
        let mut file = tempfile::tempfile().expect("a file");
        let content: Vec<u8> = (0..300_000_u32).flat_map(u32::to_le_bytes).collect();
        file.write_all(&content).expect("written");
        let bytes = Bytes::from(content).slice(1_000..);
        let from_file = TestBuffer(bytes, Some((Arc::new(file), 1_000)));
        let mut part = from_file.clone();
        part.advance(from_file.len() - 100);
        let memory = TestBuffer::repeat;
        let pieces = vec![
            memory(1, 10),
            from_file.clone(),
            memory(2, 3),
            memory(3, 3 << 20),
            from_file,
            part,
        ];
        let expected = TestBuffer::concat(&pieces);
        // The send buffer is much smaller than the data.
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.set_send_buffer_size(32 * 1024).expect("set");
        socket.bind(([127, 0, 0, 1], 0).into()).expect("bound");
        let listener = socket.listen(1).expect("listens");
        let address = listener.local_addr().expect("an address");
        let sender = tokio::spawn(async move {
            let (socket, _) = listener.accept().await.expect("accepted");
            let (_read, write) = socket.into_split();
            WriteHalf::Tcp(write).write_slices(pieces).await
        });
        let mut socket = TcpStream::connect(address).await.expect("connected");
        let mut got = Vec::new();
        socket.read_to_end(&mut got).await.expect("read");
        sender.await.expect("ended").expect("written");
        assert!(got == expected, "{} of {} bytes", got.len(), expected.len());
    }
}
