//! Checks a peer and each connection to it, at every heartbeat.

use super::{Connection, Peer};
use crate::connectivity::PathState;
use crate::ids::BrokerId;
use crate::transport::outbox::Outbox;
use crate::transport::probes::{Verdict, Watchdog, large_probe, notice};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tidelog_net::{SocketHandle, Stream, TcpCounters, Watched};
use tidelog_proto_peer::peer::{Probe, message::Body};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// A path that delivers this much in one sample loses packets only because it is full, for example behind
/// a policer. It would be as full for any other leader.
const CONGESTED_BYTES: u64 = 1 << 20;
const UNSENT_BYTES_MIN: u64 = 128 << 10;

/// One outgoing connection. Dropping it closes the connection.
pub(super) struct Channel {
    pub outbox: Arc<Outbox>,
    socket: SocketHandle,
    /// How often bytes were received, and the same at the last check.
    reads: Arc<AtomicU64>,
    checked_reads: u64,
    /// The kernel accepts no more bytes while it has this many that it has not sent.
    unsent_bytes_max: u64,
    watchdog: Watchdog,
    /// The counters at the last sample.
    sampled: TcpCounters,
}

impl Channel {
    pub fn new(stream: &Stream, outbox: Arc<Outbox>) -> io::Result<Channel> {
        Ok(Channel {
            outbox,
            socket: stream.handle()?,
            reads: Arc::default(),
            checked_reads: 0,
            unsent_bytes_max: 0,
            watchdog: Watchdog::default(),
            sampled: TcpCounters::default(),
        })
    }

    /// Wraps the stream from which this connection is read.
    pub fn watch<S>(&self, stream: S) -> Watched<S> {
        let reads = self.reads.clone();
        Watched::new(stream, move || {
            reads.fetch_add(1, Ordering::Relaxed);
        })
    }

    pub fn reads(&self) -> u64 {
        self.reads.load(Ordering::Relaxed)
    }

    /// Keeps the backlog of a slow line in the outbox, where the groups take turns.
    fn limit_unsent(&mut self, bytes_per_sample: u64) {
        let bytes = (bytes_per_sample / 16).clamp(UNSENT_BYTES_MIN, 1 << 30);
        if std::mem::replace(&mut self.unsent_bytes_max, bytes) != bytes {
            self.socket.limit_unsent(bytes as u32);
        }
    }

    /// Probes the connection if that is due. Returns whether it has stalled.
    fn check(&mut self, counted: Duration, suspicion: Duration) -> bool {
        let reads = self.reads();
        let has_received = std::mem::replace(&mut self.checked_reads, reads) != reads;
        let verdict = self.watchdog.check(has_received, counted, suspicion);
        if verdict == Verdict::Probe {
            self.outbox.push(notice(Body::Probe(Probe::default())));
        }
        verdict == Verdict::Stalled
    }

    /// The segments since the last sample. Retransmissions that have led to nothing are left out, because
    /// they mean an outage or a stall, which is judged by itself.
    fn sample(&mut self) -> TcpCounters {
        let now = self.socket.counters();
        let before = std::mem::replace(&mut self.sampled, now);
        let lost = now
            .lost_segments
            .wrapping_sub(before.lost_segments)
            .cast_signed()
            .max(0)
            .cast_unsigned();
        match now
            .acknowledged_bytes
            .wrapping_sub(before.acknowledged_bytes)
        {
            0 => TcpCounters::default(),
            acknowledged_bytes => TcpCounters {
                acknowledged_bytes,
                sent_segments: now.sent_segments.wrapping_sub(before.sent_segments),
                lost_segments: lost,
                ..now
            },
        }
    }
}

impl Drop for Channel {
    fn drop(&mut self) {
        self.outbox.close();
    }
}

impl Connection {
    fn bulk_channels(&mut self) -> impl Iterator<Item = &mut Channel> {
        std::iter::once(&mut self.bulk).chain(&mut self.extra)
    }

