//! Calls openraft from synchronous code, in the order of the calls.

use super::replica::Replica;
use super::state_machine::StateMachine;
use super::types::Types;
use crate::group::workers::Workers;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Either, Ready, ready};
use std::sync::Arc;

pub type Openraft = openraft::Raft<Types, StateMachine>;

/// The result of a call that is in openraft's queue, or has already ended.
pub type Queued<T> = Either<Ready<T>, BoxFuture<'static, T>>;

/// A running openraft instance.
pub struct Handle {
    pub raft: Openraft,
    pub replica: Arc<Replica>,
    workers: Arc<Workers>,
}

impl Handle {
    pub fn new(raft: Openraft, replica: Arc<Replica>, workers: Arc<Workers>) -> Handle {
        Handle {
            raft,
            replica,
            workers,
        }
    }

    /// Polls `call` once, which puts its message into the queue of openraft's task. Calls that are
    /// made under the lock of the status therefore reach openraft in the order of that lock, and
    /// `call` itself must not take it.
    pub fn enqueue<F>(&self, call: impl FnOnce(Openraft) -> F) -> Queued<F::Output>
    where
        F: Future + Send + 'static,
    {
        // tokio would defer the message if the calling task had used up its budget.
        let mut call = tokio::task::unconstrained(call(self.raft.clone())).boxed();
        match (&mut call).now_or_never() {
            Some(result) => Either::Left(ready(result)),
            None => Either::Right(call),
        }
    }

    /// Like [`Handle::enqueue`], for a call whose result is not needed.
    pub fn send<F>(&self, call: impl FnOnce(Openraft) -> F)
    where
        F: Future + Send + 'static,
    {
        if let Either::Right(rest) = self.enqueue(|raft| call(raft).map(drop)) {
            self.spawn(rest);
        }
    }

    /// Runs a task that waits for openraft, and therefore ends with it at the latest.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.workers.spawn(task);
    }
}
