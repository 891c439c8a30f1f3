//! Changes or resets one setting of a queue.

use super::settings::find;
use super::{QueueHeader, Tab};
use crate::console::format::setting_value;
use crate::console::pages::settings::{display_value, read_change};
use crate::console::{Console, Frame, PageError, PageRequest, Result, Section, encoded, render};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::sync::Arc;
use tidelog_client::{ConfigChange, ConfigDescription, ConfigResource, ConfigSource};

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route(
        "/ui/queues/{queue}/settings/{setting}",
        get(show_form).post(change),
    )
}

#[derive(Template)]
#[template(path = "queue_setting.html")]
struct Page {
    frame: Frame,
    queue: QueueHeader,
    setting: ConfigDescription,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct SettingForm {
    value: String,
    /// `yes` deletes the override and ignores `value`.
    reset: String,
}

async fn show_form(
    request: PageRequest,
    Path((name, setting)): Path<(String, String)>,
) -> Result<Response> {
    let queue = QueueHeader::of(&request, &name, Tab::Settings).await?;
    let mut settings = find(&request, &name).await?.into_iter();
    let found = settings.find(|one| one.entry.name == setting);
    let page = Page {
        frame: request.frame(Section::Queues, format!("{setting} of {name}")),
        queue,
        setting: found.ok_or_else(|| PageError::NotFound(format!("setting {setting}")))?,
    };
    render(&request, &page)
}

async fn change(
    request: PageRequest,
    Path((name, setting)): Path<(String, String)>,
    Form(form): Form<SettingForm>,
) -> Result<Response> {
    let settings = format!("/ui/queues/{}/settings", encoded(&name));
    let url = format!("{settings}/{}", encoded(&setting));
    let change = match read_change(&setting, &form.value, &form.reset) {
        Ok(change) => change,
        Err(reason) => return Ok(request.redirect_failure(&url, reason)),
    };
    let text = match &change {
        ConfigChange::Set(_, value) => format!("{setting} is {}.", display_value(&setting, value)),
        _ => format!("{setting} is reset to its default."),
    };
    let resource = ConfigResource::Group(name);
    let admin = request.admin().await?;
    let changed = admin.alter_configs(&resource, &[change], false).await;
    Ok(match changed {
        Ok(()) => request.redirect_success(&settings, text),
        Err(error) => request.redirect_failure(&url, format!("{error}.")),
    })
}
