//! Declares a queue or a subscription, after a preview.

use super::declared::DeclaredQueues;
use super::{own_settings, url};
use crate::console::format::counted;
use crate::console::pages::settings::display_value;
use crate::console::{Console, Frame, Notice, PageRequest, Result, Section, render};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Query};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidelog_client::QueueSettings;
use tidelog_messaging::filter::Filter;
use tidelog_ops::queue_declaration::conflict;
use tidelog_ops::{DEAD, SHARE};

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

struct Plan {
    /// Where the queue's records come from.
    source: String,
    warnings: Vec<String>,
    settings: BTreeMap<String, String>,
}

#[derive(Template)]
#[template(path = "queue_new.html")]
struct Page {
    frame: Frame,
    typed: QueueForm,
    plan: Option<Plan>,
}

fn page(
    request: &PageRequest,
    typed: QueueForm,
    plan: Result<Option<Plan>, String>,
) -> Result<Response> {
    let mut frame = request.frame(Section::Queues, "New queue");
    let plan = plan.unwrap_or_else(|text| {
        frame.notice = Some(Notice {
            is_success: false,
            text,
        });
        None
    });
    render(request, &Page { frame, typed, plan })
}

async fn show(request: PageRequest, Query(typed): Query<QueueForm>) -> Result<Response> {
    let plan = match typed.preview == "yes" {
        true => preview(&request, &typed).await.map(Some),
        false => Ok(None),
    };
    page(&request, typed, plan)
}

async fn preview(request: &PageRequest, typed: &QueueForm) -> Result<Plan, String> {
    let (queue, declared) = (typed.read()?, DeclaredQueues::of(request));
    let name = queue.name;
    if declared.get(name).is_some() {
        return Err(format!("The queue {name} exists already."));
    }
    let topics = request.console.broker.topics(&request.user);
    let exists = |name: &str| topics.iter().any(|topic| topic.name == name);
    let source = match queue.topic {
        Some(topic) if !exists(topic) => return Err(format!("There is no topic {topic}.")),
        Some(_) if exists(name) => return Err(format!("A topic has the name {name} already.")),
        Some(topic) => {
            format!("The queue will deliver the records that are produced to {topic} from now on.")
        }
        None if exists(name) => format!(
            "The queue will deliver the records of the existing topic {name}, from the oldest one."
        ),
        None => {
            let partitions = counted(queue.partitions, "partition");
            format!("The queue will store its records in a new topic {name} with {partitions}.")
        }
    };
    let mut warnings = Vec::new();
    if is_share_group(request, name).await {
        warnings.push(format!(
            "The share group {name} exists already. The queue will continue from its progress."
        ));
    }
    if let Some(target) = given(&typed.target)
        && !declared.all().any(|queue| queue.definition.name == target)
    {
        warnings.push(format!(
            "There is no queue {target}. Dead letters wait until you create it."
        ));
    }
    Ok(Plan {
        source,
        warnings,
        settings: queue.settings,
    })
}

async fn is_share_group(request: &PageRequest, name: &str) -> bool {
    let group = super::describe(request, name).await;
    group.is_ok_and(|group| group.kind == SHARE && group.state != DEAD)
}

async fn create(request: PageRequest, Form(typed): Form<QueueForm>) -> Result<Response> {
    let queue = match typed.read() {
        Ok(queue) => queue,
        Err(failure) => return page(&request, typed, Err(failure)),
    };
    let mut settings = QueueSettings::default();
    for (name, value) in &queue.settings {
        settings = settings.with(name, value);
    }
    let (admin, name) = (request.admin().await?, queue.name);
    if let Some(reason) = conflict(&admin, name, queue.topic.unwrap_or(name)).await {
        return page(&request, typed, Err(format!("The {reason}.")));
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
        Err(error) => page(&request, typed, Err(format!("{error}."))),
    }
}
