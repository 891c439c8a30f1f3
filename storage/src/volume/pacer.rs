//! Decides when work that no producer waits for may use the volume.
//!
//! Every transfer is charged to one budget, which is a little below the volume's bandwidth, so
//! that no queue builds up in the device. Commits never wait. The other work waits until the budget
//! covers what has been charged, but is guaranteed a share of the bandwidth.

use std::time::{Duration, Instant};

/// The share of the bandwidth that paced work fills up to.
const BUDGET_SHARE: f64 = 0.8;
/// The same while the volume receives the copy of a voter. The copy gains on its leader only with
/// what the live load leaves, so unused bandwidth prolongs it out of proportion. The budget
/// exceeds the estimate, so that the device always has a short queue.
const COPY_BUDGET_SHARE: f64 = 1.15;
/// A copy counts for this long after its last write, which bridges the gap between two replicas.
const COPY_ACTIVE_FOR: Duration = Duration::from_secs(2);
/// The share of the bandwidth that any work gets, however busy the volume is.
const GUARANTEED_SHARE: f64 = 0.15;
/// Write-back also gets this multiple of the journal's rate, with which it must keep up.
const WRITE_BACK_FACTOR: f64 = 1.5;
/// Older charges are forgiven, so that paced work resumes soon after a burst of commits.
const DEBT_MAX: Duration = Duration::from_millis(100);
/// Unused budget is kept for this long, which makes up for late wake-ups.
const CREDIT_MAX: Duration = Duration::from_millis(4);
/// Work is paced while more urgent work has used the volume within this time.
const ACTIVE_FOR: Duration = Duration::from_millis(500);

/// The urgency of a transfer, from the highest to the lowest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Priority {
    /// An acknowledgement waits for it.
    Commit,
    /// It writes journaled records to their segments, and must keep up with the journal.
    WriteBack,
    /// Compaction, the copy of a replica, a cold read, or the preparation of a journal file.
    Background,
}

impl Priority {
    pub const COUNT: usize = 3;
}

/// The budget of one volume.
#[derive(Debug, Default)]
pub struct Pacer {
    /// The time at which the budget covers all charges.
    paid_until: Option<Instant>,
    /// For each priority, the time at which its guaranteed share covers its own charges.
    guaranteed_at: [Option<Instant>; Priority::COUNT],
    last_active: [Option<Instant>; Priority::COUNT],
    /// The bytes per second that the journal writes to this volume.
    pub journal_load: f64,
    /// When the copy of a replica last wrote to this volume.
    pub last_copy: Option<Instant>,
}

impl Pacer {
    pub fn has_copy(&self, now: Instant) -> bool {
        self.last_copy
            .is_some_and(|at| now.saturating_duration_since(at) < COPY_ACTIVE_FOR)
    }

    /// Whether more urgent work than `priority` has used the volume recently.
    pub fn is_contended(&self, priority: Priority, now: Instant) -> bool {
        let mut more_urgent = self.last_active[..priority as usize].iter().flatten();
        more_urgent.any(|at| now.saturating_duration_since(*at) < ACTIVE_FOR)
    }

    /// Whether any work has used the volume recently.
    pub fn is_busy(&self, now: Instant) -> bool {
        let mut all = self.last_active.iter().flatten();
        all.any(|at| now.saturating_duration_since(*at) < ACTIVE_FOR)
    }

    /// How long work of `priority` must wait at `now`.
    pub fn delay(&self, priority: Priority, now: Instant) -> Duration {
        let turn = self.paid_until.min(self.guaranteed_at[priority as usize]);
        let turn = turn.filter(|_| self.is_contended(priority, now));
        turn.map_or(Duration::ZERO, |at| at.saturating_duration_since(now))
    }

