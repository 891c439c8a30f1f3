//! Waits until a change is committed.

use super::SharePartition;
use super::deferred_acks::Responders;
use crate::shares::ShareError;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tidelog_replication::tasks;
use tidelog_replication::{ProposeError, ShareProposal};
use tokio::runtime::Handle;

/// Resolves when a change is committed or lost. The share partition learns the result even if the
/// future is dropped.
pub struct Committed {
    queue: Arc<SharePartition>,
    /// `None` once the result is known.
    proposal: Option<ShareProposal>,
    /// Whether the change creates dead letters.
    has_dead_letters: bool,
    /// The requests whose deferred acknowledgements are part of the change.
    responders: Responders,
}

impl Committed {
    pub fn new(
        queue: Arc<SharePartition>,
        proposal: ShareProposal,
        has_dead_letters: bool,
        responders: Responders,
    ) -> Committed {
        Committed {
            queue,
            proposal: Some(proposal),
            has_dead_letters,
            responders,
        }
    }
}

fn finish(
    queue: &SharePartition,
    committed: &Result<u64, ProposeError>,
    has_dead_letters: bool,
    responders: Responders,
) -> Result<(), ShareError> {
    if committed.is_err() {
        // Later changes are based on a state that was not committed.
        queue.discard();
    }
    if has_dead_letters {
        // Also after an error, because the change may have been committed anyway.
        queue.schedule_dead_letters();
    }
    let outcome = committed.as_ref().map(|_| ()).map_err(|_| ShareError::Lost);
    for responder in responders {
        // The receiver may have been dropped.
        let _ = responder.send(outcome.clone());
    }
    outcome
}

impl Future for Committed {
    type Output = Result<(), ShareError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(proposal) = &mut self.proposal else {
            return Poll::Ready(Err(ShareError::Lost));
        };
        let committed = ready!(proposal.as_mut().poll(context));
        self.proposal = None;
        let responders = std::mem::take(&mut self.responders);
        Poll::Ready(finish(
            &self.queue,
            &committed,
            self.has_dead_letters,
            responders,
        ))
    }
}

impl Drop for Committed {
    fn drop(&mut self) {
        if let Some(proposal) = self.proposal.take()
            && let Ok(runtime) = Handle::try_current()
        {
            let (queue, has_dead_letters) = (self.queue.clone(), self.has_dead_letters);
            let responders = std::mem::take(&mut self.responders);
            runtime.spawn(tasks::erased(async move {
                let _ = finish(&queue, &proposal.await, has_dead_letters, responders);
            }));
        }
    }
}
