//! The subjects of a schema registry.

use super::{Cluster, Snapshot};
use crate::declaration::entry::{Entries, Entry, Key};
use crate::declaration::file::Declaration;
use crate::declaration::kind::Kind;
use crate::declaration::plan::{Action, Change};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tidelog_client::schemas::{
    Compatibility, Config, Definition, Deleted, Dependency, Registry, Schema, Version,
};

fn definition(version: &Value) -> Result<Definition> {
    let body = json!({
        "schema": version["text"],
        "schemaType": version["format"],
        "references": version["references"],
        "metadata": version["metadata"],
        "ruleSet": version["rule_set"],
    });
    Ok(serde_json::from_value(body)?)
}

fn version(definition: Definition) -> Value {
    let mut version = json!({"format": definition.format.as_str(), "text": definition.text});
    if !definition.references.is_empty() {
        version["references"] = json!(definition.references);
    }
    for (name, value) in [
        ("metadata", definition.metadata),
        ("rule_set", definition.rule_set),
    ] {
        if let Some(value) = value {
            version[name] = value;
        }
    }
    version
}

fn missing_versions(change: &Change<'_>) -> Result<Vec<Definition>> {
    let registered = change
        .current
        .map(|current| current.list("version"))
        .unwrap_or_default();
    change
        .entry
        .list("version")
        .iter()
        .filter(|version| !registered.contains(version))
        .map(definition)
        .collect()
}

/// Whether the declared level takes effect only after the versions, which may be older than it. An
/// interrupted run leaves the level at `NONE`, so the next run decides the same.
fn defers_level(change: &Change<'_>) -> bool {
    change.touches("compatibility")
        && change
            .current
            .map_or(change.entry.list("version").len() > 1, |current| {
                current.word("compatibility") == "NONE"
            })
}

/// Parses a schema whose references may exist only in the files. Also returns whether the registry
/// has all of them.
async fn parse(
    registry: &Registry,
    schema: &Definition,
    declared: &Entries,
) -> Result<(Schema, bool)> {
    let mut texts: BTreeMap<String, String> = BTreeMap::new();
    let (mut pending, mut order, mut is_resolved) = (schema.references.clone(), Vec::new(), true);
    while let Some(reference) = pending.pop() {
        if texts.contains_key(&reference.name) {
            continue;
        }
        let (subject, number) = (&reference.subject, reference.version);
        let found = match registry
            .version(subject, Version::Number(number), Deleted::Exclude)
            .await
        {
            Err(error) if error.is_not_found() => {
                is_resolved = false;
                let entry = declared.get(&Key::global(Kind::Schema, subject));
                let version = entry
                    .and_then(|entry| entry.list("version").get((number as usize).checked_sub(1)?));
                definition(
                    version
                        .with_context(|| format!("subject {subject:?} has no version {number}"))?,
                )?
            }
            found => found?.definition,
        };
        pending.extend(found.references);
        order.push(reference.name.clone());
        texts.insert(reference.name, found.text);
    }
    let dependencies = Vec::from_iter(order.iter().rev().map(|name| Dependency {
        name,
        text: &texts[name],
    }));
    Ok((
        Schema::parse(schema.format, &schema.text, &dependencies)?,
        is_resolved,
    ))
}

fn check_level(level: &str, old: &Schema, new: &Schema) -> Result<()> {
    for (direction, reader, writer) in [("BACKWARD", new, old), ("FORWARD", old, new)] {
        if level.starts_with(direction) || level.starts_with("FULL") {
            ensure!(
                reader.check_reads(writer)?.is_empty(),
                "a new version is not {level} compatible with an earlier one"
            );
        }
    }
    Ok(())
}

async fn configure(registry: &Registry, entry: &Entry, level: Option<&str>) -> Result<()> {
    let mut config = Config::default();
    config.compatibility = level.map(str::parse::<Compatibility>).transpose()?;
    config.normalize = entry.value("normalize").as_bool();
    Ok(registry.set_config(Some(entry.name()), &config).await?)
}

