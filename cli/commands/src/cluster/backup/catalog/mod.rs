//! The catalog in a backup: namespaces, queues, exchanges, bindings and policies.
//!
//! A full restore adds all [`entries`]. A partial one adds the [`selection`] for its topics, with the
//! [`routes`] of their queues.

pub(crate) mod entries;
mod routes;
mod selection;
#[cfg(test)]
mod tests;

use super::manifest::Manifest;
use super::omissions::Omissions;
use crate::color::plain;
use crate::paused_forwarders;
use anyhow::{Context, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use entries::{Entries, Part};
use prost::Message as _;
use selection::{Existing, Request};
use std::collections::{BTreeSet, HashSet};
use tidelog_client::{Admin, ErrorCode, ExportedCatalog};

/// What a report calls the catalog if it is missing.
const PART: &str = "queues";
const CORRUPT: &str = "the backup's catalog is corrupt";

fn to_base64(parts: &[Bytes]) -> Vec<String> {
    parts.iter().map(|part| STANDARD.encode(part)).collect()
}

fn from_base64(parts: &[String]) -> Result<Vec<Bytes>> {
    let parts = parts
        .iter()
        .map(|part| STANDARD.decode(part).map(Bytes::from));
    parts.collect::<Result<_, _>>().context(CORRUPT)
}

fn decode(exported: &ExportedCatalog) -> Result<Entries> {
    Entries::decode(&exported.parts).context("the cluster's catalog cannot be read")
}

/// Adds the catalog to a backup of `topics`, or of the whole cluster if there are none.
pub fn save(manifest: &mut Manifest, exported: &ExportedCatalog, topics: &[String]) -> Result<()> {
    if topics.is_empty() {
        manifest.catalog = to_base64(&exported.parts);
        return Ok(());
    }
    let topics = topics.iter().map(String::as_str).collect();
    manifest.topic_catalog = to_base64(&selection::for_backup(decode(exported)?, &topics).encode());
    Ok(())
}

/// Makes the priority queues of an older build's backup start at their first record, because their
/// saved progress skips the messages that others have overtaken.
pub fn rewind_priority_queues(manifest: &mut Manifest) -> Result<()> {
    if manifest.keeps_passed_messages {
        return Ok(());
    }
    let mut parts = from_base64(&manifest.catalog)?;
    parts.extend(from_base64(&manifest.topic_catalog)?);
    let backup = Entries::decode(&parts).context(CORRUPT)?;
    let names: HashSet<&String> = backup
        .queues
        .iter()
        .filter(|queue| {
            queue
                .settings
                .as_ref()
                .is_some_and(|it| it.max_priority > Some(0))
        })
        .map(|queue| &queue.resource)
        .collect();
    for group in &mut manifest.groups {
        if names.contains(&group.group) && group.queue.iter().any(|entry| entry.next > 0) {
            eprintln!(
                "tidelog: warning: priority queue {:?} may repeat finished messages, because an older build took the backup",
                group.group
            );
            for entry in &mut group.queue {
                entry.next = 0;
                entry.unfinished.clear();
            }
        }
    }
    Ok(())
}

/// The options of a restore that concern the catalog.
pub struct Options<'a> {
    pub is_partial: bool,
    pub skips_queues: bool,
    pub skipped_groups: &'a [String],
    pub resumed_topics: &'a [&'a str],
    pub starts_forwarders: bool,
}

/// What a restore adds to the catalog.
#[derive(Default)]
pub struct CatalogPlan {
    parts: Vec<Bytes>,
    is_partial: bool,
    /// The derived names of the backup's queues on the restored topics.
    pub saved: HashSet<String>,
    /// Those of `saved` that are restored.
    pub queues: HashSet<String>,
    /// Those of `saved` that a queue of the cluster has, whose group must not change.
    pub taken: HashSet<String>,
    /// The restored topics that belong to a namespace which the cluster has.
    pub topics_in_namespaces: BTreeSet<String>,
    /// The forwarders that the restore pauses.
    pub paused: Vec<String>,
}

