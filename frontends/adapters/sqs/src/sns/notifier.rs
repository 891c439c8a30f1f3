//! Delivers the messages of subscriptions. It filters and renders each message, and then either has
//! it copied to a queue or posts it to an HTTP endpoint.

use super::address::{self, subscription_arn, topic_arn};
use super::delivery_policy::{self, DeliveryPolicy};
use super::signer::Signer;
use super::{confirmation, envelope};
use crate::append::{dedup_id_of, default_due_ms, is_fifo, scoped_dedup_id};
use crate::context::{Config, find_for_owner};
use crate::error::{Error, Result};
use crate::filter::{FilterPolicy, Scope};
use crate::message::{Content, derived_id, id_of};
use crate::sqs;
use crate::stored::{self, Stored};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use serde_json::Value as Json;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tidelog_messaging::catalog::{Forwarding, Queue, QueueSettings};
use tidelog_messaging::{
    Delivery, ForwardResult, Forwarder, Message, Messaging, Table, Vault, masked_url,
};
use tidelog_push::{Request, Sender, jitter};
use tokio::task::{JoinSet, spawn_blocking};

const CACHED_FILTERS_MAX: usize = 1024;
/// The estimated cost of a filter, which takes about as long as parsing its message this many
/// times.
const FILTER_PASSES: usize = 16;
const CONFIRMATIONS_MAX: usize = 1024;
const CONFIRMATION_DELAYS_SECONDS: [u64; 4] = [0, 1, 5, 20];
/// The delay before a retry while the broker cannot read the catalog.
const UNAVAILABLE_DELAY: Duration = Duration::from_secs(1);

type Filters = HashMap<(Scope, String), Arc<FilterPolicy>>;

pub struct Notifier {
    core: Arc<dyn Messaging>,
    vault: Arc<dyn Vault>,
    config: Config,
    sender: Sender,
    signer: Option<Arc<Signer>>,
    filters: Mutex<Filters>,
    confirmations: Mutex<JoinSet<()>>,
}

fn attribute<'a>(entry: &'a Queue, name: &str) -> &'a str {
    stored::attribute(entry, name).unwrap_or_default()
}

fn reject(reason: String) -> ForwardResult {
    ForwardResult::Reject {
        reason,
        annotations: Vec::new(),
    }
}

impl Forwarder for Notifier {
    fn forward(
        &self,
        subscription: Arc<Queue>,
        delivery: Delivery,
    ) -> BoxFuture<'_, ForwardResult> {
        Box::pin(async move {
            match self.deliver(&subscription, &delivery).await {
                Ok(forward_result) => forward_result,
                Err(error) if error.name == "AccessDenied" => ForwardResult::Wait {
                    reason: error.message,
                },
                Err(error) if error.is_sender_fault() => reject(error.message),
                Err(error) => ForwardResult::Retry {
                    after: UNAVAILABLE_DELAY,
                    reason: error.message,
                },
            }
        })
    }

    fn target(&self, _: &Forwarding, attributes: &Table) -> Option<String> {
        stored::attribute_in(attributes, "Endpoint").map(masked_url)
    }

    fn is_readable(&self, subscription: &Queue) -> bool {
        self.url(subscription).is_ok()
    }

    fn sealed(&self, subscription: &Queue) -> Option<(QueueSettings, Table)> {
        let (mut stored, definition) = (Stored::of(subscription), &subscription.definition);
        let endpoint = self.vault.seal_url(stored.get("Endpoint"));
        (endpoint != stored.get("Endpoint")).then(|| {
            stored.set("Endpoint", &endpoint);
            (
                definition.settings.clone(),
                stored.merged_into(&definition.attributes),
            )
        })
    }

    fn copy_failed(&self, error: &tidelog_messaging::Error) -> ForwardResult {
        match error {
            tidelog_messaging::Error::Forbidden { .. } => ForwardResult::Wait {
                reason: error.to_string(),
            },
            _ => reject(error.to_string()),
        }
    }
}

impl Notifier {
    pub fn new(
        core: Arc<dyn Messaging>,
        config: Config,
        sender: Sender,
        signer: Option<Signer>,
    ) -> Notifier {
        Notifier {
            vault: core.vault(),
            core,
            config,
            sender,
            signer: signer.map(Arc::new),
            filters: Mutex::default(),
            confirmations: Mutex::default(),
        }
    }

    pub fn check_endpoint(&self, protocol: &str, url: &str) -> Result<()> {
        if !url.starts_with(&format!("{protocol}://")) {
            return Err(Error::parameter(
                "Endpoint must match the specified protocol",
            ));
        }
        self.sender
            .check(url)
            .map_err(|error| Error::parameter(&format!("Endpoint Reason: {error}")))
    }

