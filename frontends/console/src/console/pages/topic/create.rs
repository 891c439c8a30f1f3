//! Creates a topic.

use super::{error_message, url};
use crate::CLUSTER;
use crate::console::format::counted;
use crate::console::{Console, Frame, Notice, PageRequest, Result, Section, render};
use askama::Template;
use axum::Router;
use axum::extract::Form;
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::str::FromStr;
use std::sync::Arc;
use tidelog_client::{ConfigResource, NewTopic, Operation, ResourceType};
use tidelog_values::units::{duration_ms, plain_number, size_bytes};

pub fn routes() -> Router<Arc<Console>> {
    // Not under `/ui/topics/`, where every path segment is a topic name.
    Router::new().route("/ui/new/topic", get(show_form).post(create))
}

/// Whether the user may create topics, at least with some names.
pub fn may_create(request: &PageRequest) -> bool {
    let may = |kind, name| request.may(Operation::Create, (kind, name));
    may(ResourceType::Cluster, CLUSTER) || may(ResourceType::Topic, "")
}

/// The submitted form. Empty fields use the cluster's defaults.
#[derive(Debug, Default, Clone, Deserialize)]
#[serde(default)]
struct TopicForm {
    name: String,
    partitions: String,
    replicas: String,
    /// The value of `cleanup.policy`.
    cleanup: String,
    /// The retention time.
    time: String,
    /// The retention size per partition.
    size: String,
    /// Other settings, one `name=value` per line.
    settings: String,
}

/// The choices for `cleanup.policy`, with their labels.
const CLEANUPS: [(&str, &str); 5] = [
    ("", "Cluster default"),
    ("delete", "Delete old records"),
    ("compact", "Compact: keep the latest record of each key"),
    ("compact,delete", "Compact, and delete old records"),
    ("none", "Keep all records forever"),
];

#[derive(Template)]
#[template(path = "topic_new.html")]
struct Page {
    frame: Frame,
    typed: TopicForm,
    defaults: Defaults,
}

/// The cluster's defaults, as placeholder texts.
struct Defaults {
    partitions: String,
    replicas: String,
}

impl Defaults {
    /// The numbers are omitted if the user may not describe broker settings.
    async fn find(request: &PageRequest) -> Defaults {
        let found = async {
            let admin = request.admin().await.ok()?;
            let broker = admin.describe_cluster().await.ok()?.brokers.first()?.id;
            admin
                .describe_configs(&ConfigResource::Broker(broker))
                .await
                .ok()
        };
        let may_see = request.may(Operation::DescribeConfigs, (ResourceType::Cluster, CLUSTER));
        let settings = if may_see { found.await } else { None };
        let value = |name: &str| {
            let mut settings = settings.iter().flatten();
            let value = settings
                .find(|setting| setting.name == name)?
                .value
                .as_ref()?;
            Some(format!("{value} (cluster default)"))
        };
        let shown = |name| value(name).unwrap_or_else(|| "cluster default".to_owned());
        Defaults {
            partitions: shown("num.partitions"),
            replicas: shown("default.replication.factor"),
        }
    }
}

async fn show_form(request: PageRequest) -> Result<Response> {
    page(&request, TopicForm::default(), None).await
}

async fn page(
    request: &PageRequest,
    typed: TopicForm,
    failure: Option<String>,
) -> Result<Response> {
    let mut frame = request.frame(Section::Topics, "New topic");
    if let Some(text) = failure {
        frame.notice = Some(Notice {
            is_success: false,
            text,
        });
    }
    let defaults = Defaults::find(request).await;
    let page = Page {
        frame,
        typed,
        defaults,
    };
    render(request, &page)
}

async fn create(request: PageRequest, Form(typed): Form<TopicForm>) -> Result<Response> {
    let topic = match typed.read() {
        Ok(topic) => topic,
        Err(failure) => return page(&request, typed, Some(failure)).await,
    };
    let admin = request.admin().await?;
    // Validate first, because a creation whose response is lost may be retried.
    for validate_only in [true, false] {
        if let Err(error) = admin.create_topic(&topic, validate_only).await {
            if !validate_only && error.is_outcome_unknown() {
                return Ok(request.redirect_error("/ui/topics", &error));
            }
            return page(&request, typed, Some(error_message(&error))).await;
        }
    }
    let name = &topic.name;
    let created = admin.describe_topic(name).await;
    // The permission to create a topic does not include the one to describe it.
    let next = match created {
        Ok(_) => url(name),
        Err(_) => "/ui/topics".to_owned(),
    };
    let with = created.map_or_else(
        |_| String::new(),
        |created| {
            let partitions = created.partitions.len();
            format!(" with {}", counted(partitions, "partition"))
        },
    );
    Ok(request.redirect_success(&next, format!("Created topic {name}{with}.")))
}

