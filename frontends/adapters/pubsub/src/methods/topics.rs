//! The methods for topics. A topic that Pub/Sub creates is a stream in the catalog. The topics of
//! other protocols can be used, but not changed.

use crate::call::Call;
use crate::entries::{self, UPDATE_ATTEMPTS_MAX, full_name, stored};
use crate::name::{
    self,
    Collection::{Schemas, Topics},
    Name,
};
use crate::settings::{self, RETENTION_SECONDS};
use crate::status::{Code, Result, Status, optional};
use crate::wire::{
    Empty, ListRequest, NameRequest, SchemaSettings, State, Topic, TopicPage, UpdateTopicRequest,
};
use prost::Message as _;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidelog_messaging::catalog::{Queue, QueueDefinition, QueueKind};

pub enum Found {
    Entry(Arc<Queue>),
    /// A Kafka topic that the catalog does not know.
    Plain(tidelog_messaging::Topic),
}

impl Found {
    /// Returns the name of the Kafka topic.
    pub fn resource(&self) -> &str {
        match self {
            Found::Entry(entry) => &entry.resource,
            Found::Plain(topic) => &topic.name,
        }
    }

    pub fn stored(&self) -> Option<Topic> {
        match self {
            Found::Entry(entry) => stored(entry, Topics),
            Found::Plain(_) => None,
        }
    }
}

fn is_topic(entry: &Queue) -> bool {
    let definition = &entry.definition;
    definition.subscription.is_none()
        && !definition.is_temporary
        && definition.owner.is_none()
        && !entries::has(entry, Schemas)
}

pub async fn find(call: &Call, name: Name<'_>) -> Result<Found> {
    match optional(call.entry(name).await)? {
        Some(entry) if is_topic(&entry) => Ok(Found::Entry(entry)),
        Some(_) => Err(name.not_found()),
        None => {
            let plain = call.core().plain_topic(&call.client(name.project), name.id);
            plain.map(Found::Plain).ok_or_else(|| name.not_found())
        }
    }
}

async fn find_own(call: &Call, name: Name<'_>) -> Result<(Arc<Queue>, Topic)> {
    let found = find(call, name).await?;
    match (found.stored(), found) {
        (Some(topic), Found::Entry(entry)) => Ok((entry, topic)),
        _ => Err(foreign(name)),
    }
}

pub fn foreign(name: Name) -> Status {
    Code::FailedPrecondition.because(format!(
        "{name} was created through another protocol; change or delete it there"
    ))
}

fn shown(call: &Call, name: String, stored: Option<Topic>) -> Topic {
    let stored = stored.unwrap_or_default();
    Topic {
        name,
        state: State::Active.into(),
        schema_settings: stored
            .schema_settings
            .map(|settings| call.shown_schema_settings(settings)),
        ..stored
    }
}

pub fn definition() -> QueueDefinition {
    let max_age_ms = Some(*RETENTION_SECONDS.end() as u64 * 1000);
    QueueDefinition {
        kind: QueueKind::Stream {
            max_age_ms,
            max_bytes: None,
        },
        ..QueueDefinition::default()
    }
}

pub async fn create(call: &Call, mut topic: Topic) -> Result<Topic> {
    let text = topic.name;
    let name = Topics.parse(&text)?;
    topic.name = name.id.to_owned();
    let settings = settings::of_topic(&topic, call.context.config.ignores_storage_policies)?;
    if let Some(settings) = &mut topic.schema_settings {
        call.attach_schema(settings).await?;
    }
    call.ensure_project(name.project).await?;
    if optional(find(call, name).await)?.is_some() {
        return Err(name.already_exists());
    }
    call.create(
        name,
        name.project,
        QueueDefinition {
            settings,
            ..definition()
        },
        topic.encode_to_vec(),
    )
    .await?;
    Ok(shown(call, text, Some(topic)))
}

pub async fn get(call: &Call, request: NameRequest) -> Result<Topic> {
    let found = find(call, Topics.parse(&request.name)?).await?;
    Ok(shown(call, request.name, found.stored()))
}

fn is_of_schema(path: &str) -> bool {
    path.starts_with("schema_settings")
}

