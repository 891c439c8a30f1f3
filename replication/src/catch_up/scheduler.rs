//! Decides which replica of this broker sends the next request for batches.
//!
//! The most urgent replica with the fewest bytes left takes the whole [`Window`] of its source, so the
//! replicas finish one after another. A replica that returns for the records written meanwhile has few
//! bytes left, and so keeps its place.

use super::progress::Backlogs;
use super::window::Window;
use crate::ids::BrokerId;
use crate::transport::throttle::Throttle;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tidelog_storage::ids::GroupId;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout};

/// A read occupies at least this much of a window, which bounds the number of reads.
const READ_COST_MIN: usize = 16 << 10;
/// A window that was unused for this long starts again, because the line may have changed.
const WINDOW_EXPIRY: Duration = Duration::from_secs(30);
/// The longest time between two checks of a throttle.
pub const PAUSE_MAX: Duration = Duration::from_millis(250);

/// From the most urgent to the least.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    /// The partition commits nothing without this replica.
    Majority,
    Voter,
    /// Only learners are throttled.
    Learner,
}

/// The order in which replicas are served.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    pub urgency: Urgency,
    pub remaining_bytes: u64,
    pub group: GroupId,
}

/// A copy that is about to take more space on this broker's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CopyNeed {
    pub group: GroupId,
    pub remaining_bytes: u64,
    pub is_learner: bool,
    /// The replica is a voter that has lost its data.
    pub is_rebuild: bool,
    /// The partition commits nothing without this replica.
    pub is_urgent: bool,
}

/// Returns whether a copy may continue. It must not block.
pub type SpaceCheck = Box<dyn Fn(&CopyNeed) -> bool + Send + Sync>;

struct Waiter {
    wanted_bytes: usize,
    granted: oneshot::Sender<Permit>,
}

/// The copies from one peer.
#[derive(Default)]
struct Lane {
    window: Window,
    used_bytes: usize,
    used_at: Option<Instant>,
    waiting: BTreeMap<Rank, Waiter>,
    /// The source's throttle holds back the learners until then.
    paused_until: Option<Instant>,
}

#[derive(Default)]
pub struct Scheduler {
    /// The limit of all windows together.
    memory_bytes: usize,
    lanes: Mutex<BTreeMap<BrokerId, Lane>>,
    /// Notified when a throttle holds back a read.
    paused: Notify,
    pub receive_throttle: Throttle,
    pub send_throttle: Throttle,
    pub backlogs: Mutex<Backlogs>,
    pub space_check: OnceLock<SpaceCheck>,
}

/// A place in the queue for one read. Dropping it leaves the queue.
pub struct Ticket {
    scheduler: Arc<Scheduler>,
    source: BrokerId,
    rank: Rank,
    granted: oneshot::Receiver<Permit>,
}

impl Ticket {
    /// May be cancelled and repeated, until it has returned.
    pub async fn permit(&mut self) -> Permit {
        match (&mut self.granted).await {
            Ok(permit) => permit,
            // A successor of this replica has taken the place.
            Err(_) => std::future::pending().await,
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.scheduler
            .with_lane(self.source, |lane| lane.waiting.remove(&self.rank));
    }
}

/// One read's part of a window, from its request until its batches are written.
pub struct Permit {
    scheduler: Arc<Scheduler>,
    source: BrokerId,
    granted_at: Instant,
    pub is_throttled: bool,
    pub max_bytes: usize,
    pub expected_bytes: usize,
    /// To be set when the reply arrives.
    pub received_bytes: usize,
}

impl Drop for Permit {
    fn drop(&mut self) {
        let (scheduler, expected, received) =
            (&self.scheduler, self.expected_bytes, self.received_bytes);
        if self.is_throttled {
            scheduler.receive_throttle.correct(expected, received);
        }
        scheduler.with_lane(self.source, |lane| {
            lane.used_bytes -= expected.max(READ_COST_MIN);
            if received > 0 {
                lane.window.record_read(received, self.granted_at.elapsed());
            }
        });
        scheduler.dispatch();
    }
}

impl Scheduler {
    pub fn new(memory_bytes: usize) -> Arc<Scheduler> {
        Arc::new(Scheduler {
            memory_bytes,
            ..Scheduler::default()
        })
    }

    fn with_lane<T>(&self, source: BrokerId, change: impl FnOnce(&mut Lane) -> T) -> T {
        let (mut lanes, now) = (self.lanes.lock(), Instant::now());
        let lane = lanes.entry(source).or_default();
        if lane
            .used_at
            .replace(now)
            .is_some_and(|at| now - at > WINDOW_EXPIRY)
        {
            lane.window = Window::default();
        }
        change(lane)
    }

    /// Queues a read of up to `wanted_bytes`. A replica has one ticket at a time.
    pub fn enqueue(self: &Arc<Self>, source: BrokerId, rank: Rank, wanted_bytes: usize) -> Ticket {
        let (granted, receiver) = oneshot::channel();
        self.with_lane(source, |lane| {
            lane.waiting.insert(
                rank,
                Waiter {
                    wanted_bytes,
                    granted,
                },
            )
        });
        self.dispatch();
        Ticket {
            scheduler: self.clone(),
            source,
            rank,
            granted: receiver,
        }
    }

    pub fn record_round_trip(&self, source: BrokerId, took: Duration) {
        self.with_lane(source, |lane| lane.window.record_round_trip(took));
    }

    /// Records that the throttle of `source` has postponed a read.
    pub fn pause_learners(&self, source: BrokerId, pause: Duration) {
        let until = Instant::now() + pause.min(PAUSE_MAX);
        self.with_lane(source, |lane| lane.paused_until = Some(until));
    }

