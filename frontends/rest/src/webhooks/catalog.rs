//! Reads and changes webhooks in the catalog, where the core authorizes and audits the user.

use super::webhook::{QUEUE_PREFIX, Webhook, client_of};
use crate::error::{Code, Result};
use futures_util::future::join;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_api::User;
use tidelog_messaging::catalog::{
    Queue, QueueDefinition, QueueKind, QueueSettings, Role, Subscription,
};
use tidelog_messaging::{
    Client, DeleteConditions, Error, ForwardingHealth, Messaging, SeekTarget, Table, Vault,
};
use tidelog_values::clock::now_ms;
use tokio::time::{Instant, timeout_at};

const UPDATE_ATTEMPTS_MAX: usize = 10;
/// A partition without a leader leaves the counts unknown after this time.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(5);
const CONCURRENT_COUNTS_MAX: usize = 32;
/// A webhook is slow while its receiver has not responded for this long.
const SLOW_ATTEMPT_MS: i64 = 3_000;
/// The attribute that counts a webhook's changes. An attempt pauses the webhook only if its entry is as it
/// was at the attempt's start, and a pause that is followed by a resumption would otherwise restore that.
const REVISION: &str = "webhook.revision";

/// The webhooks, as one user may see and change them.
pub struct Catalog<'a> {
    core: &'a dyn Messaging,
    vault: Arc<dyn Vault>,
    client: Client,
}

fn queue_name(webhook: &str) -> String {
    format!("{QUEUE_PREFIX}{webhook}")
}

/// Says how the attempts fare, whereas a webhook's state says whether it makes any.
fn health_word(health: Option<&ForwardingHealth>, now_ms: i64) -> &'static str {
    match health {
        None => "unknown",
        Some(it) if it.is_failing => "failing",
        Some(it)
            if it
                .attempt_began_ms
                .is_some_and(|ms| now_ms - ms >= SLOW_ATTEMPT_MS) =>
        {
            "slow"
        }
        Some(_) => "ok",
    }
}

fn raise_revision(attributes: &mut Table) {
    use tidelog_messaging::Value::I64;
    match attributes.iter_mut().find(|(name, _)| name == REVISION) {
        Some((_, I64(revision))) => *revision += 1,
        _ => attributes.push((REVISION.to_owned(), I64(1))),
    }
}

