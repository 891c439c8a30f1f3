//! Changes or removes one setting of a queue, after a preview.

use super::confirmation::Confirmation;
use super::declared::DeclaredQueues;
use super::own_settings;
use super::settings::find;
use super::{QueueHeader, Tab, url};
use crate::console::format::counted;
use crate::console::pages::settings::{display_value, read_change};
use crate::console::{Console, Frame, PageError, PageRequest, Result, Section, encoded, render};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path, Query};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::sync::Arc;
use tidelog_client::{ConfigChange, ConfigResource, ConfigSource, QueueSettings};
use tidelog_messaging::catalog::{Overflow, Queue};
use tidelog_ops::data_loss::of_queue_setting;
use tidelog_ops::queue::QueueDescription;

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

/// The preview of a change.
struct Plan {
    /// `None` removes the queue's value.
    value: Option<String>,
    /// What the change can do to the queue's records. The user must then confirm it.
    losses: Option<String>,
}

#[derive(Template)]
#[template(path = "queue_setting.html")]
struct Page {
    frame: Frame,
    queue: QueueHeader,
    setting: Setting,
    typed: String,
    plan: Option<Plan>,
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
        match preview(&request, &queue, &setting.name, &form).await {
            Ok(planned) => plan = Some(planned),
            Err(PageError::Rejected(reason)) => failure = Some(reason),
            Err(error) => return Err(error),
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
    request: &PageRequest,
    queue: &QueueHeader,
    name: &str,
    form: &SettingForm,
) -> Result<Plan> {
    let change = form.read(name).map_err(PageError::Rejected)?;
    let mut plan = Plan {
        value: new_value(&change),
        losses: None,
    };
    if !is_own(name) {
        let (admin, group) = (
            request.admin().await?,
            ConfigResource::Group(queue.name().to_owned()),
        );
        let checked = admin.alter_configs(&group, &[change], true).await;
        checked.map_err(|error| PageError::Rejected(format!("{error}.")))?;
    } else if let Some(declared) = &queue.declared
        && can_discard(declared, name, plan.value.as_deref())
    {
        let value = plan.value.as_deref().unwrap_or_default();
        let state = queue.describe_completely(request).await;
        plan.losses = Some(losses(declared, state.as_ref(), name, value));
    }
    Ok(plan)
}

fn new_value(change: &ConfigChange) -> Option<String> {
    match change {
        ConfigChange::Set(_, value) => Some(value.clone()),
        _ => None,
    }
}

/// Whether the new value of one of the queue's own settings can discard records.
fn can_discard(queue: &Queue, name: &str, new: Option<&str>) -> bool {
    let own = own_settings::ALL.iter().find(|own| own.name == name);
    own.is_some_and(|own| {
        let old = (own.value)(&queue.definition.settings);
        of_queue_setting(name, old.as_deref(), new).is_some()
    })
}

/// Describes the effect of a change that [`can_discard`] records.
fn losses(queue: &Queue, state: Option<&QueueDescription>, name: &str, value: &str) -> String {
    let (settings, limit) = (&queue.settings, display_value(name, value));
    let is_discarded = settings.dead_letter_exchange.is_none()
        || (name == "message.ttl.ms" && settings.discards_expired);
    let fate = match is_discarded {
        true => "are discarded",
        false => "become dead letters",
    };
    let effect = match (name, settings.overflow) {
        ("idle.expiry.ms", _) => {
            format!("After {limit} without use, the queue is deleted with its records.")
        }
        ("message.ttl.ms", _) => format!("Records that are older than {limit} {fate}."),
        ("dead.letter.discard", _) => "Dead letters without a target are discarded.".to_owned(),
        ("dead.letter.exchange", _) => {
            "Without their target, dead letters can be discarded.".to_owned()
        }
        ("delivery.limit", _) => {
            let fate = if settings.has_dead_letter_target() {
                "become dead letters"
            } else {
                fate
            };
            format!("Records with more than {limit} failed deliveries {fate}.")
        }
        ("retention.ms", _) => "Finished records are deleted earlier.".to_owned(),
        (_, None | Some(Overflow::DropOldest)) => {
            format!("Beyond the limit of {limit}, the oldest records {fate}.")
        }
        _ => format!("At the limit of {limit}, the queue refuses further records."),
    };
    match state.and_then(QueueDescription::waiting) {
        Some(waiting) => format!(
            "The queue has {}. {effect}",
            counted(waiting, "waiting record")
        ),
        None => format!("The queue's records cannot be counted at the moment. {effect}"),
    }
}

async fn change(
    request: PageRequest,
    Path((name, setting)): Path<(String, String)>,
    Form(form): Form<SettingForm>,
) -> Result<Response> {
    let settings = format!("{}/settings", url(&name));
    let url = format!("{settings}/{}", encoded(&setting));
    let change = match form.read(&setting) {
        Ok(change) => change,
        Err(reason) => return Ok(request.redirect_failure(&url, reason)),
    };
    let value = new_value(&change);
    let declared = DeclaredQueues::of(&request).get(&name).cloned();
    if declared.is_some_and(|queue| can_discard(&queue, &setting, value.as_deref()))
        && let Err(reason) = form.confirmation.check(&request, &name)
    {
        return Ok(request.redirect_failure(&url, reason));
    }
    let text = match &value {
        Some(value) => format!("{setting} is set to {}.", display_value(&setting, value)),
        None => format!("{setting} is reset to its default."),
    };
    let admin = request.admin().await?;
    let changed = if is_own(&setting) {
        let changes = match value {
            Some(value) => QueueSettings::default().with(setting, value),
            None => QueueSettings::default().without(setting),
        };
        admin.alter_queue(&name, &changes).await
    } else {
        let group = ConfigResource::Group(name);
        admin.alter_configs(&group, &[change], false).await
    };
    Ok(match changed {
        Ok(()) => request.redirect_success(&settings, text),
        Err(error) => request.redirect_failure(&url, format!("{error}.")),
    })
}
