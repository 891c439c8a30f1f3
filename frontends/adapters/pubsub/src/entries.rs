//! Stores Pub/Sub's resources in the catalog.
//!
//! An entry has its encoded resource as an attribute. The stored resource has a bare id in place of
//! its own full name, and in place of the name of a topic in the same project.

use crate::call::Call;
use crate::name::{self, Collection, Name};
use crate::status::{Code, Result, Status, invalid, require};
use crate::wire::{FieldMask, ListRequest, NameRequest};
use prost::Message;
use std::sync::Arc;
use tidelog_messaging::catalog::{Queue, QueueDefinition, QueueSettings, Role, Storage};
use tidelog_messaging::{DeleteConditions, Table, Value};

/// The maximum number of attempts to change an entry while other callers change it.
pub const UPDATE_ATTEMPTS_MAX: usize = 32;
const PAGE_SIZE_MAX: usize = 1000;
/// The size at which a page ends. It leaves a margin, because clients accept responses of up to 4
/// MiB.
const PAGE_BYTES_MAX: usize = 3 << 20;
const ATTRIBUTE_PREFIX: &str = tidelog_messaging::catalog::PUBSUB_PREFIX;

fn holds(attribute: &str, collection: Collection) -> bool {
    attribute.strip_prefix(ATTRIBUTE_PREFIX) == Some(collection.as_str())
}

/// Returns whether the entry is a resource of this collection.
pub fn has(entry: &Queue, collection: Collection) -> bool {
    entry
        .definition
        .attributes
        .iter()
        .any(|(name, _)| holds(name, collection))
}

pub fn stored<M: Message + Default>(entry: &Queue, collection: Collection) -> Option<M> {
    match entry
        .definition
        .attributes
        .iter()
        .find(|(name, _)| holds(name, collection))?
    {
        (_, Value::Binary(encoded)) => M::decode(encoded.clone()).ok(),
        _ => None,
    }
}

/// Decodes the resource of an entry that was found by `name`. Fails with NOT_FOUND if the entry is
/// another protocol's.
pub fn resource<M: Message + Default>(entry: &Queue, name: Name) -> Result<M> {
    let found = stored::<NameRequest>(entry, name.collection).filter(|found| found.name == name.id);
    found
        .and_then(|_| stored(entry, name.collection))
        .ok_or_else(|| name.not_found())
}

pub fn store(attributes: &mut Table, collection: Collection, resource: Vec<u8>) {
    attributes.retain(|(name, _)| !holds(name, collection));
    attributes.push((
        format!("{ATTRIBUTE_PREFIX}{}", collection.as_str()),
        Value::Binary(resource.into()),
    ));
}

pub fn is_orphan(entry: &Queue) -> bool {
    matches!(
        entry.storage,
        Storage::Subscribed {
            is_orphan: true,
            ..
        }
    )
}

pub fn full_name(project: &str, collection: Collection, id: &str) -> String {
    Name {
        project,
        collection,
        id,
    }
    .to_string()
}

/// Returns the form in which a subscription or a snapshot of `project` stores the name of its
/// topic.
pub fn topic_reference(project: &str, topic: Name) -> String {
    match topic.project == project {
        true => topic.id.to_owned(),
        false => topic.to_string(),
    }
}

/// Returns the topic that a stored reference names, as the inverse of [`topic_reference`].
pub fn referenced_topic<'a>(project: &'a str, reference: &'a str) -> Name<'a> {
    let collection = Collection::Topics;
    collection.parse(reference).unwrap_or(Name {
        project,
        collection,
        id: reference,
    })
}

/// Returns the name of the topic of a subscription or a snapshot, as clients see it.
pub fn topic_name(entry: &Queue, project: &str, reference: &str) -> String {
    match is_orphan(entry) {
        true => "_deleted-topic_".to_owned(),
        false => referenced_topic(project, reference).to_string(),
    }
}

pub fn contended() -> Status {
    Code::Unavailable.because("concurrent changes have prevented this one")
}

pub fn paths(mask: Option<FieldMask>) -> Result<Vec<String>> {
    let mut paths = mask.unwrap_or_default().paths;
    paths.sort();
    paths.dedup();
    require(!paths.is_empty(), "update_mask must name a field").map(|()| paths)
}