impl<'a> Catalog<'a> {
    pub fn new(core: &'a dyn Messaging, user: &User) -> Catalog<'a> {
        Catalog {
            core,
            vault: core.vault(),
            client: client_of(user),
        }
    }

    pub async fn find(&self, name: &str) -> Result<(Arc<Queue>, Webhook)> {
        let unknown = || Code::NotFound.error(format!("webhook {name:?} does not exist"));
        let queue = match self.core.queue(&self.client, &queue_name(name)).await {
            Err(Error::NotFound { .. }) => return Err(unknown()),
            queue => queue?,
        };
        let webhook = Webhook::of(&queue, &*self.vault).ok_or_else(unknown)?;
        Ok((queue, webhook))
    }

    /// Unlike [`Catalog::find`], this leaves no entry in the audit log.
    pub fn peek(&self, name: &str) -> Option<Webhook> {
        let (queues, name) = (self.core.queues(&self.client), queue_name(name));
        Webhook::of(
            queues.iter().find(|queue| queue.definition.name == name)?,
            &*self.vault,
        )
    }

    pub async fn list(&self) -> Value {
        let mut queues = self.core.queues(&self.client);
        queues.retain(|queue| Webhook::of(queue, &*self.vault).is_some());
        let (mut all, deadline) = (Vec::new(), Instant::now() + PROGRESS_TIMEOUT);
        for chunk in queues.chunks(CONCURRENT_COUNTS_MAX) {
            let described = chunk
                .iter()
                .map(|queue| self.with_progress(queue, deadline));
            all.extend(futures_util::future::join_all(described).await);
        }
        all.into()
    }

    pub async fn describe(&self, name: &str) -> Result<Value> {
        let (queue, _) = self.find(name).await?;
        Ok(self
            .with_progress(&queue, Instant::now() + PROGRESS_TIMEOUT)
            .await)
    }

    async fn with_progress(&self, queue: &Arc<Queue>, deadline: Instant) -> Value {
        let mut fields = Webhook::of(queue, &*self.vault)
            .map_or(Value::Null, |webhook| webhook.describe(self.core.is_held()));
        let progress = join(
            self.core.count(queue, false),
            self.core.forwarding_health(queue),
        );
        let (counts, health) = timeout_at(deadline, progress).await.ok().unzip();
        let counts = counts.and_then(Result::ok);
        fields["queue"] = json!(queue.resource);
        fields["waiting"] = json!(counts.map(|counts| counts.ready));
        fields["in_flight"] = json!(counts.map(|counts| counts.leased));
        fields["retrying"] = json!(counts.map(|counts| counts.delayed));
        fields["dead_letters"] = json!(counts.map(|counts| counts.dead_lettered));
        let health = health.and_then(Result::ok);
        fields["health"] = json!(health_word(health.as_ref(), now_ms()));
        let failure = health.and_then(|health| health.last_failure);
        fields["last_failure"] =
            json!(failure.map(|f| json!({"time_ms": f.time_ms, "reason": f.reason})));
        fields
    }

    pub async fn create(&self, webhook: &Webhook) -> Result<()> {
        let definition = QueueDefinition {
            name: queue_name(&webhook.name),
            subscription: Some(Subscription {
                topic: webhook.topic.clone(),
                filter: None,
            }),
            settings: webhook.queue_settings(QueueSettings::default(), &*self.vault),
            role: Role::Webhook,
            ..QueueDefinition::default()
        };
        match self
            .core
            .declare_queue(&self.client, definition)
            .await?
            .is_new
        {
            true => Ok(()),
            false => {
                Err(Code::Conflict.error(format!("webhook {:?} exists already", webhook.name)))
            }
        }
    }

    /// A new topic keeps its copies for as long as the webhook's topic keeps records.
    pub async fn declare_dead_letter_topic(&self, webhook: &Webhook) -> Result<()> {
        if let Some(name) = webhook.dead_letter_topic() {
            let kind = QueueKind::Stream {
                max_age_ms: self.core.retention_ms(&webhook.topic),
                max_bytes: None,
            };
            let definition = QueueDefinition {
                name,
                kind,
                ..QueueDefinition::default()
            };
            self.core.declare_queue(&self.client, definition).await?;
        }
        Ok(())
    }

    /// Applies `change` to the current state, and again if another change came first.
    pub async fn update(
        &self,
        name: &str,
        change: &(dyn Fn(&mut Webhook) -> Result<()> + Sync),
    ) -> Result<Webhook> {
        for _ in 0..UPDATE_ATTEMPTS_MAX {
            let (queue, mut webhook) = self.find(name).await?;
            let earlier = json!(webhook.parameters);
            change(&mut webhook)?;
            let current = &queue.definition.settings;
            let mut settings = webhook.queue_settings(current.clone(), &*self.vault);
            // Encrypting the same parameters must not make this user the owner.
            if let Some((new, old)) = settings
                .forwarding
                .as_mut()
                .zip(current.forwarding.as_ref())
                && json!(webhook.parameters) == earlier
            {
                new.parameters.clone_from(&old.parameters);
            }
            let mut attributes = queue.definition.attributes.clone();
            if settings != *current {
                raise_revision(&mut attributes);
            }
            if self
                .core
                .update_queue(&self.client, &queue, settings, attributes)
                .await?
            {
                return Ok(self.find(name).await?.1);
            }
        }
        Err(Code::Conflict.error(format!("others keep changing webhook {name:?}")))
    }

    pub async fn seek(&self, name: &str, target: &SeekTarget) -> Result<()> {
        Ok(self
            .core
            .seek(&self.client, &queue_name(name), target)
            .await?)
    }

    pub async fn delete(&self, name: &str) -> Result<()> {
        let (queue, _) = self.find(name).await?;
        self.core
            .delete_queue(
                &self.client,
                &queue.definition.name,
                DeleteConditions::default(),
            )
            .await?;
        Ok(())
    }
}
