//! Queues and subscriptions. One export of the catalog describes them all, with their settings as
//! they were declared and not as policies have changed them.

use super::topics::new_topic;
use super::{Cluster, Snapshot};
use crate::cluster::backup::catalog::entries::{Entries as Catalog, Queue};
use crate::declaration::entry::{Entries, Entry, Key};
use crate::declaration::file::Declaration;
use crate::declaration::kind::Kind;
use crate::declaration::plan::{Action, Change};
use anyhow::{Context, Result, bail, ensure};
use serde_json::json;
use std::collections::HashSet;
use tidelog_catalog::records::SettingsRecord;
use tidelog_catalog::setting_table::{changeable, find_changeable};
use tidelog_client::{ConfigResource, DeclaredQueue, ErrorCode};
use tidelog_ops::queue_declaration::conflict;

/// The attribute of a queue that AMQP has declared as not durable, in the encoding of AMQP 1.0.
const TRANSIENT: &[u8] = b"amqp.durable\x42";
/// The name of the attribute with a queue's arguments, and that attribute with an empty table.
const ARGUMENTS: &[u8] = b"amqp.arguments";
const NO_ARGUMENTS: &[u8] = b"amqp.arguments\xd1\0\0\0\x04\0\0\0\0";

fn of_catalog(queue: &Queue) -> Entry {
    let kind = if queue.subscription.is_some() {
        Kind::Subscription
    } else {
        Kind::Queue
    };
    let fields = json!({
        "name": queue.name,
        "vhost": queue.namespace,
        "auto_delete": queue.auto_delete,
        "topic": queue.topic(),
        "filter": queue.subscription.as_ref().and_then(|it| it.filter.as_ref()),
    });
    let mut entry = Entry::new(kind, &fields);
    entry.group = Some(queue.resource.clone());
    let settings = SettingsRecord::settings(queue.settings.as_ref());
    for setting in changeable() {
        entry.set(
            &format!("settings.{}", setting.name),
            (setting.value)(&settings),
        );
    }
    let contains = |part: &[u8]| queue.attributes.windows(part.len()).any(|it| it == part);
    let has_arguments = contains(ARGUMENTS) && !contains(NO_ARGUMENTS);
    let is_webhook_target =
        queue.stream.is_some() && !has_arguments && queue.name.ends_with(".dlq");
    entry.is_managed = is_webhook_target || queue.is_retired || queue.forwarded_exchange.is_some();
    let needs_amqp = has_arguments
        || queue.stream.is_some()
        || queue.auto_delete
        || contains(TRANSIENT)
        || queue.resource != entry.full_name();
    if kind == Kind::Queue && needs_amqp {
        // The definitions supply the values.
        entry.set("arguments", json!({}));
    }
    entry
}

/// Whether the broker has created the queue for the dead letters of another, as it will in any cluster.
fn is_default_target(queue: &DeclaredQueue) -> bool {
    let origin = queue.declared_name.strip_suffix(".dlq");
    queue.role.is_none() && origin.is_some() && origin == queue.parent.as_deref()
}

/// Whether no user has declared the queue or given it a setting.
fn is_untouched(queue: &Entry, wanted: &Declaration) -> bool {
    queue.settings("settings").is_empty() && !wanted.entries.contains_key(&queue.key())
}

impl Snapshot {
    /// Without the catalog, only its name and the settings of a stream identify the dead-letter
    /// topic of a webhook.
    pub(super) fn mark_webhook_targets(&mut self, wanted: &Declaration) {
        for (key, entry) in &mut self.entries {
            if key.kind == Kind::Topic
                && key.name.ends_with(".dlq")
                && entry.word("settings.message.timestamp.type") == "LogAppendTime"
                && entry.word("settings.max.message.bytes") == "18874368"
                && !wanted.entries.contains_key(key)
            {
                entry.is_managed = true;
            }
        }
    }

