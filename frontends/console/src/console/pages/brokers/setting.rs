//! Changes or resets one dynamic setting of a broker.

use super::settings::find;
use super::{BrokerHeader, Tab, may};
use crate::console::format::setting_value;
use crate::console::pages::settings::{read_change, source_label};
use crate::console::{Console, Frame, PageError, PageRequest, Result, Section, encoded, render};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path, Query};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::sync::Arc;
use tidelog_client::{ConfigChange, ConfigDescription, ConfigResource, ConfigSource, Operation};
use tidelog_ops::broker_overrides;

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route(
        "/ui/brokers/{broker}/settings/{setting}",
        get(show_form).post(change),
    )
}

#[derive(Template)]
#[template(path = "broker_setting.html")]
struct Page {
    frame: Frame,
    header: BrokerHeader,
    setting: ConfigDescription,
    /// The previously submitted value, or the current one.
    value: String,
    /// Whether the previously submitted value was for the cluster default.
    is_default: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ValueQuery {
    value: Option<String>,
    all: String,
}

async fn show_form(
    request: PageRequest,
    Path((id, name)): Path<(i32, String)>,
    Query(typed): Query<ValueQuery>,
) -> Result<Response> {
    if !may(&request, Operation::AlterConfigs) {
        let reason = "You are not authorized to change broker settings.";
        return Err(PageError::Rejected(reason.to_owned()));
    }
    let header = BrokerHeader::of(&request, id, Tab::Settings).await?;
    let settings = find(&request, &header).await?.into_iter();
    let mut settings = settings.filter(|s| s.entry.name == name && !s.entry.read_only);
    let setting = settings.next();
    let setting = setting.ok_or_else(|| PageError::NotFound(format!("dynamic setting {name}")))?;
    let present = || setting.entry.value.clone().unwrap_or_default();
    let page = Page {
        frame: request.frame(Section::Brokers, format!("{name} of broker {id}")),
        value: typed.value.unwrap_or_else(present),
        is_default: typed.all == "yes",
        header,
        setting,
    };
    render(&request, &page)
}

#[derive(Deserialize)]
struct SettingForm {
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
    request: PageRequest,
    Path((id, name)): Path<(i32, String)>,
    Form(form): Form<SettingForm>,
) -> Result<Response> {
    let settings = format!("/ui/brokers/{id}/settings");
    let retry_url = format!(
        "{settings}/{}?value={}&all={}",
        encoded(&name),
        encoded(&form.value),
        encoded(&form.all)
    );
    let change = match read_change(&name, &form.value, &form.reset) {
        Ok(change) => change,
        Err(error) => return Ok(request.redirect_failure(&retry_url, error)),
    };
    let is_default = form.all == "yes";
    let (resource, subject) = match is_default {
        true => (
            ConfigResource::AllBrokers,
            format!("The cluster default of {name}"),
        ),
        false => (ConfigResource::Broker(id), format!("{name} of broker {id}")),
    };
    let (admin, changes) = (request.admin().await?, std::slice::from_ref(&change));
    if let Err(error) = admin.alter_configs(&resource, changes, false).await {
        return Ok(request.redirect_error(&retry_url, &error));
    }
    let mut message = match &change {
        ConfigChange::Set(_, value) if value.is_empty() => format!("{subject} is now empty."),
        ConfigChange::Set(_, value) => format!("{subject} is now {value}."),
        ConfigChange::Delete(_) if is_default => format!("{subject} was removed."),
        ConfigChange::Delete(_) => format!("The override of {name} for broker {id} was removed."),
    };
    if is_default {
        let exceptions = broker_overrides::exceptions(&admin, changes).await;
        if !exceptions.is_empty() {
            message += &format!(" However, {}.", exceptions.join("; "));
        }
    }
    Ok(request.redirect_success(&settings, message))
}
