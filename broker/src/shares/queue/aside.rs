//! Defers acknowledgements that arrive with a fetch, because the client does not need their commit
//! at once. They are written with the share partition's next change, usually an acquisition, which
//! saves one log entry per job.
//!
//! They take effect in memory immediately. If the leader fails before writing them, they are lost.
//! The member has not received a confirmation, and the records are redelivered.

use super::{Acknowledgement, Queue};
use crate::shares::ShareError;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::sync::Arc;
use tidelog_storage::log::{ShareState, ShareStep, ShareVersion};
use tokio::sync::oneshot;

/// Maximum time that acknowledgements are deferred.
const ASIDE_MS: u64 = 20;

pub type Outcome = Result<(), ShareError>;
/// Channels that receive the result of the commit.
pub type Askers = Vec<oneshot::Sender<Outcome>>;

/// The deferred acknowledgements of one share partition. Modified only under its state lock.
#[derive(Default)]
pub struct Aside(Mutex<Kept>);

#[derive(Default)]
struct Kept {
    /// The number of flushes so far.
    round: u64,
    put: Option<Put>,
}

struct Put {
    /// The acknowledgements as a single change, based on version `follows`.
    step: ShareStep,
    follows: ShareVersion,
    /// The flush deadline, in [`super::Moment::run_ms`].
    until: u64,
    askers: Askers,
}

impl Aside {
    pub fn is_empty(&self) -> bool {
        self.0.lock().put.is_none()
    }

    /// The flush deadline, or `u64::MAX` if nothing is deferred.
    pub fn until(&self) -> u64 {
        self.0.lock().put.as_ref().map_or(u64::MAX, |put| put.until)
    }

    /// Adds a step that is based on version `follows`.
    fn add(
        &self,
        follows: ShareVersion,
        step: ShareStep,
        now_ms: u64,
    ) -> (u64, oneshot::Receiver<Outcome>) {
        let (asker, outcome) = oneshot::channel();
        let mut kept = self.0.lock();
        let put = kept.put.get_or_insert_with(|| Put {
            step: ShareStep::default(),
            follows,
            until: now_ms + ASIDE_MS,
            askers: Askers::new(),
        });
        put.step.join(step);
        put.askers.push(asker);
        (kept.round, outcome)
    }

    /// Takes the deferred acknowledgements and merges them with `step`, which is based on version
    /// `follows`. Returns the combined change.
    pub fn join(
        &self,
        follows: ShareVersion,
        step: ShareStep,
    ) -> (ShareVersion, ShareStep, Askers) {
        let mut kept = self.0.lock();
        let Some(mut put) = kept.put.take() else {
            return (follows, step, Askers::new());
        };
        kept.round += 1;
        put.step.join(step);
        (put.follows, put.step, put.askers)
    }

    /// Drops the deferred acknowledgements, which will never be written.
    pub fn lose(&self) {
        self.0.lock().put = None;
    }
}

/// An acknowledgement that may still be deferred.
#[derive(Clone)]
pub struct Unwritten {
    queue: Arc<Queue>,
    round: u64,
}

impl Unwritten {
    /// Proposes the acknowledgement unless that has happened already. Called before waiting for its
    /// commit.
    pub fn write(&self) {
        let queue = &self.queue;
        let mut state = queue.state.lock();
        let is_aside = {
            let kept = queue.aside.0.lock();
            kept.round == self.round && kept.put.is_some()
        };
        if is_aside {
            drop(queue.decide(&mut state, ShareStep::default(), &queue.rules()));
        }
    }
}

impl Queue {
    /// Like [`acknowledge`](Queue::acknowledge), but the commit may be deferred until
    /// [`Unwritten::write`] or a short deadline. Acknowledgements that release or dead-letter
    /// records are proposed at once.
    pub fn acknowledge_aside(
        self: &Arc<Self>,
        member: &str,
        all: &[Acknowledgement],
    ) -> (BoxFuture<'static, Outcome>, Option<Unwritten>) {
        let decided = self.decided(|state, rules, now| state.answer(member, all, rules, now));
        let (mut state, step, rules) = match decided {
            Ok(decided) => decided,
            Err(error) => return (Box::pin(std::future::ready(Err(error))), None),
        };
        let is_done = step.runs.iter().all(|run| run.state == ShareState::Done);
        if step.is_empty() || !is_done {
            return (self.settle(&mut state, step, &rules), None);
        }
        let follows = state.version();
        self.take_over(&mut state, &step, &rules);
        let now = self.now();
        let (round, outcome) = self.aside.add(follows, step, now.run_ms);
        self.mind_the_time(&state, now);
        let unwritten = Unwritten {
            queue: self.clone(),
            round,
        };
        let outcome = async { outcome.await.unwrap_or(Err(ShareError::Lost)) };
        (Box::pin(outcome), Some(unwritten))
    }
}