    /// Adds a declared queue that only the definitions have: Kafka's list has no streams.
    pub(super) fn add_stream(&mut self, entry: Entry, wanted: &Declaration) {
        let (key, topic) = (entry.key(), Key::global(Kind::Topic, &entry.full_name()));
        if wanted.entries.contains_key(&key)
            && !self.entries.contains_key(&key)
            && self.entries.contains_key(&topic)
        {
            self.add_queue(entry, !wanted.entries.contains_key(&topic));
        }
    }

    fn add_queue(&mut self, mut entry: Entry, owns_topic: bool) {
        if owns_topic
            && let Some(topic) = self
                .entries
                .get_mut(&Key::global(Kind::Topic, &entry.kafka_name()))
        {
            topic.is_managed = true;
            entry.set("partitions", topic.value("partitions"));
        }
        if let Some(vhost) = entry.text("vhost") {
            Entry::new(Kind::Vhost, &json!({"name": vhost})).add_to(&mut self.entries);
        }
        entry.add_to(&mut self.entries);
    }

    /// Marks a queue that stands for a webhook or for a resource of another protocol.
    fn mark_foreign(&mut self, entry: &mut Entry, wanted: &Declaration) {
        entry.is_managed = true;
        if entry.kind == Kind::Subscription && entry.name().starts_with("webhook.") {
            self.has_webhooks = true;
            // The entry of the webhook has the same reference, and may be pruned with its topic.
            if wanted.mentions(Kind::Webhook) {
                entry.fields.remove("topic");
            }
        } else if wanted.concerns(entry) {
            self.omissions
                .push(format!("{entry}, which another protocol manages"));
        }
    }
}

