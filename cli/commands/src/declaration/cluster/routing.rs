//! Reads virtual hosts, exchanges, bindings, policies and the arguments of queues, which a broker
//! describes as in RabbitMQ's definitions.

use super::steps::steps_of;
use super::{Cluster, Snapshot};
use crate::declaration::entry::{Entries, Entry, Key};
use crate::declaration::file::Declaration;
use crate::declaration::kind::Kind;
use crate::declaration::plan::Change;
use crate::policy_loss;
use anyhow::Result;
use serde_json::Value;
use tidelog_ops::catalog::definitions;

fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

fn is_needed(wanted: &Declaration, snapshot: &Snapshot) -> bool {
    let has_routing = !snapshot.lacks_routing;
    let uses_exchange = |entry: &Entry| {
        entry
            .queue_setting("dead.letter.exchange")
            .map_or(entry.has("settings.dead.letter.routing.key"), |name| {
                !name.is_empty()
            })
    };
    let is_declared = wanted.entries.values().any(|entry| {
        entry.kind.is_routing()
            || entry.has("arguments")
            || (has_routing && (entry.has("vhost") || uses_exchange(entry)))
    });
    let prunes_queues = wanted.scope.contains_key(&Kind::Queue);
    let is_affected = snapshot.entries.values().any(|entry| {
        !entry.is_managed
            && ((entry.has("arguments") && wanted.has_in_scope(entry))
                || (has_routing && prunes_queues && uses_exchange(entry)))
    });
    is_declared || is_affected || (has_routing && wanted.scope.keys().any(|kind| kind.is_routing()))
}

fn add_definitions(file: &Value, wanted: &Declaration, entries: &mut Entries) {
    for (kind, section) in [
        (Kind::Vhost, "vhosts"),
        (Kind::Exchange, "exchanges"),
        (Kind::Binding, "bindings"),
    ] {
        for item in items(&file[section]) {
            let mut entry = Entry::new(kind, item);
            // Other protocols build their topics from a queue with an exchange of the same name.
            let is_foreign = |name: &str| {
                entries
                    .get(&Key::new(Kind::Queue, entry.vhost(), name))
                    .is_some_and(|queue| queue.is_managed)
            };
            let is_managed = kind != Kind::Vhost
                && (is_foreign(entry.name()) || is_foreign(entry.word("source")));
            entry.is_managed = is_managed && !wanted.entries.contains_key(&entry.key());
            entry.add_to(entries);
        }
    }
    for item in items(&file["policies"])
        .iter()
        .chain(items(&file["parameters"]))
    {
        let policy = item.get("value").unwrap_or(item);
        let mut entry = Entry::new(Kind::Policy, policy);
        entry.set("name", item["name"].clone());
        entry.set("vhost", item["vhost"].clone());
        entry.set("operator", item.get("value").is_some());
        entry.set("apply_to", policy["apply-to"].clone());
        entry.add_to(entries);
    }
    for item in items(&file["queues"]) {
        let key = Entry::new(Kind::Queue, item).key();
        let is_declared = wanted
            .entries
            .get(&key)
            .is_some_and(|entry| entry.has("arguments"));
        if let Some(entry) = entries
            .get_mut(&key)
            .filter(|entry| is_declared || entry.has("arguments"))
        {
            entry.set("arguments", item["arguments"].clone());
            entry.set("auto_delete", item["auto_delete"].clone());
            entry.set("durable", item["durable"].clone());
        }
    }
}

impl Cluster<'_> {
    pub(super) async fn read_routing(
        &self,
        wanted: &Declaration,
        snapshot: &mut Snapshot,
    ) -> Result<()> {
        if !is_needed(wanted, snapshot) {
            return Ok(());
        }
        self.read_definitions(wanted, snapshot).await
    }

    pub(super) async fn read_definitions(
        &self,
        wanted: &Declaration,
        snapshot: &mut Snapshot,
    ) -> Result<()> {
        let file: Value = serde_json::from_str(&definitions(self.admin, &[]).await?)?;
        for item in items(&file["queues"]) {
            if item["type"] == "stream" {
                snapshot.add_stream(Entry::new(Kind::Queue, item), wanted);
            }
        }
        add_definitions(&file, wanted, &mut snapshot.entries);
        Ok(())
    }

    /// For each change, explains how it lets existing queues discard messages if it is that of a policy.
    /// Only one policy applies to a queue, so each step of the plan can put another into effect.
    pub async fn policy_losses(&self, changes: &[Change<'_>]) -> Result<Vec<Option<String>>> {
        let (mut policies, mut known, mut losses) = (Vec::new(), Vec::new(), Vec::new());
        for change in changes {
            let mut found = Vec::new();
            if change.entry.kind == Kind::Policy {
                policies.extend(steps_of(change));
                let report = definitions(self.admin, &policies).await?;
                found = policy_loss::in_report(&serde_json::from_str(&report)?);
                found.retain(|loss| !known.contains(loss));
                known.extend(found.iter().cloned());
            }
            losses.push((!found.is_empty()).then(|| found.join("; ")));
        }
        Ok(losses)
    }
}
