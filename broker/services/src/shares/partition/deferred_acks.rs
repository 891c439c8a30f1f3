//! Defers acknowledgements that arrive with a fetch, because the client does not need their commit
//! at once. They are written with the share partition's next change, usually an acquisition, which
//! saves one log entry per job.
//!
//! They take effect in memory immediately. If the leader fails before writing them, they are lost.
//! The member has not received a confirmation, and the records are redelivered.

use super::{Acknowledgement, SharePartition};
use crate::shares::ShareError;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::sync::Arc;
use tidelog_storage::log::{ShareState, ShareStep, ShareVersion};
use tokio::sync::oneshot;

/// Maximum time that acknowledgements are deferred.
const MAX_DEFER_MS: u64 = 20;

pub type Outcome = Result<(), ShareError>;
/// Channels that receive the result of the commit.
pub type Responders = Vec<oneshot::Sender<Outcome>>;

/// The deferred acknowledgements of one share partition. Modified only under its state lock.
#[derive(Default)]
pub struct DeferredAcks(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    /// The number of flushes so far.
    generation: u64,
    pending: Option<PendingAcks>,
}

struct PendingAcks {
    /// The acknowledgements as a single change, based on version `follows`.
    step: ShareStep,
    follows: ShareVersion,
    /// The flush deadline, in [`super::Moment::monotonic_ms`].
    deadline_ms: u64,
    responders: Responders,
}

impl DeferredAcks {
    pub fn is_empty(&self) -> bool {
        self.0.lock().pending.is_none()
    }

    /// The flush deadline, or `u64::MAX` if nothing is deferred.
    pub fn deadline_ms(&self) -> u64 {
        self.0
            .lock()
            .pending
            .as_ref()
            .map_or(u64::MAX, |pending| pending.deadline_ms)
    }

    /// Adds a step that is based on version `follows`.
    fn add(
        &self,
        follows: ShareVersion,
        step: ShareStep,
        now_ms: u64,
    ) -> (u64, oneshot::Receiver<Outcome>) {
        let (responder, outcome) = oneshot::channel();
        let mut inner = self.0.lock();
        let pending = inner.pending.get_or_insert_with(|| PendingAcks {
            step: ShareStep::default(),
            follows,
            deadline_ms: now_ms + MAX_DEFER_MS,
            responders: Responders::new(),
        });
        pending.step.join(step);
        pending.responders.push(responder);
        (inner.generation, outcome)
    }

    /// Takes the deferred acknowledgements and merges them with `step`, which is based on version
    /// `follows`. Returns the combined change.
    pub fn merge_with(
        &self,
        follows: ShareVersion,
        step: ShareStep,
    ) -> (ShareVersion, ShareStep, Responders) {
        let mut inner = self.0.lock();
        let Some(mut pending) = inner.pending.take() else {
            return (follows, step, Responders::new());
        };
        inner.generation += 1;
        pending.step.join(step);
        (pending.follows, pending.step, pending.responders)
    }

    /// Drops the deferred acknowledgements, which will never be written.
    pub fn discard(&self) {
        self.0.lock().pending = None;
    }
}

/// An acknowledgement that may still be deferred.
#[derive(Clone)]
pub struct DeferredAck {
    queue: Arc<SharePartition>,
    generation: u64,
}

impl DeferredAck {
    /// Proposes the acknowledgement unless that has happened already. Called before waiting for its
    /// commit.
    pub fn flush(&self) {
        let queue = &self.queue;
        let mut state = queue.state.lock();
        let is_deferred = {
            let inner = queue.deferred_acks.0.lock();
            inner.generation == self.generation && inner.pending.is_some()
        };
        if is_deferred {
            drop(queue.propose(&mut state, ShareStep::default(), &queue.config()));
        }
    }
}

impl SharePartition {
    /// Like [`acknowledge`](SharePartition::acknowledge), but the commit may be deferred until
    /// [`DeferredAck::flush`] or a short deadline. Acknowledgements that release or dead-letter
    /// records are proposed at once.
    pub fn acknowledge_deferred(
        self: &Arc<Self>,
        member: &str,
        all: &[Acknowledgement],
    ) -> (BoxFuture<'static, Outcome>, Option<DeferredAck>) {
        let prepared =
            self.prepare(|state, config, now| state.apply_acks(member, all, config, now));
        let (mut state, step, config) = match prepared {
            Ok(prepared) => prepared,
            Err(error) => return (Box::pin(std::future::ready(Err(error))), None),
        };
        let is_done = step
            .state_batches
            .iter()
            .all(|state_batch| state_batch.state == ShareState::Done);
        if step.is_empty() || !is_done {
            return (self.propose_if_needed(&mut state, step, &config), None);
        }
        let follows = state.version();
        self.apply(&mut state, &step, &config);
        let now = self.now();
        let (generation, outcome) = self.deferred_acks.add(follows, step, now.monotonic_ms);
        self.reschedule_timer(&state, now);
        let deferred = DeferredAck {
            queue: self.clone(),
            generation,
        };
        let outcome = async { outcome.await.unwrap_or(Err(ShareError::Lost)) };
        (Box::pin(outcome), Some(deferred))
    }
}