impl CatalogPlan {
    /// Plans the entries for the topics of `manifest`.
    pub async fn new(
        manifest: &Manifest,
        admin: &Admin,
        options: &Options<'_>,
        omissions: &mut Omissions,
    ) -> Result<CatalogPlan> {
        let mut plan = CatalogPlan {
            is_partial: options.is_partial || !manifest.topic_catalog.is_empty(),
            ..CatalogPlan::default()
        };
        let mut parts = from_base64(&manifest.catalog)?;
        parts.extend(from_base64(&manifest.topic_catalog)?);
        let backup = Entries::decode(&parts).context(CORRUPT)?;
        let topics: HashSet<&str> = manifest.topics.iter().map(|t| &*t.name).collect();
        let saved = Vec::from_iter(backup.queues.iter().filter(|q| topics.contains(q.topic())));
        plan.saved = saved.iter().map(|queue| queue.resource.clone()).collect();
        let is_selected = plan.is_partial && !options.skips_queues;
        let exported = match (saved.is_empty(), is_selected) {
            (true, _) => None,
            (false, true) => omissions.tolerate(PART, admin.export_catalog().await)?,
            // Without the export, only a topic within an existing namespace fails, and says why.
            (false, false) => admin.export_catalog().await.ok(),
        };
        let catalog = exported
            .as_ref()
            .map(decode)
            .transpose()?
            .unwrap_or_default();
        let groups = catalog.queues.iter().map(|queue| &queue.resource);
        plan.taken = groups
            .filter(|name| plan.saved.contains(*name))
            .cloned()
            .collect();
        let namespaces: HashSet<&String> = catalog.namespaces.iter().collect();
        plan.topics_in_namespaces = (saved.iter())
            .filter(|q| namespaces.contains(&q.namespace))
            .map(|queue| queue.topic().to_owned())
            .collect();
        if is_selected && exported.is_some() {
            let mut listed = admin.list_topics().await?;
            // An interrupted restore has created these.
            listed.retain(|topic| !topics.contains(topic.name.as_str()));
            let existing = Existing {
                catalog,
                topics: listed.iter().map(|topic| topic.name.clone()).collect(),
            };
            let request = Request {
                topics,
                resumed_topics: options.resumed_topics,
                skipped_groups: options.skipped_groups,
                starts_forwarders: options.starts_forwarders,
            };
            plan.select(&backup, &existing, &request, omissions);
        } else if !plan.is_partial && !options.skips_queues {
            plan.queues = &plan.saved - &plan.taken;
            plan.parts = match options.starts_forwarders {
                true => parts,
                false => plan.pause_forwarders(backup).unwrap_or(parts),
            };
        }
        if !manifest.keeps_passed_messages {
            plan.mark_as_older();
        }
        Ok(plan)
    }

    /// Tells the broker that release 8 or an earlier one took the backup.
    fn mark_as_older(&mut self) {
        let mark = Part {
            may_lack_queue_types: true,
            ..Part::default()
        };
        for part in &mut self.parts {
            // Concatenated protocol buffers are decoded as one.
            *part = [&part[..], &mark.encode_to_vec()[..]].concat().into();
        }
    }

    /// Returns the parts of a whole catalog in which no forwarder runs, or `None` if none ran.
    fn pause_forwarders(&mut self, mut backup: Entries) -> Option<Vec<Bytes>> {
        for queue in &mut backup.queues {
            if queue.forwarding().is_some_and(|it| it.pause.is_none()) {
                self.paused.push(queue.resource.clone());
                *queue = queue.paused(selection::PAUSE);
            }
        }
        (!self.paused.is_empty()).then(|| backup.encode())
    }

    fn select(
        &mut self,
        backup: &Entries,
        existing: &Existing,
        request: &Request<'_>,
        omissions: &mut Omissions,
    ) {
        let selection = selection::for_restore(backup, existing, request);
        omissions.reasons.extend(selection.warnings);
        self.parts = selection.entries.encode();
        let queues = selection.entries.queues.iter();
        self.queues = queues.map(|queue| queue.resource.clone()).collect();
        self.paused = selection.paused;
        let omitted = selection.omitted.iter();
        omissions
            .parts
            .extend(omitted.map(|name| format!("queue {name:?}")));
    }

    /// Names the forwarders that the restore would pause.
    pub fn preview(&self) {
        for name in &self.paused {
            let (name, reason) = (plain(name), selection::PAUSE);
            eprintln!("tidelog: {name} would be restored paused: {reason}");
        }
    }

    /// Follows the topics and the progress of the queues, so that no queue acts on incomplete state.
    pub async fn restore(&mut self, admin: &Admin, omissions: &mut Omissions) -> Result<()> {
        if self.parts.is_empty() {
            return Ok(());
        }
        let paused_before = paused_forwarders::list(admin).await;
        let imported = admin.import_catalog(&self.parts).await;
        let code = imported.as_ref().err().and_then(|error| error.code());
        // A partial restore also serves users who may change only their own topics.
        let imported = match self.is_partial || code == Some(ErrorCode::UNSUPPORTED_VERSION) {
            true => omissions.tolerate(PART, imported),
            false => imported.map(Some).map_err(Into::into),
        };
        let failure = "the topics and groups are restored, but not all queues and exchanges";
        if imported.context(failure)?.is_none() {
            self.queues.clear();
        }
        let paused = paused_forwarders::since(admin, &paused_before).await;
        for (name, reason) in &paused {
            let (name, reason) = (plain(name), plain(reason));
            eprintln!("tidelog: {name} is restored paused: {reason}");
        }
        self.paused = paused.into_keys().collect();
        Ok(())
    }
}
