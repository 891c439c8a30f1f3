//! A FIFO queue of the members that wait for records. New records wake the first member, and the
//! next one only if records remain. So a record costs as much with 200 members as with one.
//!
//! A share partition may also [acquire records early](super::early_acquire) for the first member.

use super::early_acquire::EarlyAcquisition;
use super::{DeferredAck, FetchLimits, SharePartition};
use crate::shares::acquired::SessionHandle;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Weak};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// A waiting member and its fetch limits.
pub struct WaitingMember {
    pub member: Arc<str>,
    pub session: SessionHandle,
    pub limits: FetchLimits,
    /// Deferred acknowledgements to flush before the member gets a response.
    pub deferred_acks: Vec<DeferredAck>,
}

/// One member's wait, shared by the wait queues of all share partitions that it fetches from.
pub(super) struct Waiter {
    pub waiting: WaitingMember,
    notify: Arc<Notify>,
    /// [`CHECKING`], [`WAITING`], [`CLAIMED`] or [`TIMED_OUT`].
    state: AtomicU8,
    acquisition: Mutex<Option<EarlyAcquisition>>,
}

/// The member is checking its share partitions. It may acquire records there, so nothing is
/// acquired early for it.
const CHECKING: u8 = 0;
/// The member is blocked until it is woken.
const WAITING: u8 = 1;
/// One share partition has claimed the member. The others skip to the next waiter.
const CLAIMED: u8 = 2;
/// The wait has timed out.
const TIMED_OUT: u8 = 3;

impl Waiter {
    /// Returns false if another share partition has claimed the waiter or it has timed out.
    fn claim(&self) -> bool {
        // The order matters, because the member may start waiting in between.
        self.transition(CHECKING, CLAIMED) || self.transition(WAITING, CLAIMED)
    }

    fn transition(&self, from: u8, to: u8) -> bool {
        let changed = self
            .state
            .compare_exchange(from, to, Ordering::AcqRel, Ordering::Acquire);
        changed.is_ok()
    }

    /// Wakes the member, which must have been claimed.
    pub fn wake(&self, acquisition: Option<EarlyAcquisition>) {
        *self.acquisition.lock() = acquisition;
        self.notify.notify_one();
    }
}

/// The members that wait for one share partition.
#[derive(Default)]
pub struct WaitQueue(Mutex<VecDeque<Weak<Waiter>>>);

impl WaitQueue {
    fn join(&self, waiter: &Arc<Waiter>) {
        let mut entries = self.0.lock();
        // Prune finished waiters. On a busy share partition, most entries are finished.
        if entries.len() >= 16 && entries.len().is_power_of_two() {
            entries.retain(|waiter| waiter.strong_count() > 0);
        }
        entries.push_back(Arc::downgrade(waiter));
    }

    /// Whether any member is blocked and so eligible for an early acquisition.
    pub fn has_blocked_waiter(&self) -> bool {
        let entries = self.0.lock();
        let mut waiters = entries.iter().filter_map(Weak::upgrade);
        waiters.any(|waiter| waiter.state.load(Ordering::Acquire) == WAITING)
    }

    /// Claims the first blocked member. The caller must [wake](Waiter::wake) it.
    pub fn claim(&self) -> Option<Arc<Waiter>> {
        let mut entries = self.0.lock();
        while entries
            .front()
            .is_some_and(|waiter| waiter.strong_count() == 0)
        {
            entries.pop_front();
        }
        let mut waiters = entries.iter().filter_map(Weak::upgrade);
        waiters.find(|waiter| waiter.transition(WAITING, CLAIMED))
    }

    fn next(&self) -> Option<Arc<Waiter>> {
        let mut entries = self.0.lock();
        loop {
            let waiter = entries.pop_front()?.upgrade();
            if let Some(waiter) = waiter.filter(|waiter| waiter.claim()) {
                return Some(waiter);
            }
        }
    }

    /// Wakes the first waiter.
    pub fn wake_one(&self) {
        if let Some(waiter) = self.next() {
            waiter.wake(None);
        }
    }

    pub fn wake_all(&self) {
        while let Some(waiter) = self.next() {
            waiter.wake(None);
        }
    }
}

/// A member's registration in several wait queues. If it is dropped after a wake-up without the
/// member having rechecked all share partitions, the wake-up is passed on.
pub struct WaitRegistration {
    waiter: Arc<Waiter>,
    queues: Vec<Arc<SharePartition>>,
}

impl WaitRegistration {
    /// Call this before checking the share partitions, so that no later record is missed. A
    /// `selective` member may decline available records, so it is notified of every change and
    /// takes no place in the wait queues.
    pub fn join<'a>(
        queues: impl Iterator<Item = &'a Arc<SharePartition>>,
        waiting: WaitingMember,
        selective: bool,
    ) -> WaitRegistration {
        let waiter = Arc::new(Waiter {
            waiting,
            notify: Arc::default(),
            state: AtomicU8::new(CHECKING),
            acquisition: Mutex::default(),
        });
        let mut joined = Vec::new();
        for queue in queues {
            if selective {
                queue.notify_on_change(&waiter.notify);
            } else {
                queue.wait_queue.join(&waiter);
                joined.push(queue.clone());
            }
        }
        WaitRegistration {
            waiter,
            queues: joined,
        }
    }

    /// Waits until records may be available, or until `deadline`. Returns the early acquisition, if
    /// any. None is made after this returns.
    pub async fn wait(&self, deadline: Instant) -> Option<EarlyAcquisition> {
        let notify = &self.waiter.notify;
        self.waiter.transition(CHECKING, WAITING);
        let was_woken = timeout_at(deadline, notify.notified()).await.is_ok();
        if !was_woken && !self.waiter.transition(WAITING, TIMED_OUT) {
            // A share partition has claimed the waiter and is about to wake it.
            notify.notified().await;
        }
        self.waiter.acquisition.lock().take()
    }

    /// Deregisters without passing the wake-up on, because the member has rechecked all share
    /// partitions.
    pub fn leave(mut self) {
        self.queues.clear();
    }
}

impl Drop for WaitRegistration {
    fn drop(&mut self) {
        if self.waiter.state.load(Ordering::Acquire) == CLAIMED {
            self.queues
                .iter()
                .for_each(|queue| queue.wake_if_available());
        }
    }
}
