//! Changes or resets one dynamic setting of a broker.

use super::settings::find;
use super::{BrokerHeader, Tab, may};
use crate::console::format::setting_value;
use crate::console::pages::settings::{read_change, source_label};
use crate::console::{
    Confirmation, Console, Frame, PageError, PageRequest, Preview, Result, Section, encoded,
    refusal, render,
};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path, Query};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::sync::Arc;
use tidelog_client::{ConfigChange, ConfigDescription, ConfigResource, ConfigSource, Operation};
use tidelog_ops::broker_overrides;
use tidelog_ops::plan::broker_settings::plan;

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
    form: SettingForm,
    /// The plan of the submitted change, if that needs a confirmation.
    preview: Option<Preview>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct SettingForm {
    value: Option<String>,
    /// `yes` deletes the override.
    reset: String,
    /// `yes` changes the cluster-wide default instead.
    all: String,
    /// `yes` shows the plan instead of the form.
    preview: String,
    #[serde(flatten)]
    confirmation: Confirmation,
}

impl SettingForm {
    fn is_default(&self) -> bool {
        self.all == "yes"
    }

    fn resource(&self, id: i32) -> ConfigResource {
        match self.is_default() {
            true => ConfigResource::AllBrokers,
            false => ConfigResource::Broker(id),
        }
    }

    fn typed(&self) -> &str {
        self.value.as_deref().unwrap_or_default()
    }
}

async fn show_form(
    request: PageRequest,
    Path((id, name)): Path<(i32, String)>,
    Query(form): Query<SettingForm>,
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
    let preview = match read_change(&name, form.typed(), &form.reset) {
        Ok(change) if form.preview == "yes" => {
            let admin = request.admin().await?;
            Some(
                plan(&admin, &form.resource(id), &[change])
                    .await
                    .map_err(refusal),
            )
        }
        _ => None,
    };
    let page = Page {
        frame: request.frame(Section::Brokers, format!("{name} of broker {id}")),
        value: form.value.clone().unwrap_or_else(present),
        form,
        preview,
        header,
        setting,
    };
    render(&request, &page)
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
        encoded(form.typed()),
        encoded(&form.all)
    );
    let change = match read_change(&name, form.typed(), &form.reset) {
        Ok(change) => change,
        Err(error) => return Ok(request.redirect_failure(&retry_url, error)),
    };
    let (resource, is_default) = (form.resource(id), form.is_default());
    let subject = match is_default {
        true => format!("The cluster default of {name}"),
        false => format!("{name} of broker {id}"),
    };
    let (admin, changes) = (request.admin().await?, std::slice::from_ref(&change));
    let planned = match plan(&admin, &resource, changes).await {
        Ok(planned) => planned,
        Err(error) => {
            return Ok(
                request.redirect_failure(&retry_url, format!("Nothing was changed: {error}."))
            );
        }
    };
    if let Err(reason) = form.confirmation.check(&planned, &name) {
        let preview_url = format!("{retry_url}&reset={}&preview=yes", encoded(&form.reset));
        return Ok(request.redirect_failure(&preview_url, reason));
    }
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
