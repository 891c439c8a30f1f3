//! A FIFO queue of the members that wait for records. New records wake the first member, and the
//! next one only if records remain. So a record costs as much with 200 members as with one.
//!
//! A share partition may also [acquire records early](super::ahead) for the first member.

use super::ahead::Given;
use super::{Appetite, Queue, Unwritten};
use crate::shares::in_hand::Reach;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Weak};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// A waiting member and its fetch limits.
pub struct Waiting {
    pub member: Arc<str>,
    pub reach: Reach,
    pub appetite: Appetite,
    /// Deferred acknowledgements to flush before the member gets a response.
    pub unwritten: Vec<Unwritten>,
}

/// One member's wait, shared by the wait queues of all share partitions that it fetches from.
pub(super) struct Turn {
    pub waiting: Waiting,
    comes: Arc<Notify>,
    /// [`CHECKING`], [`WAITING`], [`CLAIMED`] or [`TIMED_OUT`].
    state: AtomicU8,
    given: Mutex<Option<Given>>,
}

/// The member is checking its share partitions. It may acquire records there, so nothing is
/// acquired early for it.
const LOOKS: u8 = 0;
/// The member is blocked until it is woken.
const WAITS: u8 = 1;
/// One share partition has claimed the member. The others skip to the next waiter.
const CALLED: u8 = 2;
/// The wait has timed out.
const LEFT: u8 = 3;

impl Turn {
    /// Returns false if another share partition has claimed the waiter or it has timed out.
    fn claim(&self) -> bool {
        // The order matters, because the member may start waiting in between.
        self.change(LOOKS, CALLED) || self.change(WAITS, CALLED)
    }

    fn change(&self, from: u8, to: u8) -> bool {
        let changed = self
            .state
            .compare_exchange(from, to, Ordering::AcqRel, Ordering::Acquire);
        changed.is_ok()
    }

    /// Wakes the member, which must have been claimed.
    pub fn come(&self, given: Option<Given>) {
        *self.given.lock() = given;
        self.comes.notify_one();
    }
}

/// The members that wait for one share partition.
#[derive(Default)]
pub struct Line(Mutex<VecDeque<Weak<Turn>>>);

impl Line {
    fn join(&self, turn: &Arc<Turn>) {
        let mut line = self.0.lock();
        // Prune finished waiters. On a busy share partition, most entries are finished.
        if line.len() >= 16 && line.len().is_power_of_two() {
            line.retain(|turn| turn.strong_count() > 0);
        }
        line.push_back(Arc::downgrade(turn));
    }

    /// Whether any member is blocked and so eligible for an early acquisition.
    pub fn is_awaited(&self) -> bool {
        let line = self.0.lock();
        let mut turns = line.iter().filter_map(Weak::upgrade);
        turns.any(|turn| turn.state.load(Ordering::Acquire) == WAITS)
    }

    /// Claims the first blocked member. The caller must [wake](Turn::come) it.
    pub fn claim(&self) -> Option<Arc<Turn>> {
        let mut line = self.0.lock();
        while line.front().is_some_and(|turn| turn.strong_count() == 0) {
            line.pop_front();
        }
        let mut turns = line.iter().filter_map(Weak::upgrade);
        turns.find(|turn| turn.change(WAITS, CALLED))
    }

    fn next(&self) -> Option<Arc<Turn>> {
        let mut line = self.0.lock();
        loop {
            let turn = line.pop_front()?.upgrade();
            if let Some(turn) = turn.filter(|turn| turn.claim()) {
                return Some(turn);
            }
        }
    }

    /// Wakes the first waiter.
    pub fn call(&self) {
        if let Some(turn) = self.next() {
            turn.come(None);
        }
    }

    pub fn call_all(&self) {
        while let Some(turn) = self.next() {
            turn.come(None);
        }
    }
}

/// A member's registration in several wait queues. If it is dropped after a wake-up without the
/// member having rechecked all share partitions, the wake-up is passed on.
pub struct InLine {
    turn: Arc<Turn>,
    queues: Vec<Arc<Queue>>,
}

impl InLine {
    /// Call this before checking the share partitions, so that no later record is missed. A
    /// `selective` member may decline available records, so it is notified of every change and
    /// takes no place in the wait queues.
    pub fn join<'a>(
        queues: impl Iterator<Item = &'a Arc<Queue>>,
        waiting: Waiting,
        choosy: bool,
    ) -> InLine {
        let turn = Arc::new(Turn {
            waiting,
            comes: Arc::default(),
            state: AtomicU8::new(LOOKS),
            given: Mutex::default(),
        });
        let mut joined = Vec::new();
        for queue in queues {
            if choosy {
                queue.notify_on_change(&turn.comes);
            } else {
                queue.line.join(&turn);
                joined.push(queue.clone());
            }
        }
        InLine {
            turn,
            queues: joined,
        }
    }

    /// Waits until records may be available, or until `deadline`. Returns the early acquisition, if
    /// any. None is made after this returns.
    pub async fn called(&self, deadline: Instant) -> Option<Given> {
        let comes = &self.turn.comes;
        self.turn.change(LOOKS, WAITS);
        let was_called = timeout_at(deadline, comes.notified()).await.is_ok();
        if !was_called && !self.turn.change(WAITS, LEFT) {
            // A share partition has claimed the waiter and is about to wake it.
            comes.notified().await;
        }
        self.turn.given.lock().take()
    }

    /// Deregisters without passing the wake-up on, because the member has rechecked all share
    /// partitions.
    pub fn leave(mut self) {
        self.queues.clear();
    }
}

impl Drop for InLine {
    fn drop(&mut self) {
        if self.turn.state.load(Ordering::Acquire) == CALLED {
            self.queues.iter().for_each(|queue| queue.offer());
        }
    }
}
