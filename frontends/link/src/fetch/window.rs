//! Sizes the fetches from one broker of the source by the rate of its earlier responses.
//!
//! A fetch needs the offsets at which the previous one has ended, so the line is idle for one round
//! trip between them. Large responses make that rare. Small ones let partitions take turns, and lose
//! little when a connection breaks.

use super::requests::FetchLimits;
use std::time::Duration;

/// The time that a full response should take.
const RESPONSE_TIME: Duration = Duration::from_secs(3);
const BYTES_MIN: usize = 256 << 10;
const BYTES_MAX: usize = 16 << 20;
/// The window grows to at most this multiple of a response, whose rate may be that of a burst.
const GROWTH_MAX: usize = 4;
/// The smallest share of one partition.
const PARTITION_BYTES_MIN: usize = 2 << 20;
/// Apache Kafka fills a response with the start of a batch, which is fetched again. The window is at
/// least this multiple of those bytes.
const TRUNCATED_FACTOR: usize = 10;
/// Under a throttle, a second's bytes are spread over this many fetches.
const THROTTLED_FETCHES: u64 = 4;

/// The size of a response.
#[derive(Debug, Clone, Copy, Default)]
pub struct ResponseSize {
    pub bytes: usize,
    truncated_bytes: usize,
    /// The partitions that may have been limited by their share, or by the size of the response.
    backlogs: usize,
}

impl ResponseSize {
    /// Adds a partition's records, of which `truncated_bytes` belong to an incomplete batch.
    pub fn add(&mut self, bytes: usize, truncated_bytes: usize) {
        self.bytes += bytes;
        self.truncated_bytes += truncated_bytes;
        self.backlogs += usize::from(bytes > PARTITION_BYTES_MIN / 2);
    }

    /// Adds a partition that has records for which the response had no space.
    pub fn add_omitted(&mut self) {
        self.backlogs += 1;
    }
}

#[derive(Debug)]
pub struct Window {
    bytes: usize,
    backlogs: usize,
}

impl Default for Window {
    fn default() -> Window {
        Window {
            bytes: BYTES_MIN,
            backlogs: 0,
        }
    }
}

impl Window {
    /// `throttle` is in bytes per second, and 0 if there is none.
    pub fn limits(&self, throttle: u64) -> FetchLimits {
        let bytes = match throttle {
            0 => self.bytes,
            rate => (rate / THROTTLED_FETCHES).clamp(1, self.bytes as u64) as usize,
        };
        let share = bytes / self.backlogs.max(1);
        FetchLimits {
            response_bytes: bytes as i32,
            partition_bytes: share.max(PARTITION_BYTES_MIN).min(bytes) as i32,
        }
    }

    pub fn record(&mut self, response: ResponseSize, took: Duration) {
        let factor = RESPONSE_TIME.div_duration_f64(took).min(GROWTH_MAX as f64);
        let fitting = (response.bytes as f64 * factor) as usize;
        // A quick response may be small only because the source had no more records.
        let bytes = match took < RESPONSE_TIME {
            true => self.bytes.max(fitting),
            false => fitting,
        };
        let bytes = bytes.max(response.truncated_bytes * TRUNCATED_FACTOR);
        self.bytes = bytes.clamp(BYTES_MIN, BYTES_MAX);
        self.backlogs = response.backlogs;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Fetches a backlog for a while. Returns the bytes and the seconds of the last response.
    fn settle(window: &mut Window, partitions: usize, rate: f64, round_trip: f64) -> (f64, f64) {
        let mut last = (0.0, 0.0);
        for _ in 0..20 {
            let (limits, mut size) = (window.limits(0), ResponseSize::default());
            for _ in 0..partitions {
                let left = limits.response_bytes as usize - size.bytes;
                size.add(left.min(limits.partition_bytes as usize), 0);
            }
            last = (size.bytes as f64, round_trip + size.bytes as f64 / rate);
            window.record(size, Duration::from_secs_f64(last.1));
        }
        last
    }

    #[test]
    fn a_fast_line_keeps_its_window_while_idle_and_obeys_a_throttle_at_once() {
        let mut window = Window::default();
        settle(&mut window, 1, 125e6, 0.06);
        window.record(ResponseSize::default(), Duration::from_millis(560));
        assert_eq!(window.limits(0).partition_bytes, 16 << 20);
        assert_eq!(window.limits(4_000).response_bytes, 1_000);
    }

    #[test]
    fn partitions_with_a_backlog_share_the_window() {
        let (mut window, mut size) = (Window::default(), ResponseSize::default());
        size.add(BYTES_MAX, 0);
        (0..3).for_each(|_| size.add_omitted());
        window.record(size, RESPONSE_TIME);
        assert_eq!(window.limits(0).partition_bytes, 4 << 20);
    }

    #[test]
    fn truncated_batches_stay_a_small_part_of_the_responses() {
        let (mut window, mut size) = (Window::default(), ResponseSize::default());
        size.add(BYTES_MIN, 100_000);
        window.record(size, RESPONSE_TIME * 2);
        assert_eq!(window.limits(0).response_bytes, 1_000_000);
    }

    proptest! {
        #[test]
        fn the_window_follows_a_changing_line(
            lines in prop::collection::vec((1..50_usize, 1e5..5e6_f64, 0.0..0.3_f64), 1..5),
        ) {
            let mut window = Window::default();
            for (partitions, rate, round_trip) in lines {
                let (bytes, seconds) = settle(&mut window, partitions, rate, round_trip);
                prop_assert!(bytes / seconds >= 0.8 * rate);
                prop_assert!(seconds <= 2.0 * RESPONSE_TIME.as_secs_f64());
            }
        }
    }
}
