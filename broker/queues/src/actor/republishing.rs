//! Passes the batches of the outbox to the broker, and waits for them before the actor ends.

use super::{Actor, End, Event};
use crate::RepublishJob;
use futures_util::{FutureExt as _, StreamExt as _};
use std::time::Duration;
use tidelog_messaging::catalog::QueueKind;
use tidelog_values::clock::now_ms;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until};

/// The actor handles no command while it waits for dead letters, so it stops waiting after this
/// time without progress.
const PATIENCE: Duration = Duration::from_secs(2);
/// No client can use a queue that has just been retired, so its actor waits longer. A call that was
/// already in flight still gets its response within its timeout of ten seconds.
const RETIREMENT_PATIENCE: Duration = Duration::from_secs(8);
const RETRY_CHECK: Duration = Duration::from_millis(50);

impl Actor {
    /// Starts forwarding the batches that are due, once the changes so far are committed.
    pub(super) fn forward(&mut self) {
        while let Some(batch) = self.engine.take_batch() {
            let (lane, (done, report)) = (batch.lane.clone(), oneshot::channel());
            self.effects.jobs.push(RepublishJob {
                partition: Some(self.partition.spec().partition),
                queue: self.queue.clone(),
                batch,
                done,
            });
            let ended = |report| Event::Republished(lane, report);
            let event = report.map(|report| report.map_or(Event::None, ended));
            self.events.push(event.boxed());
        }
    }

    /// Forwards the dead letters that are in transit, and returns whether all have arrived. The
    /// replies of the last iteration keep waiting, because they may have to follow the queue's
    /// deletion.
    pub(super) async fn flush(&mut self) -> bool {
        let held = std::mem::take(&mut self.effects.replies);
        // An attempt that is still running may report an obstacle that no longer exists, so it must
        // complete before the retry.
        self.complete_batches().await;
        self.engine.retry_dead_letters();
        self.engine.is_flushing = true;
        let (mut left, mut deadline) = (self.engine.in_transit(), Instant::now() + PATIENCE);
        while left > 0 && self.end.is_none() && Instant::now() < deadline {
            self.engine.begin_republishing_iteration(now_ms());
            self.forward();
            self.propose();
            self.await_event(sleep(RETRY_CHECK)).await;
            if std::mem::replace(&mut left, self.engine.in_transit()) > left {
                deadline = Instant::now() + PATIENCE;
            }
        }
        self.engine.is_flushing = false;
        self.effects.replies = held;
        left == 0
    }

    /// Waits for the batches in flight, because the next actor would otherwise repeat them.
    pub(super) async fn complete_batches(&mut self) {
        let patience = match self.is_being_retired() {
            true => RETIREMENT_PATIENCE,
            false => PATIENCE,
        };
        let deadline = Instant::now() + patience;
        while self.engine.is_forwarding()
            && self.end != Some(End::Lost)
            && Instant::now() < deadline
        {
            self.propose();
            self.await_event(sleep_until(deadline)).await;
        }
    }

    fn is_being_retired(&self) -> bool {
        let image = self.queues.cluster.metadata.load();
        let current = image.catalog.queue_by_id(self.queue.id);
        self.end == Some(End::Reopen)
            && current.is_some_and(|queue| queue.definition.kind == QueueKind::Retired)
    }

    async fn await_event(&mut self, timeout: impl Future<Output = ()>) {
        tokio::select! {
            Some(effects) = self.steps.next() => self.release(effects),
            Some(event) = self.events.next() => self.on_event(event),
            () = timeout => {}
        }
    }
}
