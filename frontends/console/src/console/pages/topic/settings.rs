//! A topic's settings and their effect on retention.

use super::keeping::Keeping;
use super::{About, Tab};
use crate::console::pages::settings::SettingsTable;
use crate::console::{Console, Frame, Result, Section, Trouble, Visit, render};
use askama::Template;
use axum::Router;
use axum::extract::{Path, Query};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::sync::Arc;
use tidelog_client::{
    ConfigExplained, ConfigResource, ConfigSource, ErrorCode, Operation, ResourceType,
};

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/topics/{topic}/settings", get(show))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Which {
    /// `changed` lists only settings that differ from their defaults.
    only: String,
}

#[derive(Template)]
#[template(path = "topic_settings.html")]
struct Page {
    frame: Frame,
    topic: About,
    table: SettingsTable,
    keeping: String,
    only_changed: bool,
    /// The number of changed settings, and of all settings.
    changed: usize,
    all: usize,
    may_delete: bool,
}

async fn show(
    visit: Visit,
    Path(name): Path<String>,
    Query(which): Query<Which>,
) -> Result<Response> {
    let topic = About::of(&visit, &name, Tab::Settings).await?;
    let rows = find(&visit, &name).await?;
    let is_changed = |row: &ConfigExplained| row.entry.source != ConfigSource::Default;
    let only_changed = which.only == "changed";
    let page = Page {
        frame: visit.frame(Section::Topics, &name),
        keeping: keeping(&rows).in_words(),
        changed: rows.iter().filter(|row| is_changed(row)).count(),
        all: rows.len(),
        may_delete: !topic.info.internal
            && visit.may(Operation::Delete, (ResourceType::Topic, &name)),
        table: SettingsTable {
            rows: rows
                .into_iter()
                .filter(|row| !only_changed || is_changed(row))
                .collect(),
            resource_url: topic.address(),
            own_source: ConfigSource::Topic,
            may_change: visit.may(Operation::AlterConfigs, (ResourceType::Topic, &name)),
        },
        only_changed,
        topic,
    };
    render(&visit, &page)
}

/// All settings of a topic, ordered by name.
///
/// # Errors
/// Fails if the user may not describe them.
pub async fn find(visit: &Visit, topic: &str) -> Result<Vec<ConfigExplained>> {
    let resource = ConfigResource::Topic(topic.to_owned());
    let found = visit.admin().await?.explain_configs(&resource).await;
    found.map_err(|error| match error.code() {
        Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => Trouble::Refused(format!(
            "You are not authorized to view the settings of topic {topic}."
        )),
        _ => error.into(),
    })
}

pub fn keeping(settings: &[ConfigExplained]) -> Keeping {
    Keeping::of(|name| {
        let setting = settings.iter().find(|setting| setting.entry.name == name)?;
        setting.entry.value.as_deref()
    })
}
