//! The worker tasks shared by all Raft groups of a broker.
//!
//! A group has no task of its own: the thread that posts an event handles it directly
//! ([`super::events`]). Longer work is queued here for a few tasks that run while the queue is
//! non-empty, so that many groups share one wake-up. Work that may block on the disk goes to
//! [`DiskThreads`] instead.

use super::disk_threads::DiskThreads;
use crate::group::RaftGroup;
use crate::host::Host;
use crate::tasks;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use tokio::runtime::Handle;

/// Maximum concurrent worker tasks, and maximum disk threads.
const WORKERS_MAX: usize = 8;
/// A worker yields after this many work items.
const YIELD_AFTER: usize = 16;

/// A work item for a group. The reference is weak because groups own their workers.
pub enum Work {
    /// Drain the group's inbox.
    Events(Weak<RaftGroup>),
    /// Write the group's staged entries, and apply the committed ones.
    Apply(Weak<RaftGroup>),
    /// Like `Apply`, for entries that no client waits for.
    DeferredApply(Weak<RaftGroup>),
}

impl Work {
    fn run(self) {
        match self {
            Work::Events(group) => {
                if let Some(group) = group.upgrade() {
                    group.drain_inbox();
                }
            }
            Work::DeferredApply(group) => {
                if let Some(group) = group.upgrade() {
                    group.apply_deferred();
                }
            }
            Work::Apply(group) => {
                if let Some(group) = group.upgrade() {
                    group.apply();
                }
            }
        }
    }
}

#[derive(Default)]
struct Queue {
    pending: VecDeque<Work>,
    workers: usize,
}

pub struct Workers {
    queue: Mutex<Queue>,
    runtime: Handle,
    /// `None` in the simulation, which has only one thread.
    disk_threads: Option<DiskThreads<Work>>,
}

impl Workers {
    /// Workers run on the current tokio runtime.
    ///
    /// # Errors
    /// Fails if the disk threads cannot be started.
    pub fn start(host: &Host) -> std::io::Result<Arc<Workers>> {
        let runtime = Handle::current();
        let count = runtime.metrics().num_workers().clamp(2, WORKERS_MAX);
        let run = move |work: Work| {
            let _context = runtime.enter();
            work.run();
        };
        Ok(Arc::new(Workers {
            queue: Mutex::default(),
            runtime: Handle::current(),
            disk_threads: match host {
                Host::System => Some(DiskThreads::start(count, run)?),
                Host::Simulated(_) => None,
            },
        }))
    }

    /// Queues work, from any thread.
    pub fn push(self: &Arc<Self>, work: Work) {
        match (&self.disk_threads, &work) {
            (Some(threads), Work::Apply(_)) => threads.push(work),
            (Some(threads), Work::DeferredApply(_)) => threads.defer(work),
            _ => self.push_to_runtime(work),
        }
    }

    fn push_to_runtime(self: &Arc<Self>, work: Work) {
        let needs_one_more = {
            let mut queue = self.queue.lock();
            queue.pending.push_back(work);
            let more = queue.workers < queue.pending.len().min(WORKERS_MAX);
            queue.workers += usize::from(more);
            more
        };
        if needs_one_more {
            self.runtime.spawn(self.clone().run_worker());
        }
    }

    /// Spawns a separate task, from any thread.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(tasks::erased(task));
    }

    async fn run_worker(self: Arc<Self>) {
        loop {
            for _ in 0..YIELD_AFTER {
                let next = {
                    let mut queue = self.queue.lock();
                    let next = queue.pending.pop_front();
                    if next.is_none() {
                        queue.workers -= 1;
                    }
                    next
                };
                match next {
                    None => return,
                    Some(work) => work.run(),
                }
            }
            tokio::task::yield_now().await;
        }
    }
}
