//! A broker's settings.

use super::{BrokerHeader, Tab, may};
use crate::console::format::is_found;
use crate::console::pages::settings::SettingsTable;
use crate::console::{Console, Frame, PageError, PageRequest, Result, Section, render};
use askama::Template;
use axum::Router;
use axum::extract::{Path, Query};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::sync::Arc;
use tidelog_client::{ConfigDescription, ConfigResource, ConfigSource, Operation};

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/brokers/{broker}/settings", get(show))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ListQuery {
    /// A substring of the name.
    find: String,
    /// `all` includes settings that have their default value.
    show: String,
}

#[derive(Template)]
#[template(path = "broker_settings.html")]
struct Page {
    frame: Frame,
    header: BrokerHeader,
    query: ListQuery,
    table: SettingsTable,
}

async fn show(
    request: PageRequest,
    Path(id): Path<i32>,
    Query(query): Query<ListQuery>,
) -> Result<Response> {
    let header = BrokerHeader::of(&request, id, Tab::Settings).await?;
    let mut rows = find(&request, &header).await?;
    let search = query.find.trim();
    // A search covers all settings, including defaults.
    let has_all = query.show == "all" || !search.is_empty();
    rows.retain(|row| {
        let is_set = row.entry.source != ConfigSource::Default;
        (has_all || is_set) && is_found(&row.entry.name, search)
    });
    let page = Page {
        frame: request.frame(Section::Brokers, format!("Settings of broker {id}")),
        table: SettingsTable {
            rows,
            resource_url: header.url(),
            own_source: ConfigSource::DynamicBroker,
            may_change: may(&request, Operation::AlterConfigs),
        },
        header,
        query,
    };
    render(&request, &page)
}

/// All settings of a broker, ordered by name.
pub async fn find(request: &PageRequest, header: &BrokerHeader) -> Result<Vec<ConfigDescription>> {
    let id = header.broker.id;
    if header.broker.error.is_some() {
        let reason = format!("Broker {id} is unreachable, so its settings cannot be read.");
        return Err(PageError::Rejected(reason));
    }
    if !may(request, Operation::DescribeConfigs) {
        let reason = "You are not authorized to view broker settings.";
        return Err(PageError::Rejected(reason.to_owned()));
    }
    let admin = request.admin().await?;
    Ok(admin.explain_configs(&ConfigResource::Broker(id)).await?)
}
