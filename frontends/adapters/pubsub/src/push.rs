//! Posts the messages of push subscriptions to their endpoints.

use crate::entries::{full_name, store, stored};
use crate::message;
use crate::name::{Collection::Subscriptions, project_of};
use crate::oidc::{self, Issuer};
use crate::settings::split_parameters;
use crate::status::{Result, invalid};
use crate::wire::{PubsubMessage, Subscription};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use futures_util::future::BoxFuture;
use hyper::header::{HeaderName, HeaderValue};
use prost::Message as _;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tidelog_messaging::catalog::{Forwarding, Queue, QueueSettings};
use tidelog_messaging::{
    Delivery, FORWARD_TIMEOUT, ForwardResult, Forwarder, Messaging, Table, Vault, masked_url,
};
use tidelog_push::{Request, Sender};
use tidelog_values::date_time::rfc3339;

/// The shortest and the longest backoff for a subscription without a retry policy.
const BACKOFF_MS: (u64, u64) = (100, 60_000);
/// The headers that a message's attributes cannot set, because a publisher must not control how a
/// request is framed, routed or authenticated.
const RESERVED_HEADERS: [&str; 12] = [
    "authorization",
    "connection",
    "content-length",
    "cookie",
    "expect",
    "forwarded",
    "host",
    "keep-alive",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];
const RESERVED_PREFIXES: [&str; 3] = ["proxy-", "x-forwarded-", "x-goog-"];

pub struct Pusher {
    pub sender: Sender,
    pub vault: Arc<dyn Vault>,
    pub default_project: String,
    pub core: Arc<dyn Messaging>,
    pub issuer: Arc<Issuer>,
}

impl Pusher {
    /// Returns the token to send, if the subscription has one. Fails if the subscription's owner
    /// may no longer act as the service account.
    async fn token(
        &self,
        entry: &Queue,
        subscription: &Subscription,
        url: &str,
    ) -> Result<Option<String>> {
        let Some(token) = subscription.oidc_token() else {
            return Ok(None);
        };
        let owner = entry
            .settings
            .forwarding
            .as_ref()
            .and_then(|forwarding| forwarding.owner.as_ref());
        let owner = owner.ok_or_else(|| invalid("the subscription has no owner"))?;
        oidc::authorize(&*self.core, owner, token)?;
        self.issuer.token(token, url).await.map(Some)
    }
}

impl Forwarder for Pusher {
    fn forward(&self, entry: Arc<Queue>, delivery: Delivery) -> BoxFuture<'_, ForwardResult> {
        Box::pin(async move {
            let subscription: Subscription = stored(&entry, Subscriptions).unwrap_or_default();
            let url = subscription.push_endpoint().unwrap_or_default();
            let url = self.vault.open_url(url).unwrap_or_default();
            let _memory = delivery.memory.clone();
            let project = project_of(&entry.definition.namespace, &self.default_project);
            let after = subscription
                .backoff(delivery.id.count, BACKOFF_MS)
                .max(Duration::from_millis(BACKOFF_MS.0));
            let deadline = Duration::from_secs(subscription.ack_deadline_seconds as u64);
            let mut request = request(project, (&subscription, &url), delivery)
                .timeout(deadline.min(FORWARD_TIMEOUT));
            match self.token(&entry, &subscription, &url).await {
                Ok(Some(token)) => {
                    request = request.header("authorization", format!("Bearer {token}"))
                }
                Ok(None) => {}
                Err(status) => {
                    return ForwardResult::Retry {
                        after,
                        reason: status.message,
                    };
                }
            }
            let reason = match self.sender.send(request.until_processing()).await {
                Ok(response) if matches!(response.status, 102 | 200 | 201 | 202 | 204) => {
                    return ForwardResult::Done;
                }
                Ok(response) => format!("HTTP status {}", response.status),
                Err(error) => error.to_string(),
            };
            ForwardResult::Retry { after, reason }
        })
    }

    fn target(&self, forwarding: &Forwarding, _: &Table) -> Option<String> {
        let (url, account) = split_parameters(&forwarding.parameters);
        Some(masked_url(url) + account)
    }

    fn is_readable(&self, entry: &Queue) -> bool {
        let forwarding = entry.settings.forwarding.as_ref();
        let url = forwarding.map(|forwarding| split_parameters(&forwarding.parameters).0);
        url.is_none_or(|url| self.vault.open_url(url).is_some())
    }

    fn sealed(&self, entry: &Queue) -> Option<(QueueSettings, Table)> {
        let mut subscription: Subscription = stored(entry, Subscriptions)?;
        let url = self.vault.seal_url(subscription.push_endpoint()?);
        if Some(&*url) == subscription.push_endpoint() {
            return None;
        }
        let (mut settings, mut attributes) = (
            entry.definition.settings.clone(),
            entry.definition.attributes.clone(),
        );
        let parameters = &mut settings.forwarding.as_mut()?.parameters;
        *parameters = [&url, split_parameters(parameters).1].concat();
        subscription.map_push_endpoint(|_| url);
        store(&mut attributes, Subscriptions, subscription.encode_to_vec());
        Some((settings, attributes))
    }
}

fn may_be_header(name: &str) -> bool {
    HeaderName::try_from(name).is_ok_and(|name| {
        let name = name.as_str();
        !RESERVED_HEADERS.contains(&name)
            && !RESERVED_PREFIXES
                .iter()
                .any(|prefix| name.starts_with(prefix))
    })
}

fn request(
    project: &str,
    (subscription, url): (&Subscription, &str),
    delivery: Delivery,
) -> Request {
    let name = full_name(project, Subscriptions, &subscription.name);
    let (time, attempt) = (
        rfc3339(delivery.appended_ms).unwrap_or_default(),
        u32::from(delivery.failures) + 1,
    );
    let PubsubMessage {
        data,
        mut attributes,
        message_id,
        ordering_key,
        ..
    } = message::from_core(delivery);
    if let Some(unwrapped) = subscription
        .push_config
        .as_ref()
        .and_then(|push| push.no_wrapper)
    {
        attributes.retain(|name, _| may_be_header(name));
        for (name, value) in [
            ("subscription-name", name),
            ("message-id", message_id),
            ("publish-time", time),
            ("ordering-key", ordering_key),
        ] {
            attributes
                .extend((!value.is_empty()).then(|| (format!("x-goog-pubsub-{name}"), value)));
        }
        attributes
            .retain(|_, value| unwrapped.write_metadata && HeaderValue::from_str(value).is_ok());
        return attributes
            .into_iter()
            .fold(Request::post(url, data), |request, (name, value)| {
                request.header(name, value)
            });
    }
    let mut body = json!({
        "subscription": name,
        "message": { "messageId": message_id, "message_id": message_id, "publishTime": time, "publish_time": time },
    });
    for (field, is_empty, value) in [
        (
            "data",
            data.is_empty(),
            BASE64_STANDARD.encode(&data).into(),
        ),
        ("attributes", attributes.is_empty(), json!(attributes)),
        ("orderingKey", ordering_key.is_empty(), json!(ordering_key)),
    ] {
        if !is_empty {
            body["message"][field] = value;
        }
    }
    if subscription.dead_letter_policy.is_some() {
        body["deliveryAttempt"] = attempt.into();
    }
    Request::post(url, body.to_string()).header("content-type", "application/json")
}
