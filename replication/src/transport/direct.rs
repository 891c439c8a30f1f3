//! Writes a lone reply to the bulk connection on the thread that has produced it.
//!
//! A follower acknowledges an entry on the journal's thread. Passing that reply to the connection's
//! task costs two thread switches, which dominate when records arrive one at a time. The
//! [`Outbox`](super::outbox::Outbox) decides when no other reply could share the write.

use super::outbox::DirectWriter;
use super::{Transport, bulk};
use bytes::{Buf, Bytes};
use parking_lot::Mutex;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use tidelog_proto_peer::peer::Envelope;
use tokio::io::AsyncWrite;

/// The write half of a connection, shared by its task and its outbox.
pub struct SharedWriter<W> {
    state: Mutex<State<W>>,
    count_bytes: Box<dyn Fn(usize) + Send + Sync>,
}

struct State<W> {
    to: W,
    /// The part of a direct write that the socket has not taken. It precedes all later bytes.
    unsent: Bytes,
}

impl<W: AsyncWrite + Unpin> SharedWriter<W> {
    pub fn new(to: W, transport: Arc<Transport>) -> Arc<SharedWriter<W>> {
        SharedWriter::counted(to, move |bytes| transport.count_out(bytes))
    }

    fn counted(to: W, count: impl Fn(usize) + Send + Sync + 'static) -> Arc<SharedWriter<W>> {
        let unsent = Bytes::new();
        Arc::new(SharedWriter {
            state: Mutex::new(State { to, unsent }),
            count_bytes: Box::new(count),
        })
    }

    /// Sends the unsent bytes, and then runs `poll` on the socket.
    fn after_unsent<T>(
        &self,
        context: &mut Context<'_>,
        poll: impl FnOnce(Pin<&mut W>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let State { to, unsent } = &mut *self.state.lock();
        while !unsent.is_empty() {
            match ready!(Pin::new(&mut *to).poll_write(context, unsent))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => unsent.advance(written),
            }
        }
        poll(Pin::new(to), context)
    }
}

impl<W: AsyncWrite + Unpin + Send> DirectWriter for SharedWriter<W> {
    fn write_now(&self, envelope: &Envelope) -> bool {
        let frame = bulk::small_frame(envelope);
        (self.count_bytes)(frame.len());
        self.state.lock().unsent = frame;
        // The task is idle, so this replaces no waker that it needs.
        let context = &mut Context::from_waker(Waker::noop());
        let flushed = self.after_unsent(context, AsyncWrite::poll_flush);
        matches!(flushed, Poll::Ready(Ok(())))
    }
}

impl<W: AsyncWrite + Unpin> AsyncWrite for &SharedWriter<W> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.after_unsent(context, |to, context| to.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.after_unsent(context, |to, context| {
            to.poll_write_vectored(context, slices)
        })
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.after_unsent(context, AsyncWrite::poll_flush)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.after_unsent(context, AsyncWrite::poll_shutdown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::ReplyTo;
    use crate::transport::outbox::Outbox;
    use futures_util::FutureExt as _;
    use tidelog_proto_peer::peer::{BarrierReply, message::Body};
    use tokio::io::{DuplexStream, duplex};

    struct Connection {
        outbox: Arc<Outbox>,
        writer: Arc<SharedWriter<DuplexStream>>,
        peer: DuplexStream,
    }

    impl Connection {
        fn with_capacity(bytes: usize) -> Connection {
            let ((to, peer), outbox) = (duplex(bytes), Outbox::new());
            let writer = SharedWriter::counted(to, |_| {});
            outbox.set_direct_writer(Arc::downgrade(&writer) as _);
            Connection {
                outbox,
                writer,
                peer,
            }
        }

        fn request(&self, request: u64) -> ReplyTo {
            ReplyTo::new(&self.outbox, 7, request)
        }

        /// The request ids of the next frame, if one has arrived.
        fn received(&mut self) -> Option<Vec<u64>> {
            let frame = bulk::read_frame(&mut self.peer).now_or_never()?;
            Some(ids(&frame.expect("a valid frame")?.0))
        }
    }

    fn ids(envelope: &Envelope) -> Vec<u64> {
        envelope.messages.iter().map(|m| m.request).collect()
    }

    fn reply(to: ReplyTo) {
        to.send(Body::BarrierReply(BarrierReply { index: 9 }));
    }

    #[tokio::test]
    async fn a_lone_reply_needs_no_task() {
        let mut connection = Connection::with_capacity(1024);
        for request in [1, 3] {
            reply(connection.request(request));
            assert_eq!(connection.received(), Some(vec![request]));
        }
        assert!(connection.outbox.next().now_or_never().is_none());
    }

    #[tokio::test]
    async fn replies_that_could_share_a_write_are_queued() {
        let mut connection = Connection::with_capacity(1024);
        let pending = [1, 3].map(|request| connection.request(request));
        pending.into_iter().for_each(reply);
        let queued = connection.outbox.next().await.expect("open");
        assert_eq!(ids(&queued), [1, 3]);
        // The task has not finished writing that envelope.
        reply(connection.request(5));
        assert_eq!(ids(&connection.outbox.next().await.expect("open")), [5]);
        assert!(connection.outbox.next().now_or_never().is_none());

        let frame = connection.outbox.expect_reply();
        reply(connection.request(7));
        drop(frame);
        assert_eq!(ids(&connection.outbox.next().await.expect("open")), [7]);
        assert_eq!(connection.received(), None);
    }

    #[tokio::test]
    async fn the_task_completes_a_reply_that_the_socket_took_in_part() {
        for later in [vec![], vec![3, 5]] {
            let mut connection = Connection::with_capacity(5);
            for request in [1].iter().chain(&later) {
                reply(connection.request(*request));
            }
            let (outbox, writer) = (connection.outbox, connection.writer);
            let send = async {
                let envelope = outbox.next().await.expect("open");
                let written = bulk::write_frame(&mut &*writer, envelope).await;
                written.expect("written");
            };
            let receive = async {
                let mut frames = Vec::new();
                for _ in 0..2 {
                    let frame = bulk::read_frame(&mut connection.peer).await;
                    frames.push(ids(&frame.expect("a valid frame").expect("open").0));
                }
                frames
            };
            assert_eq!(tokio::join!(send, receive).1, [vec![1], later]);
        }
    }
}
