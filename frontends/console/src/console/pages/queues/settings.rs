//! A queue's settings.

use super::{QueueHeader, Tab};
use crate::console::pages::settings::SettingsTable;
use crate::console::{Console, Frame, PageError, PageRequest, Result, Section, render};
use askama::Template;
use axum::Router;
use axum::extract::Path;
use axum::response::Response;
use axum::routing::get;
use std::sync::Arc;
use tidelog_client::{ConfigDescription, ConfigResource, ConfigSource, ErrorCode};

/// The name prefixes of the group settings that apply to queues.
const QUEUE_PREFIXES: [&str; 2] = ["share.", "errors.deadletterqueue."];

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/queues/{queue}/settings", get(show))
}

#[derive(Template)]
#[template(path = "queue_settings.html")]
struct Page {
    frame: Frame,
    queue: QueueHeader,
    table: SettingsTable,
}

async fn show(request: PageRequest, Path(name): Path<String>) -> Result<Response> {
    let queue = QueueHeader::of(&request, &name, Tab::Settings).await?;
    let page = Page {
        frame: request.frame(Section::Queues, &name),
        table: SettingsTable {
            rows: find(&request, &name).await?,
            resource_url: queue.url(),
            own_source: ConfigSource::Group,
            may_change: queue.may.alter,
        },
        queue,
    };
    render(&request, &page)
}

/// All settings of a queue, ordered by name.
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
    Ok(found)
}
