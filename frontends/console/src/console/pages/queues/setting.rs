//! Changes or removes one setting of a queue, after a preview.

use super::own_settings;
use super::settings::find;
use super::{QueueHeader, Tab, url};
use crate::console::pages::settings::{display_value, read_change};
use crate::console::{
    Confirmation, Console, Frame, PageError, PageRequest, Result, Section, encoded, refusal, render,
};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path, Query};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::sync::Arc;
use tidelog_client::{Admin, ConfigChange, ConfigResource, ConfigSource, QueueSettings};
use tidelog_ops::plan::queue::{self, QueueChange};
use tidelog_ops::plan::{Plan, group_settings};

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route(
        "/ui/queues/{queue}/settings/{setting}",
        get(show).post(change),
    )
}

/// A setting of the queue's declaration or of its share group.
struct Setting {
    name: String,
    documentation: String,
    /// The effective value; `None` while the feature is off.
    value: Option<String>,
    /// Whether the queue has a value of its own.
    is_set: bool,
    /// The value that applies otherwise.
    inherited: Option<String>,
}

impl Setting {
    async fn find(request: &PageRequest, queue: &QueueHeader, name: String) -> Result<Setting> {
        let own = own_settings::ALL.iter().find(|own| own.name == name);
        if let Some((own, declared)) = own.zip(queue.declared.as_ref()) {
            return Ok(Setting {
                name,
                documentation: own.documentation.to_owned(),
                value: (own.value)(&declared.settings),
                is_set: (own.value)(&declared.definition.settings).is_some(),
                inherited: None,
            });
        }
        let mut all = find(request, queue.name()).await?.into_iter();
        let found = all.find(|one| one.entry.name == name);
        let found = found.ok_or_else(|| PageError::NotFound(format!("setting {name}")))?;
        Ok(Setting {
            name,
            documentation: found.documentation.unwrap_or_default(),
            value: found.entry.value,
            is_set: found.entry.source == ConfigSource::Group,
            inherited: found.inherited.map(|(value, _)| value),
        })
    }

    fn shown(&self, value: Option<&str>) -> String {
        value.map_or("not set".to_owned(), |value| {
            display_value(&self.name, value)
        })
    }
}

/// Whether the setting belongs to a declaration, and not to a share group.
fn is_own(name: &str) -> bool {
    own_settings::ALL.iter().any(|own| own.name == name)
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct SettingForm {
    value: Option<String>,
    /// `yes` removes the queue's value and ignores `value`.
    reset: String,
    #[serde(flatten)]
    confirmation: Confirmation,
}

impl SettingForm {
    fn read(&self, name: &str) -> Result<ConfigChange, String> {
        match read_change(name, self.value.as_deref().unwrap_or_default(), &self.reset)? {
            ConfigChange::Set(name, value) if is_own(&name) => {
                let value = own_settings::parse(&name, &value)?;
                Ok(ConfigChange::Set(name, value))
            }
            change => Ok(change),
        }
    }
}

/// A change that the broker would accept.
struct Planned {
    change: ConfigChange,
    /// `None` removes the queue's value.
    value: Option<String>,
    effects: Plan,
}

#[derive(Template)]
#[template(path = "queue_setting.html")]
struct Page {
    frame: Frame,
    queue: QueueHeader,
    setting: Setting,
    typed: String,
    plan: Option<Planned>,
    failure: Option<String>,
}

async fn show(
    request: PageRequest,
    Path((name, setting)): Path<(String, String)>,
    Query(form): Query<SettingForm>,
) -> Result<Response> {
    let queue = QueueHeader::of(&request, &name, Tab::Settings).await?;
    let setting = Setting::find(&request, &queue, setting).await?;
    let (mut plan, mut failure) = (None, None);
    if form.value.is_some() || form.reset == "yes" {
        match preview(&*request.admin().await?, &name, &setting.name, &form).await {
            Ok(planned) => plan = Some(planned),
            Err(reason) => failure = Some(reason),
        }
    }
    let page = Page {
        frame: request.frame(Section::Queues, format!("{} of {name}", setting.name)),
        queue,
        typed: form.value.or(setting.value.clone()).unwrap_or_default(),
        setting,
        plan,
        failure,
    };
    render(&request, &page)
}

async fn preview(
    admin: &Admin,
    queue: &str,
    setting: &str,
    form: &SettingForm,
) -> Result<Planned, String> {
    let change = form.read(setting)?;
    let effects = match is_own(setting) {
        true => queue::plan(admin, queue, QueueChange::Alter(&own_change(&change))).await,
        false => group_settings::plan(admin, queue, std::slice::from_ref(&change)).await,
    };
    Ok(Planned {
        value: match &change {
            ConfigChange::Set(_, value) => Some(value.clone()),
            ConfigChange::Delete(_) => None,
        },
        effects: effects.map_err(refusal)?,
        change,
    })
}

fn own_change(change: &ConfigChange) -> QueueSettings {
    match change {
        ConfigChange::Set(name, value) => QueueSettings::default().with(name, value),
        ConfigChange::Delete(name) => QueueSettings::default().without(name),
    }
}

async fn change(
    request: PageRequest,
    Path((name, setting)): Path<(String, String)>,
    Form(form): Form<SettingForm>,
) -> Result<Response> {
    let settings = format!("{}/settings", url(&name));
    let url = format!("{settings}/{}", encoded(&setting));
    let admin = request.admin().await?;
    let planned = match preview(&admin, &name, &setting, &form).await {
        Ok(planned) => planned,
        Err(reason) => return Ok(request.redirect_failure(&url, reason)),
    };
    let (query, text) = match &planned.value {
        Some(value) => (
            format!("value={}", encoded(value)),
            format!("{setting} is set to {}.", display_value(&setting, value)),
        ),
        None => (
            "reset=yes".to_owned(),
            format!("{setting} is reset to its default."),
        ),
    };
    if let Err(reason) = form.confirmation.check(&planned.effects, &name) {
        return Ok(request.redirect_failure(&format!("{url}?{query}"), reason));
    }
    let changed = match is_own(&setting) {
        true => admin.alter_queue(&name, &own_change(&planned.change)).await,
        false => {
            admin
                .alter_configs(&ConfigResource::Group(name), &[planned.change], false)
                .await
        }
    };
    Ok(match changed {
        Ok(()) => request.redirect_success(&settings, text),
        Err(error) => request.redirect_error(&url, &error),
    })
}
