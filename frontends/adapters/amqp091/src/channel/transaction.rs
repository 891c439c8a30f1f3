//! Transactions, which buffer publishes and settlements until `tx.commit`.
//!
//! As in RabbitMQ, a message is routed when it arrives. A commit publishes all of its messages or
//! none, and applies the settlements once that has succeeded.

use super::consumers::Unacknowledged;
use super::publish::{Publish, is_direct_reply};
use super::{Channel, Result};
use crate::codec::method::{TxCommitOk, TxRollbackOk, TxSelectOk};
use crate::error::{Exception, precondition};
use bytes::Bytes;
use tidelog_messaging::budget::Charge;
use tidelog_messaging::{Error, Outcome, Targets, TransactionalMessage, table_bytes};
use tokio::sync::OwnedSemaphorePermit;

const PUBLISH_OVERHEAD_BYTES: usize = 512;

struct Routed {
    publish: Publish,
    targets: Targets,
}

#[derive(Default)]
pub struct Transaction {
    publishes: Vec<(Routed, OwnedSemaphorePermit)>,
    memory: Option<Charge>,
    pub settlements: Vec<(u64, Unacknowledged, Outcome)>,
}

impl Channel {
    pub(super) fn select_transactions(&mut self) -> Result {
        if self.confirms.is_selected() {
            return Err(precondition("cannot switch from confirm to tx mode"));
        }
        self.transaction.get_or_insert_default();
        self.status.lock().info.is_transactional = true;
        self.send(TxSelectOk {});
        Ok(())
    }

    pub(super) async fn buffer_publish(
        &mut self,
        mut publish: Publish,
        property_bytes: usize,
    ) -> Result {
        let (context, content) = (&*self.context, &mut publish.content);
        let (message, more_keys) = content.clone().into_message(&context.client.user)?;
        let targets = match is_direct_reply(content) {
            true => Ok(Targets::default()),
            false => {
                context
                    .core
                    .route(&context.client, &message, &more_keys)
                    .await
            }
        };
        let targets = targets.map_err(|error| context.exception(error))?;
        let bytes =
            content.body.len() + property_bytes + targets.memory_bytes() + PUBLISH_OVERHEAD_BYTES;
        let room = context.budgets.buffer(bytes)?;
        let transaction = self.transaction.get_or_insert_default();
        let memory =
            (transaction.memory).get_or_insert_with(|| context.client.account.transaction());
        let header_bytes = content.properties.headers.as_ref().map_or(0, table_bytes);
        let charged = memory.try_resize(memory.bytes() + bytes + header_bytes);
        charged.map_err(|error| precondition(format!("{error}: commit more often")))?;
        // The body is copied, because a slice would keep its whole read buffer alive.
        content.body = Bytes::copy_from_slice(&content.body);
        transaction
            .publishes
            .push((Routed { publish, targets }, room));
        Ok(())
    }

    pub(super) async fn commit(&mut self) -> Result {
        let transaction = self.take_transaction()?;
        let (publishes, _room): (Vec<_>, Vec<_>) = transaction.publishes.into_iter().unzip();
        let (replies, stored): (Vec<_>, Vec<_>) =
            (publishes.into_iter()).partition(|routed| is_direct_reply(&routed.publish.content));
        self.publish_together(stored).await?;
        for reply in replies {
            self.route(reply.publish).await?;
        }
        self.synchronize().await.map_err(|e| self.incomplete(e))?;
        for (_, delivery, outcome) in transaction.settlements {
            self.consumers.settle(delivery, outcome);
        }
        self.synchronize().await.map_err(|e| self.incomplete(e))?;
        self.send(TxCommitOk {});
        Ok(())
    }

    async fn publish_together(&mut self, publishes: Vec<Routed>) -> Result {
        let (context, mut messages, mut returned) = (self.context.clone(), Vec::new(), Vec::new());
        for Routed { publish, targets } in publishes {
            returned.push(publish.is_mandatory.then(|| publish.content.clone()));
            let (message, _) = publish.content.into_message(&context.client.user)?;
            messages.push(TransactionalMessage {
                message,
                targets: Some(targets),
                needs_route: false,
            });
        }
        let kept = returned.iter().flatten().map(|content| content.body.len());
        let _kept = context.client.account.allocated(kept.sum());
        self.status.lock().awaits_publishes = !messages.is_empty();
        let committed = context
            .core
            .publish_together(&context.client, messages)
            .await;
        let committed = committed.map_err(|error| context.exception(error))?;
        self.throttle = self.throttle.max(committed.throttle);
        for (content, is_routed) in returned.into_iter().zip(committed.is_routed) {
            if let Some(content) = content.filter(|_| !is_routed) {
                self.return_unrouted(content);
            }
        }
        Ok(())
    }

    pub(super) fn roll_back(&mut self) -> Result {
        for (tag, delivery, _) in self.take_transaction()?.settlements {
            self.consumers.restore(tag, delivery);
        }
        self.send(TxRollbackOk {});
        Ok(())
    }

    fn take_transaction(&mut self) -> Result<Transaction> {
        let transaction = self.transaction.as_mut().map(std::mem::take);
        transaction.ok_or_else(|| precondition("channel is not transactional"))
    }

    fn incomplete(&self, error: Error) -> Exception {
        let mut exception = self.context.exception(error);
        exception
            .explanation
            .insert_str(0, "partial tx completion: ");
        exception
    }
}