impl TopicForm {
    /// Parses the form into a topic.
    ///
    /// # Errors
    /// Returns a message that names the invalid field.
    fn read(&self) -> Result<NewTopic, String> {
        let name = self.name.trim().to_owned();
        if name.is_empty() {
            return Err("Enter a topic name.".to_owned());
        }
        let mut configs = Vec::new();
        let mut set = |name: &str, value: String| match configs.iter().any(|(n, _)| n == name) {
            true => Err(format!("{name} is specified twice.")),
            false => {
                configs.push((name.to_owned(), value));
                Ok(())
            }
        };
        if !self.cleanup.is_empty() {
            // An empty policy is valid and keeps records forever.
            let policy = self.cleanup.trim_start_matches("none");
            set("cleanup.policy", policy.to_owned())?;
        }
        let amounts = [
            (
                "retention.ms",
                &self.time,
                duration_ms(&self.time),
                "Retention time",
            ),
            (
                "retention.bytes",
                &self.size,
                size_bytes(&self.size),
                "Retention size",
            ),
        ];
        for (setting, typed, read, field) in amounts {
            match (typed.trim(), read) {
                ("", _) => {}
                ("-1", _) => set(setting, "-1".to_owned())?,
                (_, Ok(amount)) => set(setting, amount.to_string())?,
                (_, Err(error)) => return Err(format!("“{field}” {error}, or -1 for no limit.")),
            }
        }
        let lines = self.settings.lines().map(str::trim);
        for line in lines.filter(|line| !line.is_empty()) {
            let setting = line.split_once('=');
            let (name, value) = setting.ok_or_else(|| {
                format!("“{line}” is not a setting: enter one NAME=VALUE per line.")
            })?;
            let (name, value) = (name.trim(), value.trim());
            let number = plain_number(name, value).map_err(|error| format!("{name} {error}."))?;
            set(
                name,
                number.map_or_else(|| value.to_owned(), |number| number.to_string()),
            )?;
        }
        Ok(NewTopic {
            name,
            partitions: number(&self.partitions, "Partitions")?,
            replication_factor: number(&self.replicas, "Replicas")?,
            configs,
            ..NewTopic::default()
        })
    }
}

/// Parses a positive number; `None` for an empty field.
fn number<T: FromStr + PartialOrd + Default>(
    typed: &str,
    field: &str,
) -> Result<Option<T>, String> {
    let typed = typed.trim();
    if typed.is_empty() {
        return Ok(None);
    }
    let number = typed.parse().ok().filter(|number| *number > T::default());
    let number = number.ok_or_else(|| format!("“{field}” must be a number, 1 or more."))?;
    Ok(Some(number))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn typed(change: impl FnOnce(&mut TopicForm)) -> Result<NewTopic, String> {
        let mut typed = TopicForm {
            name: " orders ".to_owned(),
            ..TopicForm::default()
        };
        change(&mut typed);
        typed.read()
    }

    #[test]
    fn empty_fields_use_cluster_defaults() {
        let topic = typed(|_| {}).unwrap();
        assert_eq!(topic.name, "orders");
        assert_eq!((topic.partitions, topic.replication_factor), (None, None));
        assert!(topic.configs.is_empty());
    }

    #[test]
    fn values_may_have_units() {
        let topic = typed(|typed| {
            typed.partitions = "6".to_owned();
            typed.time = "7d".to_owned();
            typed.size = "-1".to_owned();
            typed.cleanup = "none".to_owned();
            typed.settings = "\n segment.bytes = 1GiB\r\nmin.insync.replicas=2\n".to_owned();
        });
        let topic = topic.unwrap();
        assert_eq!(topic.partitions, Some(6));
        let expected = [
            ("cleanup.policy", ""),
            ("retention.ms", "604800000"),
            ("retention.bytes", "-1"),
            ("segment.bytes", "1073741824"),
            ("min.insync.replicas", "2"),
        ];
        let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(topic.configs, expected);
    }

    #[test]
    fn an_error_names_the_invalid_field() {
        let error_for = |change: fn(&mut TopicForm)| typed(change).unwrap_err();
        assert!(error_for(|t| t.name = " ".into()).contains("name"));
        assert!(error_for(|t| t.partitions = "0".into()).contains("Partitions"));
        assert!(error_for(|t| t.replicas = "three".into()).contains("Replicas"));
        assert!(error_for(|t| t.time = "7".into()).contains("Retention time"));
        assert!(error_for(|t| t.settings = "compact".into()).contains("“compact”"));
        assert!(error_for(|t| t.settings = "segment.ms=soon".into()).contains("segment.ms"));
        let twice = error_for(|t| {
            t.time = "7d".into();
            t.settings = "retention.ms=1d".into();
        });
        assert!(twice.contains("twice"), "{twice}");
    }
}
