//! Keeps the times of batches with `LogAppendTime` from decreasing.
//!
//! A batch gets its time when it arrives. Others overtake it while it is decompressed or its
//! transaction is verified, and the previous leader's clock may have been ahead.

use super::{Appended, Partition, Proposal, Role};
use bytes::{Bytes, BytesMut};
use tidelog_storage::batch::{BatchHeader, set_max_timestamp};
use tidelog_values::clock::now_ms;

/// A time that is further ahead of the clock is not continued, because it would suspend retention.
const LEAD_MAX_MS: i64 = 10_000;
/// How far a new leader looks back, past transaction markers, for the last append time.
const LOOK_BACK_OFFSETS: usize = 64;

#[derive(Default)]
pub(crate) struct AppendClock {
    /// The leader epoch for which `last_ms` covers the batches of earlier leaders.
    epoch: Option<i32>,
    last_ms: i64,
}

impl AppendClock {
    fn advance(&mut self, arrived_ms: i64, now_ms: impl FnOnce() -> i64) -> i64 {
        if arrived_ms >= self.last_ms || self.last_ms > now_ms() + LEAD_MAX_MS {
            self.last_ms = arrived_ms;
        }
        self.last_ms
    }
}

impl Partition {
    /// Calls `propose` with the batch. If the batch has an append time, it is first raised to that of
    /// the previous batch, and is reported in [`Appended::append_time_ms`].
    pub fn in_time_order(
        &self,
        header: &BatchHeader,
        mut batch: Bytes,
        propose: impl FnOnce(&BatchHeader, Bytes) -> Proposal,
    ) -> Proposal {
        if !header.is_log_append_time() {
            return propose(header, batch);
        }
        // The lock gives the batches their times in the order of their proposals.
        let mut clock = self.append_clock.lock();
        if let Role::Leader { epoch, ready } = self.role()
            && clock.epoch != Some(epoch)
        {
            clock.last_ms = clock.last_ms.max(self.last_append_time_ms().unwrap_or(0));
            clock.epoch = ready.then_some(epoch);
        }
        let (mut header, time_ms) = (*header, clock.advance(header.max_timestamp, now_ms));
        if time_ms != header.max_timestamp {
            let mut raised = BytesMut::from(batch);
            set_max_timestamp(&mut raised, time_ms);
            header =
                BatchHeader::parse(&raised).expect("only the time and the checksum have changed");
            batch = raised.freeze();
        }
        let proposal = propose(&header, batch);
        drop(clock);
        Box::pin(async move {
            Ok(Appended {
                append_time_ms: Some(time_ms),
                ..proposal.await?
            })
        })
    }

    /// The append time of the batch at `offset`, if it is in the local log and has one.
    pub fn append_time_at(&self, offset: i64) -> Option<i64> {
        let header = self.header_at(offset)?;
        header.is_log_append_time().then_some(header.max_timestamp)
    }

    fn last_append_time_ms(&self) -> Option<i64> {
        let offsets = (0..self.log.log_end_offset()).rev().take(LOOK_BACK_OFFSETS);
        let last = offsets
            .map_while(|at| self.header_at(at))
            .find(|header| !header.is_control())?;
        last.is_log_append_time().then_some(last.max_timestamp)
    }

    fn header_at(&self, offset: i64) -> Option<BatchHeader> {
        let read = self
            .log
            .read(offset, self.log.log_end_offset(), 0, true)
            .ok()?;
        BatchHeader::parse(read.slices.first()?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_decrease_only_if_the_clock_is_far_behind() {
        let mut clock = AppendClock::default();
        assert_eq!(clock.advance(50_000, || 50_000), 50_000);
        assert_eq!(clock.advance(1, || 50_001), 50_000, "an overtaken batch");
        assert_eq!(clock.advance(40_000, || 40_000), 50_000);
        assert_eq!(clock.advance(39_999, || 39_999), 39_999);
    }
}