    /// Charges a transfer. `bandwidth` is in bytes per second; nothing waits while it is unknown.
    pub fn charge(&mut self, priority: Priority, bytes: u64, bandwidth: Option<f64>, now: Instant) {
        self.last_active[priority as usize] = Some(now);
        let Some(bandwidth) = bandwidth else {
            return;
        };
        let at_share = |share: f64| Duration::from_secs_f64(bytes as f64 / (bandwidth * share));
        let earliest = now.checked_sub(CREDIT_MAX).unwrap_or(now);
        let from = self.paid_until.unwrap_or(earliest);
        let budget = match self.has_copy(now) {
            true => COPY_BUDGET_SHARE,
            false => BUDGET_SHARE,
        };
        self.paid_until = Some(from.clamp(earliest, now + DEBT_MAX) + at_share(budget));
        let needed = match priority {
            Priority::WriteBack => WRITE_BACK_FACTOR * self.journal_load / bandwidth,
            _ => 0.0,
        };
        self.guaranteed_at[priority as usize] = Some(now + at_share(needed.max(GUARANTEED_SHARE)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BANDWIDTH: f64 = 25e6;
    const STEP_BYTES: u64 = 250_000;

    /// The percentage of the bandwidth that work of `priority` gets beside commits, which take
    /// `commit_percent`.
    fn percent_beside(priority: Priority, commit_percent: u64) -> u64 {
        let (mut pacer, start, mut steps) = (Pacer::default(), Instant::now(), 0);
        pacer.journal_load = 10e6;
        for tick in 0..100_000 {
            let now = start + Duration::from_micros(100 * tick);
            if tick % 50 == 0 {
                let bytes = 1_250 * commit_percent;
                pacer.charge(Priority::Commit, bytes, Some(BANDWIDTH), now);
            }
            if pacer.delay(priority, now).is_zero() {
                pacer.charge(priority, STEP_BYTES, Some(BANDWIDTH), now);
                steps += 1;
            }
        }
        (steps as f64 / 10.0).round() as u64
    }

    #[test]
    fn background_work_takes_what_commits_leave() {
        assert_eq!(percent_beside(Priority::Background, 1), 79);
        assert_eq!(percent_beside(Priority::Background, 30), 50);
    }

    #[test]
    fn the_budget_is_larger_only_while_a_replica_is_copied() {
        let start = Instant::now();
        for (later, bytes_per_second) in
            [(Duration::ZERO, 28_750_000), (COPY_ACTIVE_FOR, 20_000_000)]
        {
            let (mut pacer, now) = (Pacer::default(), start + later);
            pacer.last_copy = Some(start);
            pacer.charge(Priority::Commit, 0, Some(BANDWIDTH), now);
            pacer.charge(Priority::Background, bytes_per_second, Some(BANDWIDTH), now);
            let delay = pacer.delay(Priority::Background, now);
            assert!((990..=1_000).contains(&delay.as_millis()), "{delay:?}");
        }
    }

    #[test]
    fn commits_cannot_starve_other_work() {
        assert_eq!(percent_beside(Priority::Background, 100), 15);
        assert_eq!(percent_beside(Priority::WriteBack, 100), 60);
    }

    #[test]
    fn work_waits_only_for_more_urgent_work_on_a_measured_volume() {
        let now = Instant::now();
        let waits = |other: Priority, bandwidth: Option<f64>, later: Duration| {
            let mut pacer = Pacer::default();
            pacer.charge(other, STEP_BYTES, bandwidth, now);
            pacer.charge(Priority::WriteBack, 1 << 30, bandwidth, now);
            !pacer.delay(Priority::WriteBack, now + later).is_zero()
        };
        assert!(waits(Priority::Commit, Some(BANDWIDTH), Duration::ZERO));
        assert!(!waits(Priority::Commit, Some(BANDWIDTH), ACTIVE_FOR));
        assert!(!waits(Priority::Commit, None, Duration::ZERO));
        assert!(!waits(
            Priority::Background,
            Some(BANDWIDTH),
            Duration::ZERO
        ));
    }
}
