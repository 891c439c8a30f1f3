//! Declares a queue or a subscription, after a preview.

use super::{own_settings, url};
use crate::console::pages::settings::display_value;
use crate::console::{
    Confirmation, Console, Frame, Notice, PageRequest, Result, Section, refusal, render,
};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Query};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidelog_client::{Admin, QueueSettings};
use tidelog_messaging::filter::Filter;
use tidelog_ops::plan::Plan;
use tidelog_ops::plan::queue::{QueueChange, plan};

const EXCHANGE: &str = "dead.letter.exchange";

pub fn routes() -> Router<Arc<Console>> {
    // Not under `/ui/queues/`, where every path segment is a queue's name.
    Router::new().route("/ui/new/queue", get(show).post(create))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct QueueForm {
    name: String,
    partitions: String,
    /// The topic of a subscription.
    topic: String,
    filter: String,
    /// The value of `delivery.limit`.
    limit: String,
    /// The queue that gets the dead letters.
    target: String,
    /// Other settings, one `name=value` per line.
    settings: String,
    /// `yes` shows the preview instead of the form.
    preview: String,
    plan: String,
}

struct NewQueue<'a> {
    name: &'a str,
    partitions: i32,
    topic: Option<&'a str>,
    filter: Option<&'a str>,
    settings: BTreeMap<String, String>,
}

fn given(field: &str) -> Option<&str> {
    Some(field.trim()).filter(|text| !text.is_empty())
}

impl QueueForm {
    /// # Errors
    /// Returns a sentence that names the invalid field.
    fn read(&self) -> Result<NewQueue<'_>, String> {
        let name = given(&self.name).ok_or("Enter a queue name.")?;
        if name.len() > 249
            || !name
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
        {
            return Err(
                "A name has up to 249 letters, digits, periods, underscores and hyphens.".into(),
            );
        }
        let (topic, filter) = (given(&self.topic), given(&self.filter));
        if let Some(filter) = filter {
            topic.ok_or("Only a subscription can have a filter. Enter its topic.")?;
            Filter::parse(filter).map_err(|error| format!("“Filter”: {error}."))?;
        }
        let partitions = match given(&self.partitions).map(str::parse) {
            None => 1,
            Some(_) if topic.is_some() => {
                return Err("Leave “Partitions” empty for a subscription.".into());
            }
            Some(Ok(partitions @ 1..)) => partitions,
            Some(_) => return Err("“Partitions” must be a positive whole number.".into()),
        };
        Ok(NewQueue {
            name,
            partitions,
            topic,
            filter,
            settings: self.read_settings()?,
        })
    }

    fn read_settings(&self) -> Result<BTreeMap<String, String>, String> {
        let mut typed = Vec::from_iter(given(&self.limit).map(|limit| ("delivery.limit", limit)));
        if let Some(target) = given(&self.target) {
            typed.extend([(EXCHANGE, ""), ("dead.letter.routing.key", target)]);
        }
        for line in self.settings.lines().filter_map(given) {
            let malformed = || format!("“{line}” does not have the form NAME=VALUE.");
            typed.push(line.split_once('=').ok_or_else(malformed)?);
        }
        let mut settings = BTreeMap::new();
        for (name, value) in typed {
            let name = name.trim();
            let value = own_settings::parse(name, value)?;
            if settings.insert(name.to_owned(), value).is_some() {
                return Err(format!("{name} is specified twice."));
            }
        }
        Ok(settings)
    }
}

impl NewQueue<'_> {
    fn changes(&self) -> QueueSettings {
        let all = self.settings.iter();
        all.fold(QueueSettings::default(), |settings, (name, value)| {
            settings.with(name, value)
        })
    }

    async fn plan(&self, admin: &Admin) -> Result<Plan, String> {
        let change = QueueChange::Create {
            partitions: self.partitions,
            topic: self.topic,
            filter: self.filter,
            settings: &self.changes(),
        };
        plan(admin, self.name, change).await.map_err(refusal)
    }
}

struct Planned {
    effects: Plan,
    settings: BTreeMap<String, String>,
}

#[derive(Template)]
#[template(path = "queue_new.html")]
struct Page {
    frame: Frame,
    typed: QueueForm,
    plan: Option<Planned>,
}

fn page(
    request: &PageRequest,
    typed: QueueForm,
    plan: Option<Planned>,
    failure: Option<String>,
) -> Result<Response> {
    let mut frame = request.frame(Section::Queues, "New queue");
    if let Some(text) = failure {
        frame.notice = Some(Notice {
            is_success: false,
            text,
        });
    }
    render(request, &Page { frame, typed, plan })
}

async fn show(request: PageRequest, Query(typed): Query<QueueForm>) -> Result<Response> {
    if typed.preview != "yes" {
        return page(&request, typed, None, None);
    }
    match preview(&*request.admin().await?, &typed).await {
        Ok(planned) => page(&request, typed, Some(planned), None),
        Err(failure) => page(&request, typed, None, Some(failure)),
    }
}

async fn preview(admin: &Admin, typed: &QueueForm) -> Result<Planned, String> {
    let queue = typed.read()?;
    Ok(Planned {
        effects: queue.plan(admin).await?,
        settings: queue.settings,
    })
}

async fn create(request: PageRequest, Form(typed): Form<QueueForm>) -> Result<Response> {
    let admin = request.admin().await?;
    let (queue, planned) = match (typed.read(), preview(&admin, &typed).await) {
        (Ok(queue), Ok(planned)) => (queue, planned),
        (Err(failure), _) | (_, Err(failure)) => return page(&request, typed, None, Some(failure)),
    };
    let (name, settings) = (queue.name, queue.changes());
    let fields = [("name", name), ("plan", &typed.plan)].map(|(a, b)| (a.to_owned(), b.to_owned()));
    if let Err(failure) = Confirmation::read(&fields).check(&planned.effects, name) {
        return page(&request, typed, Some(planned), Some(failure));
    }
    let created = match queue.topic {
        Some(topic) => (admin.create_subscription(name, topic, queue.filter, &settings)).await,
        None => admin.create_queue(name, queue.partitions, &settings).await,
    };
    match created {
        Ok((queue, is_new)) => {
            let done = if is_new {
                "Created"
            } else {
                "Kept the existing"
            };
            let text = format!("{done} queue {}.", queue.name);
            Ok(request.redirect_success(&url(&queue.name), text))
        }
        Err(error) => Ok(request.redirect_error("/ui/queues", &error)),
    }
}
