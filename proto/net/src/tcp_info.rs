//! Reads `struct tcp_info` of `linux/tcp.h`, of which the C library declares only the oldest fields.

use crate::platform;
use std::os::fd::RawFd;
use std::time::Duration;

// The offsets of the fields, in bytes.
const RETRANSMITS: usize = 2;
const PROBES: usize = 3;
const OPTIONS: usize = 5;
const LAST_DATA_SENT: usize = 44;
const LAST_ACK_RECV: usize = 56;
const RTT: usize = 68;
const TOTAL_RETRANS: usize = 100;
const BYTES_ACKED: usize = 120;
const DATA_SEGS_OUT: usize = 156;
/// Exists since Linux 4.19.
const DSACK_DUPS: usize = 216;
const INFO_BYTES: usize = DSACK_DUPS + 4;
const TCPI_OPT_SACK: u8 = 2;

/// What the kernel has counted for the sending side of a connection. The counters wrap around.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TcpCounters {
    /// The segments with data, including retransmissions.
    pub sent_segments: u32,
    /// The retransmissions, except those that the receiver has reported as duplicates (RFC 2883). Such
    /// a report lowers the counter.
    pub lost_segments: u32,
    pub acknowledged_bytes: u64,
    /// The smoothed round-trip time.
    pub round_trip: Duration,
}

pub struct TcpInfo {
    bytes: [u8; INFO_BYTES],
    is_complete: bool,
}

impl TcpInfo {
    /// `None` unless `socket` is an open TCP socket on Linux.
    pub fn of(socket: RawFd) -> Option<TcpInfo> {
        let mut bytes = [0; INFO_BYTES];
        let is_complete = platform::tcp_info(socket, &mut bytes)? == INFO_BYTES;
        Some(TcpInfo { bytes, is_complete })
    }

    fn field(&self, offset: usize) -> u32 {
        u32::from_ne_bytes(std::array::from_fn(|byte| self.bytes[offset + byte]))
    }

    pub fn counters(&self) -> TcpCounters {
        // A delayed acknowledgement causes a retransmission too, which only the receiver's report reveals.
        let reports_duplicates = self.is_complete && self.bytes[OPTIONS] & TCPI_OPT_SACK != 0;
        TcpCounters {
            sent_segments: self.field(DATA_SEGS_OUT),
            lost_segments: match reports_duplicates {
                true => self
                    .field(TOTAL_RETRANS)
                    .wrapping_sub(self.field(DSACK_DUPS)),
                false => 0,
            },
            acknowledged_bytes: u64::from_ne_bytes(std::array::from_fn(|byte| {
                self.bytes[BYTES_ACKED + byte]
            })),
            round_trip: Duration::from_micros(self.field(RTT).into()),
        }
    }

    /// Whether the other side has sent nothing for `limit`, although the kernel has repeated data or
    /// probes. A program that merely does not read still responds to both.
    pub fn has_vanished(&self, limit: Duration) -> bool {
        let silent_ms = self.field(LAST_ACK_RECV);
        let ignores_data = self.bytes[RETRANSMITS] >= 3 && self.field(LAST_DATA_SENT) < silent_ms;
        u128::from(silent_ms) >= limit.as_millis() && (ignores_data || self.bytes[PROBES] >= 3)
    }
}
