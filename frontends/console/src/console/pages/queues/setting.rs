//! Changes or resets one setting of a queue.

use super::settings::find;
use super::{About, Tab};
use crate::console::amounts::of_setting;
use crate::console::pages::settings::{display_value, read_change};
use crate::console::{Console, Frame, Result, Section, Trouble, Visit, encoded, render};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::sync::Arc;
use tidelog_client::{ConfigChange, ConfigExplained, ConfigResource, ConfigSource};

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route(
        "/ui/queues/{queue}/settings/{setting}",
        get(ask).post(change),
    )
}

#[derive(Template)]
#[template(path = "queue_setting.html")]
struct Page {
    frame: Frame,
    queue: About,
    setting: ConfigExplained,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Given {
    value: String,
    /// `yes` deletes the override and ignores `value`.
    reset: String,
}

async fn ask(visit: Visit, Path((name, setting)): Path<(String, String)>) -> Result<Response> {
    let queue = About::of(&visit, &name, Tab::Settings).await?;
    let mut settings = find(&visit, &name).await?.into_iter();
    let found = settings.find(|one| one.entry.name == setting);
    let page = Page {
        frame: visit.frame(Section::Queues, format!("{setting} of {name}")),
        queue,
        setting: found.ok_or_else(|| Trouble::Missing(format!("setting {setting}")))?,
    };
    render(&visit, &page)
}

async fn change(
    visit: Visit,
    Path((name, setting)): Path<(String, String)>,
    Form(given): Form<Given>,
) -> Result<Response> {
    let settings = format!("/ui/queues/{}/settings", encoded(&name));
    let here = format!("{settings}/{}", encoded(&setting));
    let change = match read_change(&setting, &given.value, &given.reset) {
        Ok(change) => change,
        Err(refusal) => return Ok(visit.not_done(&here, refusal)),
    };
    let text = match &change {
        ConfigChange::Set(_, value) => format!("{setting} is {}.", display_value(&setting, value)),
        _ => format!("{setting} is reset to its default."),
    };
    let resource = ConfigResource::Group(name);
    let admin = visit.admin().await?;
    let changed = admin.alter_configs(&resource, &[change], false).await;
    Ok(match changed {
        Ok(()) => visit.done(&settings, text),
        Err(error) => visit.not_done(&here, format!("{error}.")),
    })
}
