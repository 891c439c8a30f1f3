//! Changes or resets one setting of a topic, after previewing the effect.

use super::keeping::Keeping;
use super::settings::{find, keeping};
use super::{About, Tab, address, confirmed, said};
use crate::console::amounts::of_setting;
use crate::console::pages::settings::{display_value, read_change, set_by};
use crate::console::{Console, Frame, Result, Section, Trouble, Visit, encoded, render};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path, Query};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::sync::Arc;
use tidelog_client::{ConfigChange, ConfigExplained, ConfigResource, ConfigSource};

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route(
        "/ui/topics/{topic}/settings/{setting}",
        get(ask).post(change),
    )
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Asked {
    value: Option<String>,
    /// `yes` deletes the override and ignores `value`.
    reset: String,
    /// The topic name, typed as confirmation if records will be deleted.
    name: String,
}

/// A planned change of a setting.
struct Plan {
    change: ConfigChange,
    /// The resulting value.
    value: String,
    /// A description of the new retention, if the setting affects it.
    keeping: Option<String>,
    /// A description of the records that will be deleted.
    losses: Option<String>,
}

#[derive(Template)]
#[template(path = "topic_setting.html")]
struct Page {
    frame: Frame,
    topic: About,
    setting: ConfigExplained,
    /// The submitted value, or the current one.
    value: String,
    plan: Option<Plan>,
    refusal: Option<String>,
}

async fn ask(
    visit: Visit,
    Path((name, setting)): Path<(String, String)>,
    Query(asked): Query<Asked>,
) -> Result<Response> {
    let topic = About::in_danger(&visit, &name, Tab::Settings).await?;
    let settings = find(&visit, &name).await?;
    let setting = one(&settings, &setting)?;
    let planned = match asked.value.is_some() || asked.reset == "yes" {
        true => Some(plan(&visit, &topic, &settings, (setting, &asked)).await?),
        false => None,
    };
    let (plan, refusal) = match planned.transpose() {
        Ok(plan) => (plan, None),
        Err(refusal) => (None, Some(refusal)),
    };
    let present = || setting.entry.value.clone().unwrap_or_default();
    let page = Page {
        frame: visit.frame(Section::Topics, format!("{} of {name}", setting.entry.name)),
        value: asked.value.unwrap_or_else(present),
        setting: setting.clone(),
        topic,
        plan,
        refusal,
    };
    render(&visit, &page)
}

fn one<'a>(settings: &'a [ConfigExplained], name: &str) -> Result<&'a ConfigExplained> {
    let setting = settings.iter().find(|setting| setting.entry.name == name);
    setting.ok_or_else(|| Trouble::Missing(format!("setting {name}")))
}

/// Validates the change with the broker and returns the plan, or the reason for rejecting it.
async fn plan(
    visit: &Visit,
    topic: &About,
    settings: &[ConfigExplained],
    (setting, asked): (&ConfigExplained, &Asked),
) -> Result<Result<Plan, String>> {
    let name = &setting.entry.name;
    let (change, value) = match read(setting, asked) {
        Ok(read) => read,
        Err(refusal) => return Ok(Err(refusal)),
    };
    let resource = ConfigResource::Topic(topic.name().to_owned());
    let admin = visit.admin().await?;
    let checked = admin.alter_configs(&resource, std::slice::from_ref(&change), true);
    if let Err(error) = checked.await {
        return Ok(Err(said(&error)));
    }
    let mut plan = Plan {
        change,
        value,
        keeping: None,
        losses: None,
    };
    if Keeping::is_about(name) {
        let before = keeping(settings);
        let mut changed = settings.to_vec();
        let changing = changed.iter_mut().filter(|other| other.entry.name == *name);
        changing.for_each(|other| other.entry.value = Some(plan.value.clone()));
        let after = keeping(&changed);
        plan.losses = after.losses(&before, visit, topic).await?;
        plan.keeping = Some(after.in_words());
    }
    Ok(Ok(plan))
}

/// The change and the resulting value.
fn read(setting: &ConfigExplained, asked: &Asked) -> Result<(ConfigChange, String), String> {
    let value = asked.value.as_deref().unwrap_or_default();
    let change = read_change(&setting.entry.name, value, &asked.reset)?;
    let value = match (&change, &setting.inherited) {
        (ConfigChange::Set(_, value), _) | (_, Some((value, _))) => value.clone(),
        _ => String::new(),
    };
    Ok((change, value))
}

async fn change(
    visit: Visit,
    Path((name, setting)): Path<(String, String)>,
    Form(asked): Form<Asked>,
) -> Result<Response> {
    let topic = About::in_danger(&visit, &name, Tab::Settings).await?;
    let settings = find(&visit, &name).await?;
    let setting = one(&settings, &setting)?;
    let here = format!(
        "{}/settings/{}",
        address(&name),
        encoded(&setting.entry.name)
    );
    let plan = match plan(&visit, &topic, &settings, (setting, &asked)).await? {
        Ok(plan) => plan,
        Err(refusal) => return Ok(visit.not_done(&here, refusal)),
    };
    // Check again, because the change may now delete records that the preview did not show.
    if plan.losses.is_some()
        && let Err(refusal) = confirmed(&name, &asked.name)
    {
        let asked = match (&*asked.reset, &asked.value) {
            ("yes", _) => "reset=yes".to_owned(),
            (_, value) => format!("value={}", encoded(value.as_deref().unwrap_or_default())),
        };
        return Ok(visit.not_done(&format!("{here}?{asked}"), refusal));
    }
    let resource = ConfigResource::Topic(name.clone());
    let admin = visit.admin().await?;
    let changed = admin.alter_configs(&resource, &[plan.change], false).await;
    Ok(match changed {
        Ok(()) => {
            let name = &setting.entry.name;
            let value = display_value(name, &plan.value);
            let place = format!("{}/settings", topic.address());
            visit.done(&place, format!("{name} is now {value}."))
        }
        Err(error) => visit.not_done(&here, said(&error)),
    })
}
