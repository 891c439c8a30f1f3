//! Delays the delivery of records to share groups on topics with `message.delay.ms`.
//!
//! A batch's maximum timestamp serves as its write time, so nothing is decompressed. That timestamp
//! may come from a producer's skewed clock, so a record never waits longer than the delay after the
//! leader first sees it in the log.

use tidelog_storage::batch::BatchHeader;

/// The delay state of one share partition.
#[derive(Debug, Default, Clone, Copy)]
pub struct Delay {
    /// The leader has seen all batches that start below this offset.
    seen_below: i64,
    /// The latest time at which the leader saw those batches.
    seen_ms: i64,
}

impl Delay {
    /// When `next` becomes due, in milliseconds since the Unix epoch, or `None` if it is due now.
    /// `next` is the first batch that has never been acquired, and `log_end` is the current log end
    /// offset.
    pub fn due_at(
        &mut self,
        next: &BatchHeader,
        log_end: i64,
        now_ms: i64,
        delay_ms: i64,
    ) -> Option<i64> {
        if delay_ms <= 0 || next.record_count == 0 || next.is_control() {
            return None;
        }
        let due_ms = |written_ms: i64| written_ms.saturating_add(delay_ms);
        if next.max_timestamp >= 0 && due_ms(next.max_timestamp) <= now_ms {
            return None;
        }
        if next.base_offset >= self.seen_below {
            *self = Delay {
                seen_below: log_end,
                seen_ms: now_ms,
            };
        }
        // This broker's clock may have moved backwards.
        self.seen_ms = self.seen_ms.min(now_ms);
        let written_ms = match next.max_timestamp {
            ..0 => self.seen_ms,
            timestamp => timestamp.min(self.seen_ms),
        };
        Some(due_ms(written_ms)).filter(|due_ms| *due_ms > now_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use tidelog_storage::batch::BatchBuilder;

    const DELAY_MS: i64 = 1000;

    fn batch(offset: i64, timestamp: i64) -> BatchHeader {
        let mut batch = BatchBuilder::new(offset, 0, timestamp, None);
        batch.push(b"", Some(b"job"));
        BatchHeader::parse(&batch.finish()).expect("a batch")
    }

    /// Simulates when each batch is delivered, given its write time and its producer's clock skew
    /// as `(written_ms, clock_ms)`. The share partition is polled when a batch arrives and at the
    /// due time that it reported.
    fn delivery_times(batches: &[(i64, i64)]) -> Vec<i64> {
        let mut delay = Delay::default();
        let (mut now, mut next, mut out) = (0, 0, Vec::new());
        while next < batches.len() {
            let arrived = batches.partition_point(|(written, _)| *written <= now);
            let mut wake = batches
                .get(arrived)
                .map_or(i64::MAX, |(written, _)| *written);
            while next < arrived {
                let (written, clock) = batches[next];
                let header = batch(next as i64, (written + clock).max(-1));
                match delay.due_at(&header, arrived as i64, now, DELAY_MS) {
                    None => {
                        out.push(now);
                        next += 1;
                    }
                    Some(due) => {
                        assert!(due > now, "due at {due} but withheld at {now}");
                        wake = wake.min(due);
                        break;
                    }
                }
            }
            now = wake;
        }
        out
    }

    proptest! {
        #[test]
        fn accurate_clocks_give_the_exact_delay(pauses in prop::collection::vec(0..700i64, 1..30)) {
            let mut now = 0;
            let batches: Vec<_> = pauses.iter().map(|pause| { now += pause; (now, 0) }).collect();
            let due: Vec<_> = batches.iter().map(|(written, _)| written + DELAY_MS).collect();
            prop_assert_eq!(delivery_times(&batches), due);
        }

        #[test]
        fn skewed_clocks_at_most_double_the_delay(
            batches in prop::collection::vec((0..700i64, prop_oneof![Just(0), 0..i64::MAX / 2, -5000..0i64]), 1..30),
        ) {
            let mut now = 0;
            let batches: Vec<_> = batches.iter().map(|(pause, clock)| { now += pause; (now, *clock) }).collect();
            for (out, (written, clock)) in delivery_times(&batches).iter().zip(&batches) {
                prop_assert!(*out <= written + 2 * DELAY_MS, "written at {written}, delivered at {out}");
                let early = *out < written + DELAY_MS;
                prop_assert!(!early || *clock < 0, "written at {written}, delivered at {out}");
            }
        }
    }

    #[test]
    fn a_clock_moving_backwards_does_not_extend_the_delay() {
        let mut delay = Delay::default();
        let next = batch(0, i64::MAX);
        assert_eq!(delay.due_at(&next, 1, 50_000, DELAY_MS), Some(51_000));
        assert_eq!(delay.due_at(&next, 1, 7_000, DELAY_MS), Some(8_000));
        assert_eq!(delay.due_at(&next, 1, 8_000, DELAY_MS), None);
    }

    #[test]
    fn empty_batches_and_undelayed_topics_are_due_at_once() {
        let mut delay = Delay::default();
        let next = batch(0, 7);
        assert_eq!(delay.due_at(&next, 1, 7, 0), None);
        let empty = BatchHeader {
            record_count: 0,
            max_timestamp: -1,
            ..next
        };
        assert_eq!(delay.due_at(&empty, 1, 7, DELAY_MS), None);
        assert_eq!(delay.due_at(&next, 1, 7, DELAY_MS), Some(1007));
    }
}
