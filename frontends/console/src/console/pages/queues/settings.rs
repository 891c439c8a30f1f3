//! A queue's effective settings: those of its declaration, and those of its share group that apply.

use super::own_settings::{self, Input, OwnSetting};
use super::{QueueHeader, Tab};
use crate::console::format::setting_value;
use crate::console::pages::settings::SettingsTable;
use crate::console::{Console, Frame, PageError, PageRequest, Result, Section, render};
use askama::Template;
use axum::Router;
use axum::extract::Path;
use axum::response::Response;
use axum::routing::get;
use std::sync::Arc;
use tidelog_client::{ConfigDescription, ConfigResource, ConfigSource, ErrorCode};
use tidelog_messaging::catalog::Queue;

/// The name prefixes of the group settings that apply to queues.
const QUEUE_PREFIXES: [&str; 2] = ["share.", "errors.deadletterqueue."];
/// The broker accepts this setting only for compatibility with Kafka.
const WITHOUT_EFFECT: &str = "share.assignor.offload.enable";

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/queues/{queue}/settings", get(show))
}

/// One of a declared queue's own settings.
struct Row {
    setting: &'static OwnSetting,
    value: Option<String>,
    /// The value of the declaration, which a policy can override.
    declared: Option<String>,
}

fn rows(queue: &Queue) -> Vec<Row> {
    let rows = own_settings::ALL.iter().map(|setting| Row {
        setting,
        value: (setting.value)(&queue.settings),
        declared: (setting.value)(&queue.definition.settings),
    });
    rows.filter(|row| row.value.is_some() || row.setting.input != Input::Fixed)
        .collect()
}

#[derive(Template)]
#[template(path = "queue_settings.html")]
struct Page {
    frame: Frame,
    queue: QueueHeader,
    rows: Vec<Row>,
    /// The settings of the share group.
    table: SettingsTable,
}

async fn show(request: PageRequest, Path(name): Path<String>) -> Result<Response> {
    let queue = QueueHeader::of(&request, &name, Tab::Settings).await?;
    let of_group = match find(&request, &name).await {
        // The declaration needs no permission beyond Describe.
        Err(PageError::Rejected(_)) if queue.declared.is_some() => Vec::new(),
        found => found?,
    };
    let page = Page {
        frame: request.frame(Section::Queues, &name),
        rows: queue.declared.as_deref().map(rows).unwrap_or_default(),
        table: SettingsTable {
            rows: of_group,
            resource_url: queue.url(),
            own_source: ConfigSource::Group,
            may_change: queue.may.alter,
        },
        queue,
    };
    render(&request, &page)
}

/// The settings of a queue's share group that have an effect, ordered by name.
///
/// # Errors
/// Fails if the user may not describe them.
pub async fn find(request: &PageRequest, queue: &str) -> Result<Vec<ConfigDescription>> {
    let resource = ConfigResource::Group(queue.to_owned());
    let found = request.admin().await?.explain_configs(&resource).await;
    let mut found = found.map_err(|error| match error.code() {
        Some(ErrorCode::GROUP_AUTHORIZATION_FAILED) => PageError::Rejected(format!(
            "You are not authorized to view the settings of queue {queue}."
        )),
        _ => error.into(),
    })?;
    found.retain(|one| {
        QUEUE_PREFIXES
            .iter()
            .any(|start| one.entry.name.starts_with(start))
    });
    // The broker marks the settings that a declaration replaces as read-only.
    found.retain(|one| !one.entry.read_only && one.entry.name != WITHOUT_EFFECT);
    Ok(found)
}
