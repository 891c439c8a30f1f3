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
    Compatibility, Config, Definition, Deleted, Dependency, Reference, Registry, Schema, Version,
};

/// Ends a cycle of references between numbered versions.
const REFERENCE_DEPTH_MAX: usize = 32;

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

/// Returns the declared version that has the reference's number in its field `number`.
fn numbered<'a>(declared: &'a Entries, reference: &Reference) -> Option<&'a Value> {
    let entry = declared.get(&Key::global(Kind::Schema, &reference.subject))?;
    let mut versions = entry.list("version").iter();
    versions.find(|version| version["number"] == reference.version)
}

/// Gives the references to [`numbered`] versions the registry's numbers. Returns `None` if the
/// registry lacks such a version.
async fn renumbered(
    registry: &Registry,
    version: &Value,
    declared: &Entries,
    depth: usize,
) -> Result<Option<Definition>> {
    ensure!(
        depth < REFERENCE_DEPTH_MAX,
        "the references of the schemas form a cycle, or are nested too deeply"
    );
    let mut schema = definition(version)?;
    for reference in &mut schema.references {
        if let Some(target) = numbered(declared, reference) {
            let found = look_up(registry, &reference.subject, target, declared, depth + 1);
            let Some(number) = Box::pin(found).await? else {
                return Ok(None);
            };
            reference.version = number;
        }
    }
    Ok(Some(schema))
}

/// Returns the registry's number of a declared version. Only the registry knows which texts are the
/// same schema.
async fn look_up(
    registry: &Registry,
    subject: &str,
    version: &Value,
    declared: &Entries,
    depth: usize,
) -> Result<Option<i32>> {
    let Some(schema) = renumbered(registry, version, declared, depth).await? else {
        return Ok(None);
    };
    match registry.look_up(subject, &schema, false).await {
        // The validation explains an invalid schema, with its position in the file.
        Err(error) if error.status() == Some(422) => Ok(None),
        found => Ok(found?.map(|found| found.version)),
    }
}

fn missing_versions<'a>(change: &Change<'a>) -> Vec<&'a Value> {
    let registered = change
        .current
        .map(|current| current.list("version"))
        .unwrap_or_default();
    change
        .entry
        .list("version")
        .iter()
        .filter(|version| !registered.contains(version))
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

/// Returns the registry's version with the reference's number, or else the declared one at that
/// position. Also returns whether it is the declared one.
async fn referenced(
    registry: &Registry,
    reference: &Reference,
    declared: &Entries,
) -> Result<(Definition, bool)> {
    let (subject, number) = (&reference.subject, reference.version);
    match registry
        .version(subject, Version::Number(number), Deleted::Exclude)
        .await
    {
        Err(error) if error.is_not_found() => {
            let entry = declared.get(&Key::global(Kind::Schema, subject));
            let version = entry
                .and_then(|entry| entry.list("version").get((number as usize).checked_sub(1)?))
                .with_context(|| format!("subject {subject:?} has no version {number}"))?;
            Ok((definition(version)?, true))
        }
        found => Ok((found?.definition, false)),
    }
}

/// Parses a schema whose references may exist only in the files. Also returns whether the registry
/// has all of them.
async fn parse(
    registry: &Registry,
    schema: &Definition,
    declared: &Entries,
) -> Result<(Schema, bool)> {
    let mut texts: BTreeMap<String, String> = BTreeMap::new();
    let (mut order, mut is_resolved) = (Vec::new(), true);
    let mut pending = Vec::from_iter(schema.references.iter().map(|it| (it.clone(), true)));
    while let Some((reference, is_in_file)) = pending.pop() {
        if texts.contains_key(&reference.name) {
            continue;
        }
        let (found, is_in_file) = match numbered(declared, &reference).filter(|_| is_in_file) {
            Some(version) => (definition(version)?, true),
            None => referenced(registry, &reference, declared).await?,
        };
        is_resolved &= !is_in_file;
        pending.extend(found.references.into_iter().map(|it| (it, is_in_file)));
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
                for version in declared.list("version") {
                    let found = look_up(&registry, &subject, version, &wanted.entries, 0).await?;
                    versions.extend(found.map(|_| version.clone()));
                }
            } else if wanted.has_in_scope(&entry) {
                let numbers = registry.versions(&subject, Deleted::Exclude).await?;
                let has_gaps = numbers
                    .last()
                    .is_some_and(|last| *last as usize != numbers.len());
                if has_gaps {
                    snapshot
                        .omissions
                        .push(format!("the gaps between the versions of {entry}"));
                }
                for number in numbers {
                    let found = registry
                        .version(&subject, Version::Number(number), Deleted::Exclude)
                        .await?;
                    let mut version = version(found.definition);
                    if has_gaps {
                        version["number"] = json!(number);
                    }
                    versions.push(version);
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
        let (missing, is_transitive) = (missing_versions(change), level.ends_with("TRANSITIVE"));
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
        for (index, version) in missing.iter().enumerate() {
            let schema = &definition(version)?;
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

    pub(super) async fn change_schema(
        &self,
        change: &Change<'_>,
        declared: &Entries,
    ) -> Result<()> {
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
        for version in missing_versions(change) {
            let schema = renumbered(&registry, version, declared, 0).await?;
            let schema = schema.context("a version to which it refers is not registered")?;
            registry.register(entry.name(), &schema, false).await?;
        }
        if defers_level(change) {
            configure(&registry, entry, entry.text("compatibility")).await?;
        }
        Ok(())
    }
}
