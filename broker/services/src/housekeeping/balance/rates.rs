//! The rates at which this broker's replicas are written.
//!
//! Followers measure them too, so that a partition's rate is still known after its leader changes.

use std::collections::HashMap;
use std::time::Duration;
use tidelog_replication::{GroupId, Node};
use tokio::time::Instant;

/// A rate covers between this many intervals and twice as many. A burst therefore ends in the rate
/// before it has lasted for [`super::history::Periods::load`].
const INTERVALS_PER_WINDOW: u32 = 10;

#[derive(Debug, Clone, Copy, Default)]
struct Window {
    bytes: u64,
    elapsed: Duration,
}

#[derive(Debug, Clone, Copy, Default)]
struct ReplicaRate {
    /// The log end offset at the last sample.
    end: i64,
    current: Window,
    previous: Window,
    /// The number of samples in `current`.
    samples: u32,
}

impl ReplicaRate {
    fn add(&mut self, bytes: u64, elapsed: Duration) {
        if self.samples == INTERVALS_PER_WINDOW {
            self.previous = std::mem::take(&mut self.current);
            self.samples = 0;
        }
        self.samples += 1;
        self.current.bytes += bytes;
        self.current.elapsed += elapsed;
    }

    fn bytes_per_second(&self) -> Option<u64> {
        let elapsed = self.current.elapsed + self.previous.elapsed;
        let bytes = (self.current.bytes + self.previous.bytes) as f64;
        (!elapsed.is_zero()).then(|| (bytes / elapsed.as_secs_f64()) as u64)
    }
}

#[derive(Default)]
pub struct WriteRates {
    sampled: Option<Instant>,
    replicas: HashMap<GroupId, ReplicaRate>,
}

impl WriteRates {
    /// Must be called once per interval.
    pub fn sample(&mut self, node: &Node) {
        let now = Instant::now();
        let elapsed = now - self.sampled.replace(now).unwrap_or(now);
        let known = std::mem::take(&mut self.replicas);
        for replica in node.partitions() {
            let (group, log) = (replica.spec().group, replica.log());
            let end = log.log_end_offset();
            let mut rate = known.get(&group).copied();
            if let Some(rate) = &mut rate {
                let written = (end > rate.end).then(|| log.bytes_behind(rate.end));
                rate.add(written.unwrap_or(0), elapsed);
            }
            let rate = rate.unwrap_or_default();
            self.replicas.insert(group, ReplicaRate { end, ..rate });
        }
    }

    /// `None` until the replica has been sampled twice.
    pub fn bytes_per_second(&self, group: GroupId) -> Option<u64> {
        self.replicas.get(&group)?.bytes_per_second()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_leaves_the_rate_after_twenty_intervals() {
        let (mut rate, second) = (ReplicaRate::default(), Duration::from_secs(1));
        assert_eq!(rate.bytes_per_second(), None);
        rate.add(2_100, second);
        (0..19).for_each(|_| rate.add(100, second));
        assert_eq!(rate.bytes_per_second(), Some(200));
        rate.add(100, second);
        assert_eq!(rate.bytes_per_second(), Some(100));
    }
}
