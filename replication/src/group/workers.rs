//! The tasks that all groups of a broker share.
//!
//! A group has no task of its own: whoever brings it something does at once what follows from that
//! ([`crate::group::events`]). What may take longer waits here, and is done by a few tasks that run as long
//! as there is something: many groups cost one wake-up.

use crate::group::Group;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use tokio::runtime::Handle;

/// Tasks at a time. Each may wait for the disk.
const WORKERS_MAX: usize = 8;
/// After so many pieces of work a task lets others run.
const IN_A_ROW: usize = 16;

/// What a group has to have done. Groups know of their workers, who must not keep them.
pub enum Work {
    /// Go on with what has come.
    Events(Weak<Group>),
    /// Apply what is committed.
    Apply(Weak<Group>),
}

impl Work {
    fn run(self) {
        match self {
            Work::Events(group) => {
                if let Some(group) = group.upgrade() {
                    group.work_off();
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
    waiting: VecDeque<Work>,
    workers: usize,
}

pub struct Workers {
    queue: Mutex<Queue>,
    runtime: Handle,
}

impl Workers {
    /// Their tasks run where this is called.
    pub fn new() -> Arc<Workers> {
        Arc::new(Workers {
            queue: Mutex::default(),
            runtime: Handle::current(),
        })
    }

    /// Has something done soon, from any thread.
    pub fn push(self: &Arc<Self>, work: Work) {
        let needs_one_more = {
            let mut queue = self.queue.lock();
            queue.waiting.push_back(work);
            let more = queue.workers < queue.waiting.len().min(WORKERS_MAX);
            queue.workers += usize::from(more);
            more
        };
        if needs_one_more {
            self.runtime.spawn(self.clone().work_off());
        }
    }

    /// Runs a task of its own, from any thread.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(task);
    }

    async fn work_off(self: Arc<Self>) {
        loop {
            for _ in 0..IN_A_ROW {
                let next = {
                    let mut queue = self.queue.lock();
                    let next = queue.waiting.pop_front();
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