    /// Sends the confirmation token to the endpoint. It does so in the background, because the
    /// endpoint may be waiting for the response to its own `Subscribe`.
    pub fn request_confirmation(self: &Arc<Self>, subscription: Arc<Queue>) -> Result<()> {
        let mut tasks = self.confirmations.lock();
        while tasks.try_join_next().is_some() {}
        if tasks.len() >= CONFIRMATIONS_MAX {
            return Err(Error::new(
                "RequestThrottled",
                "Too many confirmations are being sent.",
            ));
        }
        let notifier = self.clone();
        tasks.spawn(async move {
            if let Err(Error { message, .. }) = notifier.send_confirmation(&subscription).await {
                tracing::warn!(
                    "cannot send the confirmation of {}; subscribe again: {message:?}",
                    subscription.resource
                );
            }
        });
        Ok(())
    }

    async fn send_confirmation(&self, subscription: &Queue) -> Result<()> {
        let envelope = envelope::confirmation(
            &self.config,
            subscription,
            confirmation::token_of(subscription),
        );
        let id = envelope["MessageId"]
            .as_str()
            .unwrap_or_default()
            .to_owned();
        let (body, policy) = (
            self.sign(subscription, envelope).await?,
            self.delivery_policy(subscription).await?,
        );
        let url = self.url(subscription)?;
        let mut failure = String::new();
        for seconds in CONFIRMATION_DELAYS_SECONDS {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            let request = self.request(
                (subscription, &url),
                &policy,
                ("SubscriptionConfirmation", &id),
                &body,
            );
            failure = match self.sender.send(request).await {
                Ok(response) if response.is_success() => return Ok(()),
                Ok(response) => format!("HTTP status {}", response.status),
                Err(error) => error.to_string(),
            };
        }
        Err(Error::invalid(failure))
    }

    fn url(&self, subscription: &Queue) -> Result<String> {
        let url = self.vault.open_url(attribute(subscription, "Endpoint"));
        url.ok_or_else(|| Error::invalid(Forwarding::UNREADABLE))
    }

    /// Finds an entry of the catalog on behalf of the subscriber.
    async fn find(&self, subscription: &Queue, name: &str) -> Result<Arc<Queue>> {
        find_for_owner(&*self.core, subscription, name).await
    }

    async fn delivery_policy(&self, subscription: &Queue) -> Result<DeliveryPolicy> {
        let topic = self
            .find(
                subscription,
                &address::topic_entry(address::topic_name(subscription)),
            )
            .await?;
        delivery_policy::effective(
            attribute(&topic, "DeliveryPolicy"),
            attribute(subscription, "DeliveryPolicy"),
        )
    }

    fn filter(&self, subscription: &Queue) -> Result<Option<Arc<FilterPolicy>>> {
        let Some(text) = stored::attribute(subscription, "FilterPolicy") else {
            return Ok(None);
        };
        let key = (
            Scope::named(attribute(subscription, "FilterPolicyScope")),
            text.to_owned(),
        );
        if let Some(filter) = self.filters.lock().get(&key) {
            return Ok(Some(filter.clone()));
        }
        let filter = Arc::new(FilterPolicy::parse(key.0, text)?);
        let mut filters = self.filters.lock();
        if filters.len() >= CACHED_FILTERS_MAX {
            filters.clear();
        }
        filters.insert(key, filter.clone());
        Ok(Some(filter))
    }

    /// Signs an envelope if the broker has a key, and returns its text. As in SNS, the messages of
    /// FIFO topics have no signature.
    async fn sign(&self, subscription: &Queue, envelope: Json) -> Result<String> {
        let Some(signer) = self
            .signer
            .clone()
            .filter(|_| !subscription.settings.is_ordered)
        else {
            return Ok(envelope.to_string());
        };
        let origin = envelope::origin(&self.config, subscription).to_owned();
        let signed = spawn_blocking(move || signer.sign(envelope, &origin).to_string()).await;
        signed.map_err(|_| Error::new("ServiceUnavailable", "the broker is stopping"))
    }