/// Returns the schema settings after an update of the fields in `paths`. Empty settings detach the
/// schema.
fn updated_schema_settings(
    current: Option<SchemaSettings>,
    new: &Topic,
    paths: &[String],
) -> Result<Option<SchemaSettings>> {
    let mut settings = current.unwrap_or_default();
    for path in paths.iter().filter(|path| is_of_schema(path)) {
        let new = new.schema_settings.clone().unwrap_or_default();
        match &**path {
            "schema_settings" => settings = new,
            "schema_settings.schema" => settings.schema = new.schema,
            "schema_settings.encoding" => settings.encoding = new.encoding,
            "schema_settings.first_revision_id" => {
                settings.first_revision_id = new.first_revision_id
            }
            "schema_settings.last_revision_id" => settings.last_revision_id = new.last_revision_id,
            path => return Err(entries::immutable(path)),
        }
    }
    Ok(Some(settings).filter(|settings| *settings != SchemaSettings::default()))
}

pub async fn update(call: &Call, request: UpdateTopicRequest) -> Result<Topic> {
    let (new, paths) = (
        request.topic.unwrap_or_default(),
        entries::paths(request.update_mask)?,
    );
    let name = Topics.parse(&new.name)?;
    for _ in 0..UPDATE_ATTEMPTS_MAX {
        let (entry, mut topic) = find_own(call, name).await?;
        if paths.iter().any(|path| is_of_schema(path)) {
            let current = topic
                .schema_settings
                .map(|stored| call.shown_schema_settings(stored));
            topic.schema_settings = updated_schema_settings(current, &new, &paths)?;
            if let Some(settings) = &mut topic.schema_settings {
                call.attach_schema(settings).await?;
            }
        }
        for path in paths.iter().filter(|path| !is_of_schema(path)) {
            let new = new.clone();
            match &**path {
                "labels" => topic.labels = new.labels,
                "message_retention_duration" => {
                    topic.message_retention_duration = new.message_retention_duration
                }
                "kms_key_name" => topic.kms_key_name = new.kms_key_name,
                "message_storage_policy" => {
                    topic.message_storage_policy = new.message_storage_policy
                }
                "message_transforms" => topic.message_transforms = new.message_transforms,
                "ingestion_data_source_settings" => {
                    topic.ingestion_data_source_settings = new.ingestion_data_source_settings
                }
                path => return Err(entries::immutable(path)),
            }
        }
        if call
            .replace(
                name,
                &entry,
                settings::of_topic(&topic, call.context.config.ignores_storage_policies)?,
                topic.encode_to_vec(),
            )
            .await?
        {
            return Ok(shown(call, new.name, Some(topic)));
        }
    }
    Err(entries::contended())
}

pub async fn delete(call: &Call, request: NameRequest) -> Result<Empty> {
    let name = Topics.parse(&request.name)?;
    find_own(call, name).await?;
    call.delete(name).await.map(|()| Empty {})
}

pub async fn list(call: &Call, request: ListRequest) -> Result<TopicPage> {
    let project = name::project(&request.parent)?;
    let entries = call.entries(project, &request).await?;
    let plain = call.core().plain_topics(&call.client(project));
    let mut all = BTreeMap::new();
    all.extend(
        plain
            .iter()
            .filter(|id| **id >= request.page_token)
            .map(|id| (&**id, None)),
    );
    all.extend(
        entries
            .iter()
            .filter(|e| is_topic(e))
            .map(|entry| (&*entry.definition.name, Some(entry))),
    );
    let mut all = all
        .into_iter()
        .filter(|(id, _)| name::is_id(id))
        .map(|(id, entry)| {
            (
                id,
                shown(
                    call,
                    full_name(project, Topics, id),
                    entry.and_then(|entry| stored(entry, Topics)),
                ),
            )
        });
    let (topics, next_page_token) = entries::page(&request, &mut all)?;
    Ok(TopicPage {
        topics,
        next_page_token,
    })
}

/// Returns a page of the names that `name_of` gives to the entries that read the requested topic.
pub async fn list_readers(
    call: &Call,
    request: &ListRequest,
    name_of: fn(&Queue, &str) -> Option<String>,
) -> Result<(Vec<String>, String)> {
    let name = Topics.parse(&request.parent)?;
    let topic = find(call, name).await?;
    let readers = call.core().subscriptions(&call.user, topic.resource());
    // The pages are keyed by id, because names are unique only within a project.
    let keys = Vec::from_iter(readers.iter().map(|entry| format!("id{:016x}", entry.id.0)));
    let rest = keys
        .iter()
        .zip(&readers)
        .filter(|(key, _)| **key >= request.page_token);
    let mut names = rest.filter_map(|(key, entry)| {
        let project = name::project_of(
            &entry.definition.namespace,
            &call.context.config.default_project,
        );
        Some((&**key, name_of(entry, project)?))
    });
    entries::page(request, &mut names)
}
