//! The sender's handling of transactions.

use super::{Event, Sender};
use crate::TopicPartition;
use crate::error::{Error, Result};

impl Sender {
    /// Adopts a new producer ID or epoch. All earlier batches have completed, so every partition
    /// restarts at sequence 0.
    pub(super) fn adopt_new_stamp(&mut self) {
        let Some(transactional) = &self.transactional else {
            return;
        };
        if let Some(stamp) = transactional.take_new_stamp() {
            self.producer = Some(stamp);
            for slot in &mut self.slots {
                slot.producer = None;
                slot.gap = false;
                slot.retry_at = None;
            }
        }
    }

    /// Fails all queued batches if the transaction is being aborted.
    pub(super) fn discard(&mut self) {
        let discarding = self
            .transactional
            .as_ref()
            .is_some_and(|t| t.is_discarding());
        if !discarding {
            return;
        }
        for slot in 0..self.slots.len() {
            for batch in std::mem::take(&mut self.slots[slot].queue) {
                let reason = "the abort is already in progress".to_owned();
                self.fail(batch, Error::TransactionFailed { reason });
            }
        }
    }

    /// Whether the partition has been added to the transaction. If not, starts adding it.
    pub(super) fn in_transaction(&mut self, slot: usize) -> bool {
        let Some(transactional) = &self.transactional else {
            return true;
        };
        let topic_partition = |slot: &super::PartitionState| TopicPartition {
            topic: slot.topic.clone(),
            partition: slot.partition,
        };
        if transactional.has_partition(&topic_partition(&self.slots[slot])) {
            transactional.mark_begun();
            return true;
        }
        if !self.adding {
            self.adding = true;
            let waiting = self.slots.iter().filter(|slot| !slot.queue.is_empty());
            let topic_partitions = waiting.map(topic_partition);
            let topic_partitions = topic_partitions
                .filter(|topic_partition| !transactional.has_partition(topic_partition))
                .collect();
            let transactional = transactional.clone();
            let number = transactional.number();
            self.events.push(Box::pin(async move {
                let added = transactional.add_partitions(number, topic_partitions).await;
                Event::Added(number, added)
            }));
        }
        false
    }

    pub(super) fn added(&mut self, number: u64, result: Result<()>) {
        self.adding = false;
        let current = self
            .transactional
            .as_ref()
            .is_some_and(|t| t.number() == number);
        if let (true, Err(error)) = (current, result) {
            self.fail_transaction(&error);
        }
    }

    /// Fails the transaction and its queued batches, which no longer need to be written.
    pub(super) fn fail_transaction(&mut self, error: &Error) {
        let Some(transactional) = &self.transactional else {
            return;
        };
        transactional.fail(error);
        for slot in 0..self.slots.len() {
            for batch in std::mem::take(&mut self.slots[slot].queue) {
                self.fail(batch, error.clone());
            }
        }
    }
}
