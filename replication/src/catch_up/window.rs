//! The bytes that the copies from one peer may have requested and not yet written.
//!
//! The window grows while a read takes little more than a round trip, and shrinks when it waits in any
//! queue: of the source's disk, of the line or of the local disk. Live replication fills the same queues,
//! so copying yields to it, down to a minimum.

use super::request::READ_BYTES_MAX;
use std::time::Duration;

/// The time that a read may take beyond its round trip.
const QUEUE_TIME: Duration = Duration::from_millis(100);
/// A window below this size may take up to twice that time. Busy processors and disks delay even a lone
/// read, which a smaller window would not change.
const SMALL_WINDOW_BYTES: usize = 4 << 20;
const READ_BYTES_MIN: usize = 128 << 10;
pub const WINDOW_BYTES_MAX: usize = 16 << 20;

#[derive(Debug, Default)]
pub struct Window {
    bytes: usize,
    /// The shortest time in which the peer has replied.
    round_trip: Option<Duration>,
    /// The size of a recent batch that was larger than its read.
    batch_bytes: usize,
}

impl Window {
    /// At least two reads, so that the line and the disk work at the same time.
    pub fn bytes(&self) -> usize {
        self.bytes.max(2 * self.read_bytes()).min(WINDOW_BYTES_MAX)
    }

    /// The expected size of the reply to a full read.
    pub fn read_bytes(&self) -> usize {
        (self.bytes / 4)
            .clamp(READ_BYTES_MIN, READ_BYTES_MAX)
            .max(self.batch_bytes)
    }

    pub fn record_round_trip(&mut self, took: Duration) {
        self.round_trip = Some(self.round_trip.map_or(took, |shortest| shortest.min(took)));
    }

    /// Records that `bytes` were written, `took` after their request.
    pub fn record_read(&mut self, bytes: usize, took: Duration) {
        self.record_round_trip(took);
        self.batch_bytes = match bytes > self.read_bytes() {
            true => bytes,
            false => self.batch_bytes - self.batch_bytes / 16,
        };
        let patience = (2.0 - self.bytes as f64 / SMALL_WINDOW_BYTES as f64).max(1.0);
        let target = self.round_trip.unwrap_or_default() * 3 / 2 + QUEUE_TIME.mul_f64(patience);
        let gain = (1.0 - took.div_duration_f64(target)).max(-0.5);
        let adjusted = self
            .bytes
            .saturating_add_signed((bytes as f64 * gain) as isize);
        self.bytes = adjusted.clamp(2 * READ_BYTES_MIN, WINDOW_BYTES_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn the_window_fills_a_line_with_a_short_queue_and_yields_to_other_traffic(
            rates in prop::collection::vec(3e6..1e8_f64, 1..4),
            round_trip in 0.0..0.12_f64,
        ) {
            let mut window = Window::default();
            window.record_round_trip(Duration::from_secs_f64(round_trip));
            for rate in rates {
                for _ in 0..200 {
                    let unqueued = round_trip + window.read_bytes() as f64 / rate;
                    let took = unqueued.max(window.bytes() as f64 / rate);
                    window.record_read(window.read_bytes(), Duration::from_secs_f64(took));
                }
                let queued = window.bytes() as f64 / rate - round_trip;
                prop_assert!((0.02..0.26).contains(&queued), "{queued} s");
            }
            for _ in 0..200 {
                window.record_read(window.read_bytes(), Duration::from_secs(1));
            }
            prop_assert_eq!(window.bytes(), 2 * READ_BYTES_MIN);
        }
    }
}