    /// Adapts the bulk connections to their load. Returns the segments of all connections since the
    /// last sample.
    fn sample(&mut self) -> TcpCounters {
        self.pool.sample(std::mem::take(&mut self.unsampled));
        if !self.pool.has_extra() {
            self.extra = Vec::new();
        }
        let (mut total, mut bulk_bytes) = (self.control.sample(), 0);
        for channel in self.bulk_channels() {
            let sample = channel.sample();
            channel.limit_unsent(sample.acknowledged_bytes);
            bulk_bytes += sample.acknowledged_bytes;
            total.sent_segments += sample.sent_segments;
            total.lost_segments += sample.lost_segments;
        }
        if bulk_bytes >= CONGESTED_BYTES {
            total.lost_segments = 0;
        }
        total
    }
}

/// The state of the path to one peer.
#[derive(Debug, Clone, Copy)]
pub struct PeerMetrics {
    pub peer: BrokerId,
    pub state: PathState,
    /// The share of the recent segments that was lost, from 0 to 1.
    pub loss_ratio: f64,
    /// Zero without a direct connection.
    pub round_trip: Duration,
    /// How often the connections were opened.
    pub connections: u64,
    /// How often they were closed because one had stalled.
    pub stalls: u64,
}

impl Peer {
    /// Returns true if the peer is newly suspected. `counted` is the time since the last check during
    /// which this process was running.
    pub(crate) fn check_liveness(&self, counted: Duration, suspicion: Duration) -> bool {
        if self.is_connected() {
            self.liveness.record_connection();
        }
        let is_suspected = self.liveness.check(counted, suspicion);
        if is_suspected && !self.is_heard() {
            // In-flight requests to a hung peer would otherwise wait forever.
            self.disconnect();
        }
        is_suspected
    }

    /// Probes all connections, and samples their losses. If one has stalled, closes all and returns
    /// its name.
    pub(crate) fn check_connections(
        &self,
        counted: Duration,
        suspicion: Duration,
    ) -> Option<&'static str> {
        let mut locked = self.connection.lock();
        let connection = locked.as_mut()?;
        let is_direct = connection.via.is_none();
        connection.unsampled += counted;
        if connection.unsampled >= SAMPLE_INTERVAL && is_direct {
            let sample = connection.sample();
            self.losses
                .lock()
                .record(sample.sent_segments, sample.lost_segments);
        }
        let control = connection
            .control
            .check(counted, suspicion)
            .then_some("gRPC");
        let bulk = connection
            .bulk_channels()
            .any(|c| c.check(counted, suspicion));
        let stalled = control.or(bulk.then_some("bulk"))?;
        *locked = None;
        self.stalls.fetch_add(1, Ordering::Relaxed);
        if is_direct {
            self.losses.lock().record_stall();
        }
        Some(stalled)
    }

    /// Whether the bulk connection's probe has just become overdue, which is the first sign of a stall.
    pub(crate) fn take_overdue_probe(&self) -> bool {
        let mut connection = self.connection.lock();
        connection
            .as_mut()
            .is_some_and(|c| c.bulk.watchdog.take_overdue())
    }

    /// Makes the bulk connection stall if its path drops full-sized packets. Little traffic would not
    /// reveal that.
    pub(crate) fn verify_path(&self) {
        if let Some(connection) = self.connection.lock().as_mut() {
            connection.use_bulk().push(notice(large_probe()));
            connection.bulk.watchdog.hurry();
        }
    }

    pub fn path_state(&self) -> PathState {
        if !self.is_alive() {
            PathState::Down
        } else if self.is_tunnelled.load(Ordering::Acquire) {
            PathState::Tunnelled
        } else {
            self.losses.lock().state()
        }
    }

    pub fn metrics(&self) -> PeerMetrics {
        let round_trip = self
            .connection
            .lock()
            .as_ref()
            .map(|c| c.bulk.sampled.round_trip);
        let loss_ratio = self.losses.lock().ratio();
        PeerMetrics {
            peer: self.id,
            state: self.path_state(),
            loss_ratio,
            round_trip: round_trip.unwrap_or_default(),
            connections: self.connections.load(Ordering::Relaxed),
            stalls: self.stalls.load(Ordering::Relaxed),
        }
    }
}
