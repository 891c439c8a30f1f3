//! Collects the plans of the changes that can discard messages.

use super::Cluster;
use super::steps::steps_of;
use crate::declaration::kind::Kind;
use crate::declaration::plan::{Action, Change};
use anyhow::Result;
use std::collections::{BTreeMap, BTreeSet};
use tidelog_client::{ConfigChange, Error};
use tidelog_ops::plan::{Effect, Severity, broker, group_settings, topic_settings};

/// The ways in which a run can discard messages.
pub struct Losses {
    /// One list for each change.
    pub of_changes: Vec<Vec<String>>,
    /// The losses of the resources that no change names.
    pub others: Vec<String>,
}

/// Whether the broker's plan says what the change does to the messages of a queue or a topic.
fn affects_messages(change: &Change<'_>) -> bool {
    match (change.entry.kind, change.action) {
        (_, Action::Create) => false,
        (Kind::Queue | Kind::Subscription, _) => true,
        (kind, action) => {
            action == Action::Delete
                && matches!(
                    kind,
                    Kind::Topic | Kind::Webhook | Kind::Exchange | Kind::Binding
                )
        }
    }
}

fn config_changes(change: &Change<'_>, table: &str) -> Vec<ConfigChange> {
    let each = change
        .settings(table)
        .into_iter()
        .map(|(name, value)| match value {
            Some(value) => ConfigChange::Set(name, value),
            None => ConfigChange::Delete(name),
        });
    each.collect()
}

/// A user who only checks for drift may lack the permission that a plan needs.
fn or_unknown(planned: Result<Vec<Effect>, Error>) -> Result<Vec<Effect>> {
    match planned {
        Err(error @ Error::Broker { .. }) => Ok(vec![Effect::harm(
            broker::EFFECTS_UNKNOWN,
            format!("the effects on messages are unknown: {error}"),
        )]),
        planned => Ok(planned?),
    }
}

impl Cluster<'_> {
    pub async fn losses(&self, changes: &[Change<'_>]) -> Result<Losses> {
        let mut losses = Losses {
            of_changes: vec![Vec::new(); changes.len()],
            others: Vec::new(),
        };
        let is_loss = |effect: &Effect| effect.severity >= Severity::Risk;
        let mut owners = BTreeMap::new();
        for (index, change) in changes.iter().enumerate() {
            let effects = or_unknown(self.effects_of_settings(change).await)?;
            losses.of_changes[index].extend(effects.into_iter().filter(is_loss).map(|it| it.text));
            if affects_messages(change) {
                let owner = owners.entry(change.kafka_name()).or_insert(index);
                // A binding has the name of its destination.
                if changes[*owner].entry.kind == Kind::Binding {
                    *owner = index;
                }
            }
        }
        if owners.is_empty() {
            return Ok(losses);
        }
        // A new queue can be the target that a changed one needs, so the broker gets all changes.
        let created = changes
            .iter()
            .filter(|it| it.action == Action::Create && it.entry.kind.is_queue());
        let created = BTreeSet::from_iter(created.map(Change::kafka_name));
        let steps = Vec::from_iter(changes.iter().flat_map(steps_of));
        let effects = or_unknown(broker::effects_of(self.admin, "plan the changes", &steps).await)?;
        for effect in effects.iter().filter(|it| it.code == broker::INCOMPLETE) {
            eprintln!("tidelog: warning: {}", effect.text);
        }
        for effect in effects.into_iter().filter(is_loss) {
            match owners.get(&effect.resource) {
                Some(index) => losses.of_changes[*index].push(effect.text),
                None if created.contains(&effect.resource) => {}
                None => losses.others.push(effect.text),
            }
        }
        Ok(losses)
    }

    async fn effects_of_settings(&self, change: &Change<'_>) -> Result<Vec<Effect>, Error> {
        let table = match (change.entry.kind, change.action) {
            (Kind::Group, Action::Alter | Action::Delete) => {
                let changes = config_changes(change, "settings");
                return Ok(
                    group_settings::plan(self.admin, change.entry.name(), &changes)
                        .await?
                        .effects,
                );
            }
            (Kind::Topic, Action::Alter) => "settings",
            (Kind::Queue, Action::Alter) => "topic_settings",
            _ => return Ok(Vec::new()),
        };
        if !change
            .settings(table)
            .iter()
            .any(|(name, _)| topic_settings::is_about_retention(name))
        {
            return Ok(Vec::new());
        }
        let (topic, changes) = (
            self.admin.describe_topic(&change.kafka_name()).await?,
            config_changes(change, table),
        );
        Ok(topic_settings::plan(self.admin, &topic, &changes)
            .await?
            .plan
            .effects)
    }
}