    /// Resumes the reads that a throttle has held back.
    pub async fn run(self: Arc<Self>) {
        loop {
            match self.grant_all() {
                Some(pause) => drop(timeout(pause.min(PAUSE_MAX), self.paused.notified()).await),
                None => self.paused.notified().await,
            }
        }
    }

    fn dispatch(self: &Arc<Self>) {
        if self.grant_all().is_some() {
            self.paused.notify_one();
        }
    }

    /// Returns the time after which a throttle allows the next read, if one holds any back.
    fn grant_all(self: &Arc<Self>) -> Option<Duration> {
        loop {
            match self.grant_next() {
                // If the ticket is gone, dropping the permit frees its bytes.
                Ok((waiter, permit)) => drop(waiter.granted.send(permit)),
                Err(pause) => {
                    return pause
                        .inspect(|_| self.backlogs.lock().throttled_at = Some(Instant::now()));
                }
            }
        }
    }

    fn grant_next(self: &Arc<Self>) -> Result<(Waiter, Permit), Option<Duration>> {
        let (mut lanes, now) = (self.lanes.lock(), Instant::now());
        let first_of = |lane: &Lane| lane.waiting.keys().next().copied();
        // The peers may share one line, so the others then send one read at a time.
        let has_outage = lanes
            .values()
            .filter_map(first_of)
            .any(|rank| rank.urgency == Urgency::Majority);
        let has_memory =
            lanes.values().map(|lane| lane.used_bytes).sum::<usize>() < self.memory_bytes;
        let candidates = lanes.iter_mut().filter_map(|(source, lane)| {
            let rank = first_of(lane)?;
            let may_overlap = has_memory && (!has_outage || rank.urgency == Urgency::Majority);
            let has_space =
                lane.used_bytes == 0 || may_overlap && lane.used_bytes < lane.window.bytes();
            let pause = match rank.urgency {
                Urgency::Learner => self
                    .receive_throttle
                    .delay()
                    .max(lane.paused_until.unwrap_or(now) - now),
                _ => Duration::ZERO,
            };
            has_space.then_some((pause, rank, *source, lane))
        });
        let (pause, rank, source, lane) = candidates
            .min_by_key(|(pause, rank, ..)| (*pause, *rank))
            .ok_or(None)?;
        if !pause.is_zero() {
            return Err(Some(pause));
        }
        let waiter = lane.waiting.remove(&rank).ok_or(None)?;
        let (is_throttled, mut max_bytes) =
            (rank.urgency == Urgency::Learner, lane.window.read_bytes());
        if is_throttled {
            max_bytes = max_bytes.min(self.receive_throttle.burst_bytes());
            self.receive_throttle
                .charge(max_bytes.min(waiter.wanted_bytes));
        }
        let expected_bytes = max_bytes.min(waiter.wanted_bytes);
        lane.used_bytes += expected_bytes.max(READ_COST_MIN);
        let permit = Permit {
            scheduler: self.clone(),
            source,
            granted_at: now,
            is_throttled,
            max_bytes,
            expected_bytes,
            received_bytes: 0,
        };
        Ok((waiter, permit))
    }
}

#[cfg(test)]
mod tests {
    use super::Urgency::{Learner, Majority, Voter};
    use super::*;
    use futures_util::FutureExt as _;

    fn enqueue(
        scheduler: &Arc<Scheduler>,
        source: i32,
        urgency: Urgency,
        remaining_bytes: u64,
    ) -> Ticket {
        let rank = Rank {
            urgency,
            remaining_bytes,
            group: GroupId(remaining_bytes),
        };
        scheduler.enqueue(BrokerId(source), rank, usize::MAX)
    }

    fn fill(scheduler: &Arc<Scheduler>, source: i32, urgency: Urgency) -> Vec<Permit> {
        std::iter::from_fn(|| {
            enqueue(scheduler, source, urgency, 0)
                .permit()
                .now_or_never()
        })
        .collect()
    }

    #[tokio::test(start_paused = true)]
    async fn the_most_urgent_replica_with_the_fewest_bytes_reads_next() {
        let scheduler = Scheduler::new(usize::MAX);
        let mut permits = fill(&scheduler, 1, Voter);
        let ranks = [(Learner, 1), (Voter, 3), (Voter, 2), (Majority, 4)];
        let mut tickets =
            Vec::from(ranks.map(|(urgency, bytes)| enqueue(&scheduler, 1, urgency, bytes)));
        assert_eq!(fill(&scheduler, 2, Voter).len(), 1);
        while let Some(mut next) = tickets.pop() {
            assert!(next.permit().now_or_never().is_none());
            permits.pop();
            permits.push(next.permit().now_or_never().unwrap());
        }
        assert_eq!(fill(&scheduler, 2, Voter).len(), 2);
        // A permit that was granted but never taken is returned too.
        let abandoned = enqueue(&scheduler, 1, Voter, 1);
        drop((permits, abandoned));
        assert_eq!(fill(&scheduler, 1, Voter).len(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_throttle_holds_back_only_learners_and_only_until_it_is_removed() {
        let scheduler = Scheduler::new(usize::MAX);
        tokio::spawn(scheduler.clone().run());
        scheduler.receive_throttle.set_rate(Some(1_000));
        fill(&scheduler, 1, Learner)[0].received_bytes = 1 << 20;
        let mut learner = enqueue(&scheduler, 1, Learner, 1);
        assert!(
            timeout(Duration::from_secs(60), learner.permit())
                .await
                .is_err()
        );
        assert_eq!(fill(&scheduler, 1, Voter).len(), 2);
        scheduler.receive_throttle.set_rate(None);
        assert!(timeout(2 * PAUSE_MAX, learner.permit()).await.is_ok());
    }
}
