//! Decides when the journal checkpoints all groups.
//!
//! Only *work* makes a checkpoint due: the bytes that the journal has made durable, without those
//! that the checkpoint itself has written. An idle journal therefore stays idle.

use super::FILES_PER_CHECKPOINT;
use std::time::{Duration, Instant};

/// The pause after a checkpoint, as a multiple of its duration, and the bound of that pause.
const PAUSE_FACTOR: u32 = 4;
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// When the next checkpoint should begin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Due {
    Now,
    At(Instant),
    AfterMoreWork,
}

/// How much the journal needs the files that a checkpoint would release.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need {
    #[default]
    Routine,
    /// The next file cannot be prepared.
    ShortOfSpace,
    /// The writer is waiting for a file.
    OutOfSpace,
}

/// The state of the journal's files.
#[derive(Debug, Clone, Copy)]
pub struct Demand {
    pub need: Need,
    pub full_files: u64,
    /// The bytes that justify the syncs of a checkpoint.
    pub interval_bytes: u64,
}

/// The bytes since a checkpoint began.
#[derive(Debug, Clone, Copy, Default)]
struct Period {
    work_bytes: u64,
    checkpoint_bytes: u64,
}

#[derive(Debug)]
pub struct Schedule {
    file_bytes: u64,
    /// The full files that end a pause. It is at least [`FILES_PER_CHECKPOINT`].
    pub files_max: u64,
    /// Since the last complete checkpoint began.
    last: Period,
    running: Option<Period>,
    paused_until: Option<Instant>,
}

impl Schedule {
    pub fn new(file_bytes: u64) -> Schedule {
        Schedule {
            file_bytes,
            files_max: FILES_PER_CHECKPOINT,
            last: Period::default(),
            running: None,
            paused_until: None,
        }
    }

    /// Records `bytes` that have become durable, of which `checkpoint_bytes` are checkpoints. Those
    /// that single groups take for their own reasons count as work.
    pub fn record(&mut self, mut bytes: u64, checkpoint_bytes: u64) {
        if let Some(running) = &mut self.running {
            bytes -= checkpoint_bytes;
            running.checkpoint_bytes += checkpoint_bytes;
            running.work_bytes += bytes;
        }
        self.last.work_bytes += bytes;
    }

    pub fn begin(&mut self) {
        self.running = Some(Period::default());
    }

    pub fn end(&mut self, is_complete: bool) {
        self.last = self
            .running
            .take()
            .filter(|_| is_complete)
            .unwrap_or(self.last);
    }

    /// Starts the pause after a checkpoint that ran from `began` until `now`.
    pub fn pause(&mut self, began: Instant, now: Instant) {
        self.paused_until = Some(now + PAUSE_MAX.min((now - began) * PAUSE_FACTOR));
    }

    /// Whether the work is within what a volume of the documented size must hold.
    pub fn is_within_budget(&self) -> bool {
        self.last.work_bytes < FILES_PER_CHECKPOINT * self.file_bytes
    }

    /// Whether checkpoints do not keep up with the work.
    pub fn is_lagging(&self) -> bool {
        self.last.work_bytes >= (self.files_max + 2) * self.file_bytes
    }

    pub fn due(&self, demand: Demand, now: Instant) -> Due {
        let Demand {
            need,
            full_files,
            interval_bytes,
        } = demand;
        // A large checkpoint fills files itself, and another one would only fill them again.
        let small_bytes = match need {
            // The files may be small then. The first checkpoint still releases those of earlier runs.
            Need::ShortOfSpace if self.paused_until.is_some() => 0,
            _ => self.file_bytes / 4,
        };
        let lacks_work = self.is_within_budget()
            && self.last.checkpoint_bytes > self.last.work_bytes.max(small_bytes);
        if full_files == 0 || lacks_work && need < Need::OutOfSpace {
            return Due::AfterMoreWork;
        }
        if need > Need::Routine || full_files >= self.files_max {
            return Due::Now;
        }
        if full_files < FILES_PER_CHECKPOINT && full_files * self.file_bytes < interval_bytes {
            return Due::AfterMoreWork;
        }
        self.paused_until
            .filter(|end| *end > now)
            .map_or(Due::Now, Due::At)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: u64 = 1_000;

    fn demand(need: Need, full_files: u64) -> Demand {
        Demand {
            need,
            full_files,
            interval_bytes: 0,
        }
    }

    #[test]
    fn a_large_checkpoint_is_repeated_only_after_as_much_work() {
        let now = Instant::now();
        for (files, work_files) in [(2, 2), (9, FILES_PER_CHECKPOINT)] {
            let mut schedule = Schedule::new(FILE);
            schedule.begin();
            schedule.record(files * FILE, files * FILE);
            schedule.end(true);
            schedule.record(work_files * FILE - 1, 0);
            let due = [Need::Routine, Need::ShortOfSpace, Need::OutOfSpace]
                .map(|need| schedule.due(demand(need, files), now));
            assert_eq!(due, [Due::AfterMoreWork, Due::AfterMoreWork, Due::Now]);
            assert!(!schedule.is_lagging());
            schedule.record(1, 1);
            assert_eq!(schedule.due(demand(Need::Routine, files), now), Due::Now);
        }
    }

    #[test]
    fn a_slow_checkpoint_is_followed_by_a_pause_as_far_as_the_files_allow() {
        let mut schedule = Schedule::new(FILE);
        schedule.files_max = 12;
        let began = Instant::now();
        let now = began + Duration::from_secs(2);
        schedule.pause(began, now);
        let end = now + PAUSE_MAX;
        assert_eq!(schedule.due(demand(Need::Routine, 11), now), Due::At(end));
        assert_eq!(schedule.due(demand(Need::Routine, 1), end), Due::Now);
        assert_eq!(schedule.due(demand(Need::Routine, 12), now), Due::Now);
        assert_eq!(schedule.due(demand(Need::ShortOfSpace, 1), now), Due::Now);
    }
}
