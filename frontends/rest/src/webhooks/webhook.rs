//! A webhook as an entry of the catalog: the subscription `webhook.NAME`, with forwarding.

use super::settings::{OnFailure, Order, Settings};
use super::signature::Secrets;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tidelog_broker_api::User;
use tidelog_messaging::catalog::{DEFAULT_NAMESPACE, Forwarding, Protocol, Queue, QueueSettings};
use tidelog_messaging::{Client, SEALED_PREFIX, Vault};
use tidelog_push::PushError;

pub const HANDLER: &str = "webhook";
pub const QUEUE_PREFIX: &str = "webhook.";
/// The most records in flight for each partition, unless two batches have more.
const PARALLELISM: u32 = 16;
const AWAITS_CONSENT: &str = "the receiver has not completed the handshake";

/// The parameters of the forwarding.
#[derive(Clone, Serialize, Deserialize)]
pub struct Parameters {
    pub settings: Settings,
    pub secrets: Secrets,
    /// The `source` of the topic's events.
    pub source: String,
    /// How the cluster names itself in the handshake of CloudEvents, and afterwards.
    pub origin: String,
    /// The most requests per second that the receiver has allowed in its handshake.
    pub allowed_rate: Option<u32>,
    /// Set until the receiver has consented.
    pub challenge: Option<Challenge>,
}

impl Parameters {
    fn secrets(&mut self) -> impl Iterator<Item = &mut String> {
        let Secrets { current, previous } = &mut self.secrets;
        [current]
            .into_iter()
            .chain(previous.as_mut().map(|(secret, _)| secret))
    }

    /// As the catalog stores them, with the secrets and the query of the URL encrypted.
    fn sealed(&self, vault: &dyn Vault, name: &str) -> String {
        let mut sealed = self.clone();
        sealed.settings.url = vault.seal_url(&sealed.settings.url);
        sealed
            .secrets()
            .for_each(|secret| *secret = vault.seal(secret, name));
        json!(sealed).to_string()
    }

    /// Decrypts what this cluster can, and leaves the rest.
    fn open(&mut self, vault: &dyn Vault, name: &str) {
        if let Some(url) = vault.open_url(&self.settings.url) {
            self.settings.url = url;
        }
        for secret in self.secrets() {
            if let Some(plain) = vault.open(secret, name) {
                *secret = plain;
            }
        }
        self.secrets
            .previous
            .take_if(|(secret, _)| secret.starts_with(SEALED_PREFIX));
    }

    /// False if the URL or the signing secret was encrypted with another cluster's key.
    pub fn is_readable(&self) -> bool {
        let query = self.settings.url.split_once('?').map(|(_, query)| query);
        let mut texts = query.into_iter().chain([&*self.secrets.current]);
        !texts.any(|text| text.starts_with(SEALED_PREFIX))
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Challenge {
    pub code: String,
    /// In milliseconds since the Unix epoch.
    pub expires_ms: i64,
}

#[derive(Clone)]
pub struct Webhook {
    pub name: String,
    pub topic: String,
    pub parameters: Parameters,
    /// Why a user or the receiver has stopped the deliveries.
    pub pause: Option<String>,
    pub owner: User,
}

pub fn client_of(user: &User) -> Client {
    Client {
        user: user.clone(),
        namespace: DEFAULT_NAMESPACE.to_owned(),
        listener: "HTTP".to_owned(),
        protocol: Protocol::Rest,
        connection: None,
        account: Default::default(),
    }
}

impl Webhook {
    pub fn of(queue: &Queue, vault: &dyn Vault) -> Option<Webhook> {
        let forwarding = queue.definition.settings.forwarding.as_ref();
        let forwarding = forwarding.filter(|forwarding| forwarding.handler == HANDLER)?;
        let name = queue.definition.name.strip_prefix(QUEUE_PREFIX)?;
        let mut parameters: Parameters = serde_json::from_str(&forwarding.parameters).ok()?;
        parameters.open(vault, name);
        Some(Webhook {
            name: name.to_owned(),
            topic: queue.topic().to_owned(),
            parameters,
            pause: forwarding
                .pause
                .clone()
                .filter(|reason| reason != AWAITS_CONSENT),
            owner: forwarding.owner.clone()?,
        })
    }

    /// The forwarding of `queue` with its secrets encrypted, if that changes it.
    pub fn resealed(queue: &Queue, vault: &dyn Vault) -> Option<QueueSettings> {
        let (webhook, mut settings) = (
            Webhook::of(queue, vault)?,
            queue.definition.settings.clone(),
        );
        settings.forwarding.as_mut()?.parameters = webhook.parameters.sealed(vault, &webhook.name);
        (settings != queue.definition.settings).then_some(settings)
    }

    pub fn settings(&self) -> &Settings {
        &self.parameters.settings
    }

    pub fn dead_letter_topic(&self) -> Option<String> {
        (self.settings().on_failure == OnFailure::DeadLetter).then(|| format!("{}.dlq", self.topic))
    }

    fn stop_reason(&self) -> Option<String> {
        let awaited = self.parameters.challenge.as_ref().map(|_| AWAITS_CONSENT);
        self.pause.as_deref().or(awaited).map(str::to_owned)
    }

    /// Keeps those of the `current` settings that are not a webhook's.
    pub fn queue_settings(&self, current: QueueSettings, vault: &dyn Vault) -> QueueSettings {
        let forwarding = Forwarding {
            handler: HANDLER.to_owned(),
            parameters: self.parameters.sealed(vault, &self.name),
            rate: self
                .settings()
                .rate
                .into_iter()
                .chain(self.parameters.allowed_rate)
                .min(),
            parallelism: PARALLELISM.max(2 * u32::from(self.settings().batch_size.unwrap_or(0))),
            pause: self.stop_reason(),
            ..Forwarding::default()
        };
        QueueSettings {
            forwarding: Some(Box::new(forwarding)),
            is_ordered: true,
            is_sequential: self.settings().order == Order::Partition,
            dead_letter_exchange: self.dead_letter_topic().map(|_| String::new()),
            dead_letter_routing_key: self.dead_letter_topic(),
            ..current
        }
    }

    /// What a user with Describe may see. `is_held` says whether the cluster is held.
    pub fn describe(&self, is_held: bool) -> Value {
        let mut fields = json!(self.settings());
        fields["name"] = json!(self.name);
        fields["topic"] = json!(self.topic);
        fields["url"] = json!(self.settings().shown_url());
        fields["owner"] = json!(self.owner.name);
        fields["dead_letter_topic"] = json!(self.dead_letter_topic());
        fields["reason"] = json!(
            self.stop_reason()
                .or_else(|| is_held.then(|| PushError::Held.to_string()))
        );
        fields["state"] = json!(match (&self.pause, &self.parameters.challenge) {
            (Some(_), _) => "paused",
            (None, Some(_)) => "unvalidated",
            (None, None) if is_held => "held",
            (None, None) => "active",
        });
        fields
    }
}
