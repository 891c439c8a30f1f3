//! Virtual hosts, exchanges, bindings, policies and the arguments of queues, through the AMQP
//! management API.

use super::http::segment;
use super::{Cluster, Snapshot};
use crate::declaration::entry::{Entries, Entry, Key, as_text};
use crate::declaration::file::Declaration;
use crate::declaration::kind::Kind;
use crate::declaration::plan::{Action, Change};
use crate::policy_loss;
use anyhow::{Result, bail, ensure};
use serde_json::{Value, json};
use tidelog_client::schemas::Method;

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

fn body(entry: &Entry) -> Value {
    let fields = entry.kind.fields().iter().map(|field| {
        (
            field.name.replace("apply_to", "apply-to"),
            entry.value(field.name),
        )
    });
    Value::Object(fields.filter(|(_, value)| !value.is_null()).collect())
}

fn section(entry: &Entry) -> &'static str {
    match entry.kind {
        Kind::Exchange => "exchanges",
        Kind::Policy if entry.has("operator") => "operator-policies",
        Kind::Policy => "policies",
        _ => "queues",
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
        let named = self.call(Method::Get, "/api/cluster-name", None).await?;
        let id = self.admin.describe_cluster().await?.id;
        ensure!(
            named["name"] == id.as_str(),
            "the management listener belongs to another cluster; check --management-url"
        );
        let file = self.call(Method::Get, "/api/definitions", None).await?;
        for item in items(&file["queues"]) {
            if item["type"] == "stream" {
                snapshot.add_stream(Entry::new(Kind::Queue, item), wanted);
            }
        }
        add_definitions(&file, wanted, &mut snapshot.entries);
        Ok(())
    }

    /// Validates an entry with the dry run of an import.
    pub(super) async fn validate_definition(&self, entry: &Entry) -> Result<()> {
        let mut file = json!({"vhosts": [{"name": entry.vhost()}]});
        let section = section(entry).trim_start_matches("operator-");
        file[section] = json!([body(entry)]);
        let report = self
            .call(Method::Post, "/api/definitions?dry_run=true", Some(file))
            .await?;
        if let Some(skipped) = items(&report["skipped"])
            .iter()
            .find(|skipped| skipped["section"] == section)
        {
            // The report also lists the ignored parts of an entry that is accepted.
            let is_accepted = ["changed", "unchanged"]
                .iter()
                .any(|count| report[*count][section] == 1);
            if !is_accepted {
                bail!(as_text(&skipped["reason"]));
            }
        }
        Ok(())
    }

    /// For each change, explains how it lets existing queues discard messages if it is that of a policy.
    /// Only one policy applies to a queue, so each step of the plan can put another into effect.
    pub async fn policy_losses(&self, changes: &[Change<'_>]) -> Result<Vec<Option<String>>> {
        let mut file = json!({"policies": [], "operator_policies": []});
        let (mut known, mut losses) = (Vec::new(), Vec::new());
        for Change { entry, action, .. } in changes {
            let mut found = Vec::new();
            if entry.kind == Kind::Policy {
                let mut policy = body(entry);
                if *action == Action::Delete {
                    // An import deletes nothing, but a policy that matches no name has the same effect.
                    policy["pattern"] = "^$".into();
                }
                if let Some(policies) = file[section(entry).replace('-', "_")].as_array_mut() {
                    policies.push(policy);
                }
                let path = "/api/definitions?dry_run=true";
                let report = self.call(Method::Post, path, Some(file.clone())).await?;
                found = policy_loss::in_report(&report);
                found.retain(|loss| !known.contains(loss));
                known.extend(found.iter().cloned());
            }
            losses.push((!found.is_empty()).then(|| found.join("; ")));
        }
        Ok(losses)
    }

    pub(super) async fn change_routing(&self, change: &Change<'_>) -> Result<()> {
        let entry = change.entry;
        let (vhost, name) = (segment(entry.vhost()), segment(entry.name()));
        let path = match entry.kind {
            Kind::Vhost => format!("/api/vhosts/{name}"),
            Kind::Binding => {
                let to = if entry.has("destination_type") {
                    "e"
                } else {
                    "q"
                };
                format!(
                    "/api/bindings/{vhost}/e/{}/{to}/{name}",
                    segment(entry.word("source"))
                )
            }
            _ => format!("/api/{}/{vhost}/{name}", section(entry)),
        };
        match (entry.kind, change.action) {
            (Kind::Binding, Action::Delete) => {
                let listed = self.call(Method::Get, &path, None).await?;
                for item in items(&listed) {
                    if Entry::new(Kind::Binding, item).key() == entry.key() {
                        let key = segment(&as_text(&item["properties_key"]));
                        self.call(Method::Delete, &format!("{path}/{key}"), None)
                            .await?;
                    }
                }
                Ok(())
            }
            (Kind::Binding, _) => self
                .call(Method::Post, &path, Some(body(entry)))
                .await
                .map(drop),
            (_, Action::Delete) => self.call(Method::Delete, &path, None).await.map(drop),
            _ => self
                .call(Method::Put, &path, Some(body(entry)))
                .await
                .map(drop),
        }
    }
}
