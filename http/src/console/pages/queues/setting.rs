//! Changes or resets one setting of a queue.

use super::settings::find;
use super::{About, Tab};
use crate::console::amounts::of_setting;
use crate::console::{Console, Frame, Result, Section, Trouble, Visit, encoded, render};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::sync::Arc;
use tidelog_amounts::plain_number;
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

impl Given {
    /// The change and its confirmation message.
    fn read(&self, name: &str) -> Result<(ConfigChange, String), String> {
        if self.reset == "yes" {
            let text = format!("{name} was reset to its default.");
            return Ok((ConfigChange::Delete(name.to_owned()), text));
        }
        let value = self.value.trim();
        let number = plain_number(name, value).map_err(|error| format!("{name} {error}."))?;
        let value = number.map_or_else(|| value.to_owned(), |number| number.to_string());
        let told = of_setting(name, &value).unwrap_or_else(|| value.clone());
        let told = if told.is_empty() { "empty" } else { &told };
        let text = format!("{name} is now {told}.");
        Ok((ConfigChange::Set(name.to_owned(), value), text))
    }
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
    let (change, text) = match given.read(&setting) {
        Ok(read) => read,
        Err(refusal) => return Ok(visit.not_done(&here, refusal)),
    };
    let resource = ConfigResource::Group(name);
    let admin = visit.admin().await?;
    let changed = admin.alter_configs(&resource, &[change], false).await;
    Ok(match changed {
        Ok(()) => visit.done(&settings, text),
        Err(error) => visit.not_done(&here, format!("{error}.")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_taken_as_people_write_them() {
        let given = |value: &str, reset: &str| Given {
            value: value.to_owned(),
            reset: reset.to_owned(),
        };
        let name = "share.record.lock.duration.ms";
        let set = ConfigChange::Set(name.to_owned(), "90000".to_owned());
        let text = format!("{name} is now 1 minute 30 seconds.");
        assert_eq!(given(" 90s ", "").read(name), Ok((set, text)));
        assert!(given("soon", "").read(name).unwrap_err().contains("1h30m"));
        let (change, _) = given("soon", "yes").read(name).unwrap();
        assert_eq!(change, ConfigChange::Delete(name.to_owned()));
    }
}
