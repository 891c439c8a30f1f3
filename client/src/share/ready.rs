//! The queue of fetched jobs, and the callers that wait for them.

use super::in_flight::LockPolicy;
use super::job::Job;
use crate::error::{Error, Result};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Notify;

/// Shared by the engine and the callers that take jobs.
#[derive(Debug, Default)]
pub(super) struct Ready {
    state: Mutex<State>,
    /// Notified when a job or an error is available.
    available: Notify,
    /// Wakes the engine.
    pub wake: Arc<Notify>,
    closing: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    jobs: VecDeque<Job>,
    /// The number of jobs that callers are waiting for. It is decremented atomically with taking a
    /// job; otherwise an extra record could be fetched and released unused, wasting a delivery
    /// attempt.
    demand: usize,
    /// The error to report to the next caller.
    failure: Option<Error>,
    ended: bool,
}

/// Registers a caller's demand for this many jobs until it is dropped.
#[derive(Debug)]
struct Demand<'a>(&'a Ready, usize);

impl Demand<'_> {
    /// Withdraws the demand while the state is already locked.
    fn end(mut self, state: &mut State) {
        state.demand -= std::mem::take(&mut self.1);
    }
}

impl Drop for Demand<'_> {
    fn drop(&mut self) {
        if self.1 > 0 {
            self.0.state.lock().demand -= self.1;
        }
    }
}

impl Ready {
    /// Waits for the next job, for a caller with capacity for `count` jobs. Cancel safe.
    pub(super) async fn next(&self, count: usize) -> Result<Job> {
        let mut demand = None;
        loop {
            let available = self.available.notified();
            if let Some(next) = self.take(&mut demand) {
                return next;
            }
            if demand.is_none() {
                self.state.lock().demand += count;
                demand = Some(Demand(self, count));
                self.wake.notify_one();
            }
            available.await;
        }
    }

    fn take(&self, demand: &mut Option<Demand<'_>>) -> Option<Result<Job>> {
        let mut state = self.state.lock();
        loop {
            if state.ended || self.is_closing() {
                return Some(Err(Error::Closed));
            }
            if let Some(failure) = state.failure.take() {
                return Some(Err(failure));
            }
            let job = state.jobs.pop_front()?;
            let left = state.jobs.len();
            // Skip a job whose lock has been lost; its record is redelivered.
            if job.set_lock_policy(LockPolicy::Manual) {
                if let Some(demand) = demand.take() {
                    demand.end(&mut state);
                }
                drop(state);
                if left > 0 {
                    self.available.notify_one();
                }
                // It may be time to fetch more.
                self.wake.notify_one();
                return Some(Ok(job));
            }
        }
    }

    pub(super) fn put(&self, jobs: Vec<Job>) {
        if !jobs.is_empty() {
            let mut state = self.state.lock();
            state.failure = None;
            state.jobs.extend(jobs);
            drop(state);
            self.available.notify_one();
        }
    }

    /// Reports an error to the next caller.
    pub(super) fn fail(&self, error: Error) {
        self.state.lock().failure = Some(error);
        self.available.notify_one();
    }

    /// Returns the number of jobs that callers are waiting for, and the number queued.
    pub(super) fn demand(&self) -> (usize, usize) {
        let state = self.state.lock();
        (state.demand, state.jobs.len())
    }

    pub(super) fn close(&self) {
        self.closing.store(true, Ordering::Relaxed);
        self.available.notify_waiters();
        self.wake.notify_one();
    }

    pub(super) fn is_closing(&self) -> bool {
        self.closing.load(Ordering::Relaxed)
    }

    /// Drops the jobs that the application has not taken; the session is about to close.
    pub(super) fn clear(&self) {
        let jobs = std::mem::take(&mut self.state.lock().jobs);
        jobs.into_iter().for_each(Job::leave_unattempted);
    }

    /// Marks the queue as finished.
    pub(super) fn end(&self) {
        self.state.lock().ended = true;
        self.available.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::ConsumerRecord;
    use crate::share::ShareConfig;
    use crate::share::job::SharedSession;
    use tokio::time::Instant;
    use uuid::Uuid;

    fn job() -> Job {
        let hook = ShareConfig::new("g").hook;
        let session = Arc::new(SharedSession::new(Arc::default(), hook));
        let key = (Uuid::from_u128(7), 0);
        let delivery_id = session
            .in_flight
            .lock()
            .acquire(&"t".into(), key, 0, Instant::now());
        let record = ConsumerRecord {
            topic: "t".into(),
            partition: 0,
            offset: 0,
            timestamp_ms: -1,
            key: None,
            value: None,
            headers: Vec::new(),
        };
        Job::new(record, 1, session, (key, 0, delivery_id))
    }

    #[tokio::test(start_paused = true)]
    async fn taking_a_job_withdraws_the_demand() {
        let ready = Ready::default();
        ready.state.lock().demand = 3;
        let mut demand = Some(Demand(&ready, 3));
        assert!(ready.take(&mut demand).is_none());
        assert_eq!(ready.demand(), (3, 0));
        ready.put(vec![job()]);
        assert_eq!(ready.demand(), (3, 1));
        let taken = ready.take(&mut demand);
        // The engine may read the demand at this point, before the caller resumes.
        assert_eq!(ready.demand(), (0, 0));
        assert!(taken.is_some_and(|job| job.is_ok()) && demand.is_none());
    }
}
