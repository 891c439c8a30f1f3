//! Sends to a queue or a topic of Service Bus.

use super::entity::{Entity, SEND_DISABLED};
use crate::error::{NOT_ALLOWED, Result, fault};
use crate::message::{GROUP_ID, Sections, to_message};
use crate::node::{Commit, Target, throttle};
use futures_util::future::{BoxFuture, ready};
use tidelog_amqp_base::destination::Caller;
use tidelog_amqp_base::service_bus::{DETECTS_REPEATED_FORWARDS, TIME_TO_LIVE};
use tidelog_messaging::{Message, Position, TransactionalMessage};
use tidelog_values::clock::now_ms;

impl Entity {
    fn message(&self, sections: Sections) -> Result<Message> {
        if self.topic.is_some() || self.is_dead_letter_queue {
            return Err(fault(NOT_ALLOWED, "only queues and topics accept messages"));
        }
        self.check_status(SEND_DISABLED)?;
        if self.requires_session() && sections.properties.at(GROUP_ID).is_null() {
            return Err(fault(
                NOT_ALLOWED,
                format!(
                    "The SessionId was not set on a message, and it cannot be \
                     sent to the entity '{}', which requires sessions.",
                    self.name()
                ),
            ));
        }
        let now_ms = now_ms();
        let mut message = to_message(sections, &self.caller.client.user, now_ms)?;
        message
            .id
            .get_or_insert_with(|| uuid::Uuid::new_v4().simple().to_string());
        let ttl_ms = message
            .ttl_ms
            .into_iter()
            .chain(self.attribute_ms(TIME_TO_LIVE))
            .min();
        let delay_ms = message.due_ms.map_or(0, |due_ms| due_ms.abs_diff(now_ms));
        message.ttl_ms = ttl_ms.map(|ms| ms.saturating_add(delay_ms));
        let queue = self.caller.core.refreshed(&self.queue);
        let is_only_for_forwards = (queue.definition)
            .attribute(DETECTS_REPEATED_FORWARDS)
            .is_some();
        // A message always gets a deduplication id if the queue detects duplicates only for
        // forwarders, because the broker can then repeat the append after a change of the leader.
        message.dedup_id =
            queue
                .settings
                .dedup_window_ms
                .and_then(|_| match is_only_for_forwards {
                    true => Some(uuid::Uuid::new_v4().simple().to_string()),
                    false => message.id.clone(),
                });
        (message.exchange, message.routing_key) =
            (Some(String::new()), Some(self.name().to_owned()));
        Ok(message)
    }

    /// Appends an atomic batch, and waits for its commit.
    pub async fn append(&self, messages: Vec<Sections>) -> Result<Vec<Position>> {
        let messages: Vec<_> = messages
            .into_iter()
            .map(|m| self.message(m))
            .collect::<Result<_>>()?;
        if self.queue.definition.partitions > 1 && messages.iter().any(|m| m.key != messages[0].key)
        {
            return Err(fault(
                NOT_ALLOWED,
                "a batch for a partitioned queue must have one session id or partition key",
            ));
        }
        let sent = self
            .caller
            .core
            .append(&self.caller.client, self.name(), None, messages)
            .await?;
        throttle(sent.throttle).await;
        sent.positions
            .into_iter()
            .map(|position| Ok(position?))
            .collect()
    }
}

impl Target for Entity {
    fn publish(&self, mut messages: Vec<Sections>) -> BoxFuture<'_, Result<Commit>> {
        Box::pin(async move {
            if messages.len() != 1 {
                self.append(messages).await?;
                return Ok(Box::pin(ready(Ok(true))) as Commit);
            }
            let Caller { core, client } = &self.caller;
            let publication = core
                .publish(client, self.message(messages.remove(0))?, &[])
                .await?;
            throttle(publication.throttle).await;
            if !publication.is_routed {
                // If the message has no route because the queue was deleted, this lookup reports
                // that.
                core.queue(client, self.name()).await?;
            }
            Ok(Box::pin(async move {
                Ok(publication
                    .committed
                    .await
                    .map(|()| publication.is_routed)?)
            }))
        })
    }

    fn enlist(
        &self,
        sections: Sections,
    ) -> BoxFuture<'_, Result<Option<(&Caller, Vec<TransactionalMessage>)>>> {
        let enlisted = |message| TransactionalMessage {
            message,
            targets: None,
            needs_route: true,
        };
        Box::pin(ready(
            self.message(sections)
                .map(|message| Some((&self.caller, vec![enlisted(message)]))),
        ))
    }
}
