//! Separates the records that a broker has named as invalid (KIP-467) from the rest of their batch.
//! The invalid ones fail without another request, and the others keep their place in the queue.

use super::too_large::repack;
use super::{Event, Sender};
use crate::producer::outcome::BatchError;
use crate::producer::partition_state::{Batch, Payload};
use std::io;
use tokio::time::Instant;

impl Sender {
    pub(super) fn can_isolate(&self, batch: &Batch, rejection: &BatchError) -> bool {
        self.config.isolate_invalid_records
            && self.transactional.is_none()
            && !rejection.error.is_transient()
            && (0..batch.count).any(|index| rejection.names_record(index))
    }

    /// Starts splitting the batch into parts that have only valid or only invalid records.
    pub(super) fn isolate_invalid(&mut self, mut batch: Batch, rejection: BatchError) {
        let Payload::Sealed(sealed) = std::mem::replace(&mut batch.payload, Payload::Packing)
        else {
            return self.abandon(batch, rejection);
        };
        let (at, id, codec) = (batch.slot, batch.id, self.config.codec());
        self.slots[at].requeue(batch);
        // Resend only after all in-flight batches have completed.
        self.slots[at].retry_at = Some(Instant::now());
        let named = rejection.clone();
        let splitting = tokio::task::spawn_blocking(move || {
            repack(sealed, codec, |index, _| {
                named.names_record(index) == named.names_record(index - 1)
            })
        });
        self.events.push(Box::pin(async move {
            let parts = splitting.await.unwrap_or_else(|e| Err(io::Error::other(e)));
            Event::Split(at, id, parts, Some(Box::new(rejection)))
        }));
    }
}
