//! Changes or resets one dynamic setting of a broker.

use super::settings::find;
use super::{About, Tab, may};
use crate::console::amounts::of_setting;
use crate::console::pages::settings::{read_change, set_by};
use crate::console::{Console, Frame, Result, Section, Trouble, Visit, encoded, render};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path, Query};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::sync::Arc;
use tidelog_client::{ConfigChange, ConfigExplained, ConfigResource, ConfigSource, Operation};

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route(
        "/ui/brokers/{broker}/settings/{setting}",
        get(ask).post(change),
    )
}

#[derive(Template)]
#[template(path = "broker_setting.html")]
struct Page {
    frame: Frame,
    about: About,
    setting: ConfigExplained,
    /// The previously submitted value, or the current one.
    value: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Typed {
    value: Option<String>,
}

async fn ask(
    visit: Visit,
    Path((id, name)): Path<(i32, String)>,
    Query(typed): Query<Typed>,
) -> Result<Response> {
    if !may(&visit, Operation::AlterConfigs) {
        let reason = "You are not authorized to change broker settings.";
        return Err(Trouble::Refused(reason.to_owned()));
    }
    let about = About::of(&visit, id, Tab::Settings).await?;
    let settings = find(&visit, &about).await?.into_iter();
    let mut settings = settings.filter(|s| s.entry.name == name && !s.entry.read_only);
    let setting = settings.next();
    let setting = setting.ok_or_else(|| Trouble::Missing(format!("dynamic setting {name}")))?;
    let present = || setting.entry.value.clone().unwrap_or_default();
    let page = Page {
        frame: visit.frame(Section::Brokers, format!("{name} of broker {id}")),
        value: typed.value.unwrap_or_else(present),
        about,
        setting,
    };
    render(&visit, &page)
}

#[derive(Deserialize)]
struct Asked {
    #[serde(default)]
    value: String,
    /// `yes` deletes the override.
    #[serde(default)]
    reset: String,
    /// `yes` changes the cluster-wide default instead.
    #[serde(default)]
    all: String,
}

async fn change(
    visit: Visit,
    Path((id, name)): Path<(i32, String)>,
    Form(asked): Form<Asked>,
) -> Result<Response> {
    let settings = format!("/ui/brokers/{id}/settings");
    let again = format!(
        "{settings}/{}?value={}",
        encoded(&name),
        encoded(&asked.value)
    );
    let change = match read_change(&name, &asked.value, &asked.reset) {
        Ok(change) => change,
        Err(error) => return Ok(visit.not_done(&again, error)),
    };
    let (resource, whose) = match asked.all.as_str() {
        "yes" => (ConfigResource::AllBrokers, "all brokers".to_owned()),
        _ => (ConfigResource::Broker(id), format!("broker {id}")),
    };
    let admin = visit.admin().await?;
    let changed = admin.alter_configs(&resource, std::slice::from_ref(&change), false);
    if let Err(error) = changed.await {
        return Ok(visit.not_done(&again, error.to_string()));
    }
    let done = match change {
        ConfigChange::Set(_, value) if value.is_empty() => {
            format!("{name} of {whose} is now empty.")
        }
        ConfigChange::Set(_, value) => format!("{name} of {whose} is now {value}."),
        ConfigChange::Delete(_) => {
            format!("{name} of {whose} was reset to its default.")
        }
    };
    Ok(visit.done(&settings, done))
}
