//! Reads and writes the packets of a connection. An idle connection holds no buffers.

use super::room::RoomWait;
use crate::codec::{self, Packet, Properties, Reason, Version, id};
use crate::failure::{Failure, Result};
use crate::system::Statistics;
use bytes::BytesMut;
use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tidelog_messaging::Session as Transport;
use tidelog_messaging::budget::{Account, Charge, SMALL_BYTES_MAX};
use tidelog_messaging::socket::UploadWatch;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::time::{Instant, timeout};

const READ_BYTES: usize = 32 << 10;
/// The buffer size that is not charged to the user, because it is part of the cost of an idle
/// connection.
const UNCHARGED_BYTES: usize = 1 << 10;
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

pub struct Socket {
    reader: Box<dyn AsyncRead + Send + Unpin>,
    writer: Box<dyn AsyncWrite + Send + Unpin>,
    input: BytesMut,
    /// The memory that is charged for the input. It changes only at the next read, so it also
    /// covers the packets that are being handled.
    input_charge: Charge,
    input_room: RoomWait,
    upload: UploadWatch,
    /// The deadline by which a large, incomplete packet must have grown.
    pub stalled_at: Option<Instant>,
    output: Vec<u8>,
    output_charge: Charge,
    written: usize,
    /// The position from which the output depends on session state that is not committed yet.
    held_from: Option<usize>,
    /// Whether a write has failed. The broker still reads the client's last packets after that.
    pub is_broken: bool,
    read_failure: Option<io::Error>,
    pub version: Version,
    /// The client's Maximum Packet Size.
    pub packet_bytes_max: usize,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    statistics: Arc<Statistics>,
}

impl Socket {
    pub fn new(
        reader: Box<dyn AsyncRead + Send + Unpin>,
        writer: Box<dyn AsyncWrite + Send + Unpin>,
        account: &Account,
        statistics: Arc<Statistics>,
    ) -> Socket {
        Socket {
            reader,
            writer,
            input: BytesMut::new(),
            input_charge: account.charge(),
            input_room: RoomWait::default(),
            upload: UploadWatch::default(),
            stalled_at: None,
            output: Vec::new(),
            output_charge: account.read_ahead(),
            written: 0,
            held_from: None,
            is_broken: false,
            read_failure: None,
            version: Version::V311,
            packet_bytes_max: 1 << 28,
            received_bytes: 0,
            sent_bytes: 0,
            statistics,
        }
    }

    /// Returns whether the broker has stopped reading, because the user has exceeded its memory or
    /// its quota of time.
    pub fn is_paused(&self) -> bool {
        self.input_room.is_waiting()
    }

    fn poll_input_room(&mut self, context: &mut Context) -> Poll<()> {
        if !self.is_paused() {
            // A small remainder is copied, because it would otherwise keep the whole buffer of the
            // earlier packets alive.
            if self.input.len() < self.input_charge.bytes() / 4 {
                self.input = BytesMut::from(&self.input[..]);
            }
            let bytes = match self.input.len() > READ_BYTES {
                true => self.input.capacity().max(self.input.len() + READ_BYTES),
                false => self.input.capacity().saturating_sub(UNCHARGED_BYTES),
            };
            let account = self.output_charge.account();
            let charge = &mut self.input_charge;
            if charge.resize_if_free(bytes) && (charge.is_overdrawn() || account.is_admitted()) {
                self.stalled_at = self.upload.deadline(self.input.len(), account);
                return Poll::Ready(());
            }
            let charge = std::mem::take(&mut self.input_charge);
            self.input_room.start(charge, bytes);
            self.upload.restart();
            self.stalled_at = None;
        }
        if let Some(charge) = ready!(self.input_room.poll(context)) {
            self.input_charge = charge;
        }
        Poll::Ready(())
    }

    fn poll_read(&mut self, context: &mut Context) -> Poll<bool> {
        let mut space = [MaybeUninit::uninit(); READ_BYTES];
        let mut buffer = ReadBuf::uninit(&mut space);
        let result = ready!(Pin::new(&mut self.reader).poll_read(context, &mut buffer));
        self.input.extend_from_slice(buffer.filled());
        self.received_bytes += buffer.filled().len() as u64;
        self.statistics
            .bytes_received
            .fetch_add(buffer.filled().len() as u64, Relaxed);
        self.read_failure = result.err();
        Poll::Ready(self.read_failure.is_none() && !buffer.filled().is_empty())
    }

    pub fn log_read_failure(&self, transport: &dyn Transport) {
        if let Some(error) = &self.read_failure {
            transport.log_read_failure(error);
        }
    }