pub fn immutable(path: &str) -> Status {
    invalid(format!(
        "update_mask names {path:?}, which is unknown or cannot change"
    ))
}

/// Returns the requested page of resources, and the token of the next page. `sorted` yields each
/// resource with its sort key.
pub fn page<M: Message>(
    request: &ListRequest,
    sorted: &mut dyn Iterator<Item = (&str, M)>,
) -> Result<(Vec<M>, String)> {
    require(request.page_size >= 0, "page_size must not be negative")?;
    let token = &*request.page_token;
    require(
        token.is_empty() || name::is_id(token),
        "page_token is invalid",
    )?;
    let size = match request.page_size {
        0 => PAGE_SIZE_MAX,
        size => PAGE_SIZE_MAX.min(size as usize),
    };
    let (mut page, mut bytes) = (Vec::new(), 0);
    for (key, resource) in sorted {
        if page.len() == size || bytes > PAGE_BYTES_MAX {
            return Ok((page, key.to_owned()));
        }
        bytes += resource.encoded_len();
        page.push(resource);
    }
    Ok((page, String::new()))
}

impl Call {
    pub async fn entry(&self, name: Name<'_>) -> Result<Arc<Queue>> {
        let found = self
            .core()
            .queue(&self.client(name.project), &name.entry())
            .await;
        found.map_err(|error| name.failure(error))
    }

    /// Finds an entry like [`Call::entry`], but with the permissions of a consumer.
    pub async fn consumed_entry(&self, name: Name<'_>) -> Result<Arc<Queue>> {
        let found = self
            .core()
            .consumed_queue(&self.client(name.project), &name.entry())
            .await;
        found.map_err(|error| name.failure(error))
    }

    /// Returns the project's entries from the requested page on, sorted by name.
    pub async fn entries(&self, project: &str, request: &ListRequest) -> Result<Vec<Arc<Queue>>> {
        let client = self.client(project);
        // This call waits for current metadata, which listing the queues alone would not do.
        self.core().has_namespace(&client.namespace).await?;
        let mut all = self.core().queues(&client);
        all.retain(|entry| entry.definition.name >= request.page_token);
        Ok(all)
    }

    /// Creates the project's namespace unless it exists.
    pub async fn ensure_project(&self, project: &str) -> Result<()> {
        let client = self.client(project);
        if !self.core().has_namespace(&client.namespace).await? {
            self.core().create_namespace(&client).await?;
        }
        Ok(())
    }

    pub async fn create(
        &self,
        name: Name<'_>,
        topic_project: &str,
        mut definition: QueueDefinition,
        resource: Vec<u8>,
    ) -> Result<Arc<Queue>> {
        definition.name = name.entry();
        definition.role = match name.collection {
            Collection::Topics => Role::PubSubTopic,
            Collection::Subscriptions => Role::PubSubSubscription,
            Collection::Snapshots => Role::PubSubSnapshot,
            Collection::Schemas => Role::PubSubSchema,
        };
        store(&mut definition.attributes, name.collection, resource);
        let (core, client) = (self.core(), self.client(name.project));

        let topic_namespace = self.client(topic_project).namespace;
        let declared = core
            .declare_subscription(&client, definition, &topic_namespace)
            .await?;
        declared
            .is_new
            .then_some(declared.entry)
            .ok_or_else(|| name.already_exists())
    }

    /// Replaces the settings and the resource of an entry. Returns `false` if the entry has changed
    /// in the meantime.
    pub async fn replace(
        &self,
        name: Name<'_>,
        entry: &Queue,
        settings: QueueSettings,
        resource: Vec<u8>,
    ) -> Result<bool> {
        let mut attributes = entry.definition.attributes.clone();
        store(&mut attributes, name.collection, resource);
        let updated = self
            .core()
            .update_queue(&self.client(name.project), entry, settings, attributes)
            .await;
        updated.map_err(|error| name.failure(error))
    }

    pub async fn delete(&self, name: Name<'_>) -> Result<()> {
        let client = self.client(name.project);
        self.core()
            .delete_queue(&client, &name.entry(), DeleteConditions::default())
            .await?;
        Ok(())
    }
}