impl Cluster<'_> {
    pub(super) async fn read_queues(
        &self,
        wanted: &Declaration,
        snapshot: &mut Snapshot,
    ) -> Result<()> {
        let listed = match self.admin.list_queues().await {
            Err(error) if error.code() == Some(ErrorCode::UNSUPPORTED_VERSION) => {
                if let Some(entry) = wanted
                    .entries
                    .values()
                    .find(|entry| entry.kind.is_queue() || entry.kind.is_routing())
                {
                    bail!(entry.problem("", error));
                }
                snapshot.lacks_routing = true;
                return Ok(());
            }
            listed => listed?,
        };
        let exported = match self.admin.export_catalog().await {
            Err(error) if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
                snapshot.lacks_catalog = true;
                return self.describe_queues(&listed, wanted, snapshot).await;
            }
            exported => exported?,
        };
        let catalog =
            Catalog::decode(&exported.parts).context("the cluster's catalog cannot be read")?;
        // The broker infers the roles that older entries do not store.
        let foreign: HashSet<&String> = listed
            .iter()
            .filter(|queue| queue.role.is_some())
            .map(|queue| &queue.name)
            .collect();
        let default_targets = listed.iter().filter(|queue| is_default_target(queue));
        let default_targets: HashSet<&String> = default_targets.map(|queue| &queue.name).collect();
        for queue in &catalog.queues {
            let mut entry = of_catalog(queue);
            entry.is_managed |=
                default_targets.contains(&queue.resource) && is_untouched(&entry, wanted);
            if foreign.contains(&queue.resource)
                || queue.role.as_ref().is_some_and(|role| role.role != 0)
            {
                snapshot.mark_foreign(&mut entry, wanted);
            }
            if queue.forwarded_exchange.is_some() {
                // The log of a delayed exchange must not hide a queue with the exchange's name.
                entry.set("name", format!("log of {}", queue.name));
            }
            snapshot.add_queue(entry, queue.subscription.is_none() && !queue.is_adopted);
        }
        snapshot.has_policy_targets = catalog
            .policies
            .iter()
            .filter_map(|policy| policy.settings.as_ref())
            .any(|settings| settings.dead_letter_exchange.is_some());
        snapshot.lacks_routing = catalog.exchanges.is_empty()
            && catalog.bindings.is_empty()
            && catalog.policies.is_empty()
            && catalog.namespaces.is_empty()
            && catalog.namespace_attributes.is_empty();
        Ok(())
    }

    /// Reads the queues one by one, for a user who has no permissions on the cluster.
    async fn describe_queues(
        &self,
        listed: &[DeclaredQueue],
        wanted: &Declaration,
        snapshot: &mut Snapshot,
    ) -> Result<()> {
        for queue in listed.iter().filter(|queue| !queue.is_temporary) {
            let kind = if queue.topic == queue.name {
                Kind::Queue
            } else {
                Kind::Subscription
            };
            let fields = json!({
                "name": queue.declared_name, "vhost": queue.namespace,
                "topic": queue.topic, "filter": queue.filter,
            });
            let mut entry = Entry::new(kind, &fields);
            entry.group = Some(queue.name.clone());
            let mut owns_topic = kind == Kind::Queue
                && !wanted
                    .entries
                    .contains_key(&Key::global(Kind::Topic, &queue.name));
            if queue.role.is_some() {
                snapshot.mark_foreign(&mut entry, wanted);
            } else if wanted.concerns(&entry) {
                let described = self
                    .admin
                    .describe_queue(&queue.name)
                    .await?
                    .unwrap_or_default();
                let declared = wanted.entries.get(&entry.key());
                for (name, value) in described.settings {
                    let path = format!("settings.{name}");
                    // The description includes the settings of a policy, which no change can remove.
                    let is_own = queue.policy.is_none()
                        || declared.is_none_or(|declared| declared.has(&path));
                    if is_own && find_changeable(&name).is_some() {
                        entry.set(&path, value);
                    }
                }
                owns_topic = owns_topic && self.deletes_consumed(&queue.name).await?;
            }
            entry.is_managed |= is_default_target(queue) && is_untouched(&entry, wanted);
            if queue.role.is_none() && wanted.concerns(&entry) {
                let omission = format!(
                    "any arguments of {entry}, which only a user with DescribeConfigs on the cluster can find"
                );
                snapshot.omissions.push(omission);
            }
            snapshot.add_queue(entry, owns_topic);
        }
        Ok(())
    }

    async fn deletes_consumed(&self, topic: &str) -> Result<bool> {
        let described = self
            .admin
            .describe_many_configs(&[ConfigResource::Topic(topic.to_owned())])
            .await?;
        let policy = described
            .into_iter()
            .flatten()
            .find(|config| config.name == "cleanup.policy");
        // A queue creates its missing topic with this policy.
        Ok(policy
            .and_then(|config| config.value)
            .is_none_or(|policy| policy.contains("consumed")))
    }

    pub(super) async fn validate_queue(
        &self,
        change: &Change<'_>,
        declared: &Entries,
    ) -> Result<()> {
        let (entry, name) = (change.entry, change.kafka_name());
        let topic = entry.text("topic").unwrap_or(&name);
        if entry.has("settings.retention.ms") && !entry.has("arguments") {
            let has_effect = match declared.get(&Key::global(Kind::Topic, topic)) {
                Some(topic) => topic.word("settings.cleanup.policy").contains("consumed"),
                None => self.deletes_consumed(topic).await?,
            };
            ensure!(
                has_effect,
                "retention.ms needs a topic with cleanup.policy=consumed"
            );
        }
        if change.action == Action::Create {
            if let Some(reason) = conflict(self.admin, &name, topic).await {
                bail!(reason);
            }
            if entry.has("arguments") {
                return Ok(());
            }
            if !entry.has("vhost") && !entry.settings("topic_settings").is_empty() {
                self.admin.create_topic(&new_topic(entry), true).await?;
            } else if entry.kind == Kind::Queue
                && let Err(error) = self.admin.create_topic(&new_topic(entry), true).await
                && error.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED)
            {
                // A queue needs the same permission as its topic, which may already exist.
                return Err(error.into());
            }
        } else if entry.kind == Kind::Queue {
            self.change_settings(change, &name, true).await?;
        }
        Ok(())
    }
}