    /// Reads more input, and yields `false` if the input has ended.
    pub fn poll_fill(&mut self, context: &mut Context) -> Poll<bool> {
        ready!(self.poll_input_room(context));
        let is_open = ready!(self.poll_read(context));
        let bytes = self.input.capacity().saturating_sub(UNCHARGED_BYTES);
        self.input_charge.set(bytes.max(self.input_charge.bytes()));
        Poll::Ready(is_open)
    }

    pub async fn fill(&mut self) -> bool {
        poll_fn(|context| self.poll_fill(context)).await
    }

    pub fn first_byte(&self) -> Option<u8> {
        self.input.first().copied()
    }

    pub fn packet(&mut self, bytes_max: usize) -> Result<Option<Packet>> {
        let packet = codec::decode(&mut self.input, self.version, bytes_max);
        if self.input.is_empty() {
            self.input = BytesMut::new();
        }
        if let Ok(Some(packet)) = &packet {
            self.statistics.packets_received.fetch_add(1, Relaxed);
            if matches!(packet, Packet::Publish(_)) {
                self.statistics.publishes_received.fetch_add(1, Relaxed);
            }
        }
        packet.map_err(|reason| match reason {
            Reason::TOO_LARGE => Failure::new(
                reason,
                format!("a packet exceeds {bytes_max} bytes (mqtt.packet.max.bytes), or has too many parts"),
            ),
            _ => Failure::new(reason, "a packet is invalid"),
        })
    }

    /// Queues the packet, unless it is too large for the client. Returns whether it was queued.
    pub fn send(&mut self, packet: &Packet) -> bool {
        let start = self.output.len();
        packet.encode(self.version, &mut self.output);
        let fits = self.output.len() - start <= self.packet_bytes_max;
        if fits {
            self.statistics.packets_sent.fetch_add(1, Relaxed);
            if matches!(packet, Packet::Publish(_)) {
                self.statistics.publishes_sent.fetch_add(1, Relaxed);
            }
        } else {
            self.output.truncate(start);
        }
        if self.output.capacity() > UNCHARGED_BYTES {
            self.output_charge.set(self.output.capacity());
        }
        fits
    }

    /// Queues a packet with `text` as its reason string, or without the string if the packet cannot
    /// carry it.
    pub fn send_explained(&mut self, text: &str, packet: impl Fn(Properties) -> Packet) {
        let mut properties = Properties::default();
        properties.add_text(id::REASON_STRING, text);
        if !(codec::is_text(text) && self.send(&packet(properties))) {
            self.send(&packet(Properties::default()));
        }
    }

    pub fn queued_bytes(&self) -> usize {
        self.output.len()
    }

    /// Holds back the packets that are queued from now on, until the session is saved.
    pub fn hold(&mut self) {
        self.held_from.get_or_insert(self.output.len());
    }

    pub fn is_held(&self) -> bool {
        self.held_from.is_some()
    }

    pub fn release_held(&mut self) {
        self.held_from = None;
    }

    pub fn discard_held(&mut self) {
        self.output
            .truncate(self.held_from.take().unwrap_or(usize::MAX));
    }

    /// Writes the queued output, and returns `Ready` when none is left.
    pub fn poll_flush(&mut self, context: &mut Context) -> Poll<()> {
        assert!(
            !self.is_held(),
            "output is written only after its state is saved"
        );
        self.is_broken = self.is_broken || ready!(self.poll_write(context)).is_err();
        (self.output, self.written) = (Vec::new(), 0);
        self.output_charge.set(0);
        Poll::Ready(())
    }

    fn poll_write(&mut self, context: &mut Context) -> Poll<io::Result<()>> {
        while self.written < self.output.len() {
            let count = ready!(
                Pin::new(&mut self.writer).poll_write(context, &self.output[self.written..])
            )?;
            if count == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            if self.written / SMALL_BYTES_MAX < (self.written + count) / SMALL_BYTES_MAX {
                self.output_charge.account().record_progress();
            }
            self.written += count;
            self.sent_bytes += count as u64;
            self.statistics.bytes_sent.fetch_add(count as u64, Relaxed);
        }
        Pin::new(&mut self.writer).poll_flush(context)
    }

    /// Flushes the output and closes the socket. It reads until the client closes too, because
    /// unread input would reset the connection, and the client could then lose the last packets.
    pub async fn close(mut self) {
        (self.input, self.input_room) = (BytesMut::new(), RoomWait::default());
        self.input_charge.set(0);
        let is_reclaimed = self.output_charge.account().close_reason().is_some();
        if is_reclaimed && self.output.len() > SMALL_BYTES_MAX {
            return;
        }
        let closed = async {
            poll_fn(|context| self.poll_flush(context)).await;
            let _ = self.writer.shutdown().await;
            while poll_fn(|context| self.poll_read(context)).await {
                self.input = BytesMut::new();
            }
        };
        let _ = timeout(CLOSE_TIMEOUT, closed).await;
    }
}
