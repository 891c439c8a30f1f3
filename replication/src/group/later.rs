//! Delayed actions for Raft groups, without one timer per group.
//!
//! There are only a few distinct delays. Timers with the same delay expire in the order in which
//! they were set, so one queue and one sleeping task per delay serve thousands of groups.

use crate::group::Group;
use crate::ids::BrokerId;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until};

/// The available delays.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Delay {
    Short,
    Middle,
    Long,
}

impl Delay {
    const ALL: [Delay; 3] = [Delay::Short, Delay::Middle, Delay::Long];

    pub const fn time(self) -> Duration {
        match self {
            Delay::Short => Duration::from_millis(50),
            Delay::Middle => Duration::from_millis(400),
            Delay::Long => Duration::from_millis(2000),
        }
    }
}

/// The action to take when a timer expires.
pub enum Due {
    /// Send the commit index to followers.
    Commits,
    /// Retry a follower that rejected a request.
    AskAgain(BrokerId),
}

#[derive(Default)]
struct Line {
    waiting: Mutex<VecDeque<(Instant, Weak<Group>, Due)>>,
    begun: Notify,
}

#[derive(Default)]
pub struct Later([Line; 3]);

impl Later {
    pub fn push(&self, group: Weak<Group>, delay: Delay, due: Due) {
        let line = &self.0[delay as usize];
        let at = Instant::now() + delay.time();
        let mut waiting = line.waiting.lock();
        waiting.push_back((at, group, due));
        if waiting.len() == 1 {
            line.begun.notify_one();
        }
    }

    /// Spawns the tasks that deliver expired timers to their groups, until `stop`.
    pub fn start(self: &Arc<Self>, stop: &watch::Receiver<bool>) {
        for delay in Delay::ALL {
            let (later, mut stop) = (self.clone(), stop.clone());
            tokio::spawn(async move {
                tokio::select! {
                    () = later.0[delay as usize].run(delay) => {}
                    _ = stop.wait_for(|stopped| *stopped) => {}
                }
            });
        }
    }
}

impl Line {
    async fn run(&self, delay: Delay) {
        // Coalesce timers that expire close together: one wake-up for many groups.
        let together = delay.time() / 10;
        loop {
            let first = self.waiting.lock().front().map(|(at, ..)| *at);
            let Some(first) = first else {
                self.begun.notified().await;
                continue;
            };
            sleep_until(first + together).await;
            let now = Instant::now();
            loop {
                let next = self.waiting.lock().pop_front_if(|(at, ..)| *at <= now);
                let Some((_, group, due)) = next else { break };
                if let Some(group) = group.upgrade() {
                    group.is_due(due);
                }
                tokio::task::consume_budget().await;
            }
            let mut waiting = self.waiting.lock();
            if waiting.is_empty() {
                waiting.shrink_to(64);
            }
        }
    }
}
