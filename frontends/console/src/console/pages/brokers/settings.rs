//! A broker's settings.

use super::{About, Tab, may};
use crate::console::pages::settings::SettingsTable;
use crate::console::{Console, Frame, Result, Section, Trouble, Visit, render};
use askama::Template;
use axum::Router;
use axum::extract::{Path, Query};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::sync::Arc;
use tidelog_client::{ConfigExplained, ConfigResource, ConfigSource, Operation};

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/brokers/{broker}/settings", get(show))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Which {
    /// A substring of the name.
    find: String,
    /// `all` includes settings that have their default value.
    show: String,
}

#[derive(Template)]
#[template(path = "broker_settings.html")]
struct Page {
    frame: Frame,
    about: About,
    which: Which,
    table: SettingsTable,
}

async fn show(visit: Visit, Path(id): Path<i32>, Query(which): Query<Which>) -> Result<Response> {
    let about = About::of(&visit, id, Tab::Settings).await?;
    let mut rows = find(&visit, &about).await?;
    let wanted = which.find.trim();
    // A search covers all settings, including defaults.
    let has_all = which.show == "all" || !wanted.is_empty();
    rows.retain(|row| {
        let is_set = row.entry.source != ConfigSource::Default;
        (has_all || is_set) && row.entry.name.contains(wanted)
    });
    let page = Page {
        frame: visit.frame(Section::Brokers, format!("Settings of broker {id}")),
        table: SettingsTable {
            rows,
            resource_url: about.address(),
            own_source: ConfigSource::DynamicBroker,
            may_change: may(&visit, Operation::AlterConfigs),
        },
        about,
        which,
    };
    render(&visit, &page)
}

/// All settings of a broker, ordered by name.
pub async fn find(visit: &Visit, about: &About) -> Result<Vec<ConfigExplained>> {
    let id = about.broker.id;
    if about.broker.trouble.is_some() {
        let reason = format!("Broker {id} is unreachable, so its settings cannot be read.");
        return Err(Trouble::Refused(reason));
    }
    if !may(visit, Operation::DescribeConfigs) {
        let reason = "You are not authorized to view broker settings.";
        return Err(Trouble::Refused(reason.to_owned()));
    }
    let admin = visit.admin().await?;
    Ok(admin.explain_configs(&ConfigResource::Broker(id)).await?)
}
