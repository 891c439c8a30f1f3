//! The worker tasks shared by all Raft groups of a broker.
//!
//! A group has no task of its own: the thread that posts an event handles it directly
//! ([`super::events`]). Longer work is queued here for a few tasks that run while the queue is
//! non-empty, so that many groups share one wake-up.

use crate::group::RaftGroup;
use crate::tasks;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use tokio::runtime::Handle;

/// Maximum concurrent workers. Each may block on the disk.
const WORKERS_MAX: usize = 8;
/// A worker yields after this many work items.
const YIELD_AFTER: usize = 16;

/// A work item for a group. The reference is weak because groups own their workers.
pub enum Work {
    /// Drain the group's inbox.
    Events(Weak<RaftGroup>),
    /// Apply the group's committed entries.
    Apply(Weak<RaftGroup>),
}

impl Work {
    fn run(self) {
        match self {
            Work::Events(group) => {
                if let Some(group) = group.upgrade() {
                    group.drain_inbox();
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
}

impl Workers {
    /// Workers run on the current tokio runtime.
    pub fn new() -> Arc<Workers> {
        Arc::new(Workers {
            queue: Mutex::default(),
            runtime: Handle::current(),
        })
    }

    /// Queues work, from any thread.
    pub fn push(self: &Arc<Self>, work: Work) {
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
