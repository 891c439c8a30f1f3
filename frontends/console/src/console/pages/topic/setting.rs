//! Changes or resets one setting of a topic, after previewing the effect.

use super::settings::find;
use super::{Tab, TopicHeader, error_message, url};
use crate::console::format::setting_value;
use crate::console::pages::settings::{display_value, read_change, source_label};
use crate::console::{
    Confirmation, Console, Frame, PageError, PageRequest, Result, Section, encoded, render,
};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path, Query};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::sync::Arc;
use tidelog_client::{ConfigChange, ConfigDescription, ConfigResource, ConfigSource};
use tidelog_ops::plan::topic_settings;

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route(
        "/ui/topics/{topic}/settings/{setting}",
        get(preview).post(change),
    )
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct SettingForm {
    value: Option<String>,
    /// `yes` deletes the override and ignores `value`.
    reset: String,
    #[serde(flatten)]
    confirmation: Confirmation,
}

/// A planned change of a setting.
struct Plan {
    change: ConfigChange,
    /// The resulting value.
    value: String,
    /// A description of the new retention, if the setting affects it.
    retention: Option<String>,
    effects: tidelog_ops::plan::Plan,
}

#[derive(Template)]
#[template(path = "topic_setting.html")]
struct Page {
    frame: Frame,
    topic: TopicHeader,
    setting: ConfigDescription,
    /// The submitted value, or the current one.
    value: String,
    plan: Option<Plan>,
    failure: Option<String>,
}

async fn preview(
    request: PageRequest,
    Path((name, setting)): Path<(String, String)>,
    Query(form): Query<SettingForm>,
) -> Result<Response> {
    let topic = TopicHeader::of(&request, &name, Tab::Settings).await?;
    let settings = find(&request, &name).await?;
    let setting = find_setting(&settings, &setting)?;
    let planned = match form.value.is_some() || form.reset == "yes" {
        true => Some(plan(&request, &topic, &settings, (setting, &form)).await?),
        false => None,
    };
    let (plan, failure) = match planned.transpose() {
        Ok(plan) => (plan, None),
        Err(failure) => (None, Some(failure)),
    };
    let present = || setting.entry.value.clone().unwrap_or_default();
    let page = Page {
        frame: request.frame(Section::Topics, format!("{} of {name}", setting.entry.name)),
        value: form.value.unwrap_or_else(present),
        setting: setting.clone(),
        topic,
        plan,
        failure,
    };
    render(&request, &page)
}

fn find_setting<'a>(
    settings: &'a [ConfigDescription],
    name: &str,
) -> Result<&'a ConfigDescription> {
    let setting = settings.iter().find(|setting| setting.entry.name == name);
    setting.ok_or_else(|| PageError::NotFound(format!("setting {name}")))
}

/// Validates the change with the broker and returns the plan, or the reason for rejecting it.
async fn plan(
    request: &PageRequest,
    topic: &TopicHeader,
    settings: &[ConfigDescription],
    (setting, form): (&ConfigDescription, &SettingForm),
) -> Result<Result<Plan, String>> {
    let (change, value) = match read(setting, form) {
        Ok(read) => read,
        Err(failure) => return Ok(Err(failure)),
    };
    let (admin, changes) = (request.admin().await?, std::slice::from_ref(&change));
    let effects = match topic_settings::plan(&admin, &topic.info, changes).await {
        Ok(effects) => effects,
        Err(error) => return Ok(Err(error_message(&error))),
    };
    let before = topic_settings::describe(&topic_settings::values(settings));
    let after = topic_settings::describe(&effects.after);
    Ok(Ok(Plan {
        change,
        value,
        retention: (after != before).then_some(after),
        effects: effects.plan,
    }))
}

/// The change and the resulting value.
fn read(setting: &ConfigDescription, form: &SettingForm) -> Result<(ConfigChange, String), String> {
    let value = form.value.as_deref().unwrap_or_default();
    let change = read_change(&setting.entry.name, value, &form.reset)?;
    let value = match (&change, &setting.inherited) {
        (ConfigChange::Set(_, value), _) | (_, Some((value, _))) => value.clone(),
        _ => String::new(),
    };
    Ok((change, value))
}

async fn change(
    request: PageRequest,
    Path((name, setting)): Path<(String, String)>,
    Form(form): Form<SettingForm>,
) -> Result<Response> {
    let topic = TopicHeader::of(&request, &name, Tab::Settings).await?;
    let settings = find(&request, &name).await?;
    let setting = find_setting(&settings, &setting)?;
    let setting_url = format!("{}/settings/{}", url(&name), encoded(&setting.entry.name));
    let plan = match plan(&request, &topic, &settings, (setting, &form)).await? {
        Ok(plan) => plan,
        Err(failure) => return Ok(request.redirect_failure(&setting_url, failure)),
    };
    if let Err(failure) = form.confirmation.check(&plan.effects, &name) {
        let form = match (&*form.reset, &form.value) {
            ("yes", _) => "reset=yes".to_owned(),
            (_, value) => format!("value={}", encoded(value.as_deref().unwrap_or_default())),
        };
        return Ok(request.redirect_failure(&format!("{setting_url}?{form}"), failure));
    }
    let resource = ConfigResource::Topic(name.clone());
    let admin = request.admin().await?;
    let changed = admin.alter_configs(&resource, &[plan.change], false).await;
    Ok(match changed {
        Ok(()) => {
            let name = &setting.entry.name;
            let value = display_value(name, &plan.value);
            let url = format!("{}/settings", topic.url());
            request.redirect_success(&url, format!("{name} is now {value}."))
        }
        Err(error) => request.redirect_error(&setting_url, &error),
    })
}
