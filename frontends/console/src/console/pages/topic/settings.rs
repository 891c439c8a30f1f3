//! A topic's settings and their effect on retention.

use super::{Tab, TopicHeader};
use crate::console::pages::settings::SettingsTable;
use crate::console::{Console, Frame, PageError, PageRequest, Result, Section, render};
use askama::Template;
use axum::Router;
use axum::extract::{Path, Query};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::sync::Arc;
use tidelog_client::{
    ConfigDescription, ConfigResource, ConfigSource, ErrorCode, Operation, ResourceType,
};
use tidelog_ops::plan::topic_settings;

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/topics/{topic}/settings", get(show))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ListQuery {
    /// `changed` lists only settings that differ from their defaults.
    only: String,
}

#[derive(Template)]
#[template(path = "topic_settings.html")]
struct Page {
    frame: Frame,
    topic: TopicHeader,
    table: SettingsTable,
    retention: String,
    only_changed: bool,
    /// The number of changed settings, and of all settings.
    changed: usize,
    all: usize,
    may_delete: bool,
}

async fn show(
    request: PageRequest,
    Path(name): Path<String>,
    Query(query): Query<ListQuery>,
) -> Result<Response> {
    let topic = TopicHeader::of(&request, &name, Tab::Settings).await?;
    let rows = find(&request, &name).await?;
    let is_changed = |row: &ConfigDescription| row.entry.source != ConfigSource::Default;
    let only_changed = query.only == "changed";
    let page = Page {
        frame: request.frame(Section::Topics, &name),
        retention: topic_settings::describe(&topic_settings::values(&rows)),
        changed: rows.iter().filter(|row| is_changed(row)).count(),
        all: rows.len(),
        may_delete: !topic.info.internal
            && request.may(Operation::Delete, (ResourceType::Topic, &name)),
        table: SettingsTable {
            rows: rows
                .into_iter()
                .filter(|row| !only_changed || is_changed(row))
                .collect(),
            resource_url: topic.url(),
            own_source: ConfigSource::Topic,
            may_change: request.may(Operation::AlterConfigs, (ResourceType::Topic, &name)),
        },
        only_changed,
        topic,
    };
    render(&request, &page)
}

/// All settings of a topic, ordered by name.
///
/// # Errors
/// Fails if the user may not describe them.
pub async fn find(request: &PageRequest, topic: &str) -> Result<Vec<ConfigDescription>> {
    let resource = ConfigResource::Topic(topic.to_owned());
    let found = request.admin().await?.explain_configs(&resource).await;
    found.map_err(|error| match error.code() {
        Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => PageError::Rejected(format!(
            "You are not authorized to view the settings of topic {topic}."
        )),
        _ => error.into(),
    })
}
