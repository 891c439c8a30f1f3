//! Waits until a change is committed.

use super::Queue;
use super::aside::Askers;
use crate::shares::ShareError;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tidelog_replication::{ProposeError, ShareProposal};
use tokio::runtime::Handle;

/// Resolves when a change is committed or lost. The share partition learns the result even if the
/// future is dropped.
pub struct Committed {
    queue: Arc<Queue>,
    /// `None` once the result is known.
    proposal: Option<ShareProposal>,
    /// Whether the change creates dead letters.
    gives_up: bool,
    /// The requests whose deferred acknowledgements are part of the change.
    askers: Askers,
}

impl Committed {
    pub fn new(
        queue: Arc<Queue>,
        proposal: ShareProposal,
        gives_up: bool,
        askers: Askers,
    ) -> Committed {
        Committed {
            queue,
            proposal: Some(proposal),
            gives_up,
            askers,
        }
    }
}

fn finish(
    queue: &Queue,
    committed: &Result<u64, ProposeError>,
    gives_up: bool,
    askers: Askers,
) -> Result<(), ShareError> {
    if committed.is_err() {
        // Later changes are based on a state that was not committed.
        queue.end();
    }
    if gives_up {
        // Also after an error, because the change may have been committed anyway.
        queue.tell_of_dead();
    }
    let outcome = committed.as_ref().map(|_| ()).map_err(|_| ShareError::Lost);
    for asker in askers {
        // The receiver may have been dropped.
        let _ = asker.send(outcome.clone());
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
        let askers = std::mem::take(&mut self.askers);
        Poll::Ready(finish(&self.queue, &committed, self.gives_up, askers))
    }
}

impl Drop for Committed {
    fn drop(&mut self) {
        if let Some(proposal) = self.proposal.take()
            && let Ok(runtime) = Handle::try_current()
        {
            let (queue, gives_up) = (self.queue.clone(), self.gives_up);
            let askers = std::mem::take(&mut self.askers);
            runtime.spawn(async move {
                let _ = finish(&queue, &proposal.await, gives_up, askers);
            });
        }
    }
}