impl Cluster<'_> {
    pub(super) async fn read_schemas(
        &self,
        wanted: &Declaration,
        snapshot: &mut Snapshot,
    ) -> Result<()> {
        let registry = self.registry()?;
        for subject in registry.subjects(Deleted::Exclude).await? {
            let mut entry = Entry::new(Kind::Schema, &json!({"name": subject}));
            let mut versions = Vec::new();
            if let Some(declared) = wanted.entries.get(&entry.key()) {
                // Only the registry knows which texts are the same schema.
                for version in declared.list("version") {
                    match registry
                        .look_up(&subject, &definition(version)?, false)
                        .await
                    {
                        // The validation explains an invalid schema, with its position in the file.
                        Err(error) if error.status() == Some(422) => {}
                        found => versions.extend(found?.map(|_| version.clone())),
                    }
                }
            } else if wanted.has_in_scope(&entry) {
                let numbers = registry.versions(&subject, Deleted::Exclude).await?;
                if numbers
                    .last()
                    .is_some_and(|last| *last as usize != numbers.len())
                {
                    snapshot
                        .omissions
                        .push(format!("the version numbers of {entry}, which have gaps"));
                }
                for number in numbers {
                    versions.push(version(
                        registry
                            .version(&subject, Version::Number(number), Deleted::Exclude)
                            .await?
                            .definition,
                    ));
                }
            }
            if wanted.concerns(&entry)
                && let Some(config) = registry.config(Some(&subject)).await?
            {
                entry.set(
                    "compatibility",
                    config.compatibility.map(Compatibility::as_str),
                );
                entry.set("normalize", config.normalize);
            }
            entry.set("version", versions);
            entry.add_to(&mut snapshot.entries);
        }
        Ok(())
    }

    pub(super) async fn validate_schema(
        &self,
        change: &Change<'_>,
        declared: &Entries,
    ) -> Result<()> {
        let (registry, subject) = (self.registry()?, change.entry.name());
        let level = match change.entry.text("compatibility") {
            Some(_) if defers_level(change) => "NONE",
            Some(level) => level,
            None => {
                let own = registry
                    .config(Some(subject))
                    .await?
                    .and_then(|config| config.compatibility);
                let global = registry
                    .config(None)
                    .await
                    .ok()
                    .flatten()
                    .and_then(|config| config.compatibility);
                own.or(global).map_or("NONE", Compatibility::as_str)
            }
        };
        let (missing, is_transitive) = (missing_versions(change)?, level.ends_with("TRANSITIVE"));
        let mut earlier: Vec<Schema> = Vec::new();
        if change.current.is_some() && !missing.is_empty() && level != "NONE" {
            let numbers = registry.versions(subject, Deleted::Exclude).await?;
            for number in numbers
                .into_iter()
                .rev()
                .take(if is_transitive { usize::MAX } else { 1 })
            {
                let found = registry
                    .version(subject, Version::Number(number), Deleted::Exclude)
                    .await?;
                earlier.push(registry.parse(&found.definition).await?);
            }
        }
        for (index, schema) in missing.iter().enumerate() {
            let (parsed, is_resolved) = parse(&registry, schema, declared).await?;
            if index == 0
                && change.current.is_some()
                && is_resolved
                && !change.touches("compatibility")
            {
                let check = registry.check(subject, None, schema, false).await?;
                ensure!(
                    check.is_compatible,
                    "a new version is incompatible: {}",
                    check.messages.join("; ")
                );
            } else {
                for old in &earlier {
                    check_level(level, old, &parsed)?;
                }
            }
            if !is_transitive {
                earlier.clear();
            }
            earlier.push(parsed);
        }
        Ok(())
    }

    pub(super) async fn change_schema(&self, change: &Change<'_>) -> Result<()> {
        let (registry, entry) = (self.registry()?, change.entry);
        if change.action == Action::Delete {
            registry.delete_subject(entry.name(), false).await?;
            return Ok(());
        }
        if defers_level(change) {
            configure(&registry, entry, Some("NONE")).await?;
        } else if change.touches("compatibility") || change.touches("normalize") {
            configure(&registry, entry, entry.text("compatibility")).await?;
        }
        for schema in missing_versions(change)? {
            registry.register(entry.name(), &schema, false).await?;
        }
        if defers_level(change) {
            configure(&registry, entry, entry.text("compatibility")).await?;
        }
        Ok(())
    }
}