    /// Returns the content that the subscriber gets, or `None` if its filter excludes the message.
    async fn render(&self, subscription: &Queue, delivery: &Delivery) -> Result<Option<Content>> {
        let mut content = Content::of_notification(&delivery.message);
        if std::mem::take(&mut content.is_structured) {
            content.body = envelope::text_for(attribute(subscription, "Protocol"), &content.body)
                .unwrap_or(content.body);
        }
        if let Some(filter) = self.filter(subscription)? {
            let account = delivery.memory.account();
            let work_bytes = FILTER_PASSES * content.size();
            if !account
                .work_on(work_bytes, || filter.matches(&content))
                .await
            {
                return Ok(None);
            }
        }
        if stored::is_on(subscription, "RawMessageDelivery") {
            return Ok(Some(content));
        }
        let envelope = envelope::notification(&self.config, subscription, delivery, content);
        Ok(Some(Content {
            body: self.sign(subscription, envelope).await?,
            ..Content::default()
        }))
    }

    async fn deliver(&self, subscription: &Queue, delivery: &Delivery) -> Result<ForwardResult> {
        if address::is_pending(subscription) {
            return Ok(ForwardResult::Done);
        }
        let Some(content) = self.render(subscription, delivery).await? else {
            return Ok(ForwardResult::Done);
        };
        let attempt = match attribute(subscription, "Protocol") {
            "sqs" => {
                let name = attribute(subscription, "Endpoint")
                    .splitn(6, ':')
                    .last()
                    .unwrap_or_default();
                self.copy(subscription, delivery, name, content.clone())
                    .await
            }
            _ => self.post(subscription, delivery, &content.body).await,
        };
        match (attempt, &subscription.settings.dead_letter_routing_key) {
            // The dead letter has the content that the endpoint would have received.
            (Err(error), Some(name)) if error.is_sender_fault() => {
                self.copy(subscription, delivery, name, content).await
            }
            (attempt, _) => attempt,
        }
    }

    async fn copy(
        &self,
        subscription: &Queue,
        delivery: &Delivery,
        name: &str,
        content: Content,
    ) -> Result<ForwardResult> {
        let queue = self.find(subscription, name).await?;
        // Only queues are allowed, because a copy to the stream of a topic could be delivered again
        // without end.
        if !sqs::address::is_served(&queue) {
            return Err(Error::no_queue());
        }
        let (original, id) = (&delivery.message, id_of(subscription, delivery));
        let group = String::from_utf8_lossy(original.key.as_deref().unwrap_or_default());
        let message = Message {
            id: Some(derived_id(&[
                subscription.resource.as_bytes(),
                id.as_bytes(),
            ])),
            key: original.key.clone(),
            user: original.user.clone(),
            due_ms: default_due_ms(&queue),
            dedup_id: is_fifo(&queue)
                .then(|| scoped_dedup_id(&queue, &group, dedup_id_of(original).unwrap_or(&id))),
            ..content.into_message()
        };
        Ok(ForwardResult::Copy {
            queue: name.to_owned(),
            message: Box::new(message),
        })
    }

    fn request(
        &self,
        (subscription, url): (&Queue, &str),
        policy: &DeliveryPolicy,
        (kind, id): (&str, &str),
        body: &str,
    ) -> Request {
        Request::post(url, body.to_owned())
            .header("content-type", &policy.content_type)
            .header("x-amz-sns-message-type", kind)
            .header("x-amz-sns-message-id", id)
            .header("x-amz-sns-topic-arn", topic_arn(&self.config, subscription))
    }

    /// Posts a message to the endpoint. Fails if the endpoint rejects the message, or if no retry
    /// is left.
    async fn post(
        &self,
        subscription: &Queue,
        delivery: &Delivery,
        body: &str,
    ) -> Result<ForwardResult> {
        let url = self.url(subscription)?;
        let policy = self.delivery_policy(subscription).await?;
        let request = self.request(
            (subscription, &url),
            &policy,
            ("Notification", &id_of(subscription, delivery)),
            body,
        );
        let mut request = request.header(
            "x-amz-sns-subscription-arn",
            subscription_arn(&self.config, subscription),
        );
        if stored::is_on(subscription, "RawMessageDelivery") {
            request = request.header("x-amz-sns-rawdelivery", "true");
        }
        let (reason, is_temporary) = match self.sender.send(request).await {
            Ok(response) if response.is_success() => return Ok(ForwardResult::Done),
            Ok(response) => (
                format!("HTTP status {}", response.status),
                matches!(response.status, 429 | 500..),
            ),
            Err(error) => (error.to_string(), true),
        };
        match policy
            .delays
            .get(usize::from(delivery.failures))
            .filter(|_| is_temporary)
        {
            Some(delay) => Ok(ForwardResult::Retry {
                after: jitter(*delay),
                reason,
            }),
            None => Err(Error::invalid(reason)),
        }
    }
}
