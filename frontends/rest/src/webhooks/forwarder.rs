//! Makes the attempts that a partition's leader asks for.

use super::batches::Batches;
use super::request::{NOTIFICATION, Outgoing};
use super::retries;
use super::webhook::{Parameters, Webhook, client_of};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use tidelog_broker_api::RestStats;
use tidelog_messaging::catalog::{Forwarding, Queue, QueueSettings};
use tidelog_messaging::{
    Delivery, DeliveryId, Error, ForwardResult, Forwarder, Messaging, Table, Value, Vault,
};
use tidelog_push::Sender;
use tidelog_values::clock::now_ms;

pub struct WebhookForwarder {
    /// Weak, because the core holds its forwarders.
    pub core: Weak<dyn Messaging>,
    pub vault: Arc<dyn Vault>,
    pub sender: Sender,
    pub batches: Batches,
    pub stats: Arc<Mutex<RestStats>>,
}

impl Forwarder for WebhookForwarder {
    fn forward(&self, queue: Arc<Queue>, delivery: Delivery) -> BoxFuture<'_, ForwardResult> {
        Box::pin(async move {
            match Webhook::of(&queue, &*self.vault) {
                Some(webhook) => self.attempt(&webhook, &queue, delivery).await,
                None => ForwardResult::Pause {
                    reason: "this broker cannot read the webhook's settings".to_owned(),
                },
            }
        })
    }

    fn target(&self, forwarding: &Forwarding, _: &Table) -> Option<String> {
        let parameters: Parameters = serde_json::from_str(&forwarding.parameters).ok()?;
        Some(parameters.settings.shown_url())
    }

    fn is_readable(&self, queue: &Queue) -> bool {
        Webhook::of(queue, &*self.vault).is_none_or(|webhook| webhook.parameters.is_readable())
    }

    fn sealed(&self, queue: &Queue) -> Option<(QueueSettings, Table)> {
        Some((
            Webhook::resealed(queue, &*self.vault)?,
            queue.definition.attributes.clone(),
        ))
    }
}

impl WebhookForwarder {
    async fn attempt(
        &self,
        webhook: &Webhook,
        queue: &Arc<Queue>,
        delivery: Delivery,
    ) -> ForwardResult {
        let DeliveryId {
            partition, offset, ..
        } = delivery.id;
        // A topic's name may have full stops, and returns when the topic is created again.
        let id = format!(
            "{:032x}-{partition}-{offset}",
            u128::from_be_bytes(queue.topic_id)
        );
        let outgoing = Outgoing::new(webhook, id, delivery.appended_ms, delivery.message);
        if !webhook.settings().matches(&outgoing.event) {
            return ForwardResult::Done;
        }
        let (sender, failures) = (&self.sender, delivery.failures);
        let outcome = match webhook.settings().batch_size {
            Some(_) => {
                self.batches
                    .send(sender, (queue, partition), &outgoing, failures)
                    .await
            }
            None => Arc::new(sender.send(outgoing.request(NOTIFICATION, failures)).await),
        };
        let age_ms = match delivery.first_delivered_ms {
            0 => 0,
            first_ms => now_ms() - first_ms,
        };
        let mut forward_result =
            retries::forward_result(webhook.settings(), &outcome, failures, age_ms);
        if let ForwardResult::Reject { annotations, .. } = &mut forward_result {
            let origin = [
                ("name", webhook.name.clone()),
                ("partition", partition.to_string()),
                ("offset", offset.to_string()),
            ];
            annotations
                .extend(origin.map(|(name, text)| (format!("webhook.{name}"), Value::text(text))));
            if let Some(topic) = self.missing_dead_letter_topic(webhook).await {
                forward_result = ForwardResult::Pause {
                    reason: format!("the topic {topic} was deleted; resuming creates it again"),
                };
            }
        }
        let mut stats = self.stats.lock();
        stats.webhook_attempts += 1;
        stats.webhook_failures += u64::from(forward_result != ForwardResult::Done);
        stats.webhook_dead_letters +=
            u64::from(matches!(forward_result, ForwardResult::Reject { .. }));
        forward_result
    }

    /// The core would drop a dead letter that has no target.
    async fn missing_dead_letter_topic(&self, webhook: &Webhook) -> Option<String> {
        let (core, topic) = (self.core.upgrade()?, webhook.dead_letter_topic()?);
        let found = core.queue(&client_of(&webhook.owner), &topic).await;
        matches!(found, Err(Error::NotFound { .. })).then_some(topic)
    }
}
