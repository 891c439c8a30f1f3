//! The pages of one topic, one file per view or action. They share the header [`TopicHeader`], and
//! their templates extend `topic.html`.

mod create;
mod delete;
mod delete_records;
mod groups;
mod message;
mod messages;
mod more_partitions;
mod partitions;
mod produce;
mod search;
mod setting;
mod settings;
mod size;
mod subjects;
mod tail;

pub use create::may_create;
pub use size::TopicSize;

use crate::console::format::counted;
use crate::console::{Console, PageError, PageRequest, Result, encoded};
use axum::Router;
use futures_util::future::join3;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::{Error, PartitionContents, TieredSize, TopicInfo, TopicPartition};

/// Statistics that take longer than this are omitted from a page.
const STATS_TIMEOUT: Duration = Duration::from_secs(1);

pub fn routes() -> Router<Arc<Console>> {
    Router::new()
        .merge(create::routes())
        .merge(delete::routes())
        .merge(delete_records::routes())
        .merge(groups::routes())
        .merge(message::routes())
        .merge(messages::routes())
        .merge(more_partitions::routes())
        .merge(partitions::routes())
        .merge(produce::routes())
        .merge(search::routes())
        .merge(setting::routes())
        .merge(settings::routes())
        .merge(tail::routes())
}

/// The selected tab of a topic's pages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tab {
    Messages,
    Partitions,
    Settings,
    Groups,
    /// Shown only for dead-letter topics.
    DeadLetters,
}

impl Tab {
    /// Each tab with its URL suffix and label.
    pub const ALL: [(Tab, &'static str, &'static str); 4] = [
        (Tab::Messages, "", "Messages"),
        (Tab::Partitions, "/partitions", "Partitions"),
        (Tab::Settings, "/settings", "Settings"),
        (Tab::Groups, "/groups", "Groups"),
    ];
}

/// The header of each topic page, held in its `topic` field next to `frame`.
#[derive(Debug)]
pub struct TopicHeader {
    pub info: Arc<TopicInfo>,
    pub tab: Tab,
    /// Offsets and sizes of the partitions whose leaders responded in time.
    pub contents: BTreeMap<TopicPartition, PartitionContents>,
    pub totals: TopicSize,
    /// The local and remote sizes of those partitions. Empty unless the topic is tiered.
    pub tiered: BTreeMap<TopicPartition, TieredSize>,
    /// The label and URL of the topic's key and value subjects.
    pub subjects: Vec<(&'static str, String)>,
}

impl TopicHeader {
    /// # Errors
    /// Fails if the topic does not exist or the user may not describe it.
    pub async fn of(request: &PageRequest, name: &str, tab: Tab) -> Result<TopicHeader> {
        let info = find(request, name).await?;
        let topics = std::slice::from_ref(&info);
        let admin = request.admin().await?;
        let (contents, tiered, subjects) = join3(
            admin.contents(topics, STATS_TIMEOUT),
            admin.tiered_sizes(topics, STATS_TIMEOUT),
            subjects::links(request, name, STATS_TIMEOUT),
        )
        .await;
        Ok(TopicHeader {
            totals: TopicSize::of(&info, &contents),
            contents,
            tiered,
            subjects,
            info,
            tab,
        })
    }

    pub fn name(&self) -> &str {
        &self.info.name
    }

    /// The base URL of the topic's pages.
    pub fn url(&self) -> String {
        url(&self.info.name)
    }

    /// Whether its name marks it as a dead-letter topic.
    pub fn is_dead_letter_topic(&self) -> bool {
        self.name().starts_with("dlq.") || self.name().ends_with(".dlq")
    }

    /// A one-line summary: partitions, replicas, records and size.
    pub fn summary(&self) -> String {
        let replicas = self.info.partitions.first().map_or(0, |p| p.replicas.len());
        let partitions = counted(self.info.partitions.len(), "partition");
        let mut summary = vec![partitions, counted(replicas, "replica")];
        summary.extend(self.totals.records.map(|number| counted(number, "record")));
        summary.extend(match self.tiered.is_empty() {
            true => self.totals.size_text(),
            false => size::tiered_text(&self.info, &self.tiered),
        });
        summary.join(" · ")
    }

    /// The number of partitions whose leaders have not reported their contents.
    fn unreported(&self) -> usize {
        self.info
            .partitions
            .len()
            .saturating_sub(self.contents.len())
    }

    /// The offsets and size of a partition, if its leader reported them.
    pub fn contents_of(&self, partition: i32) -> Option<&PartitionContents> {
        let topic_partition = TopicPartition::new(self.name(), partition);
        self.contents.get(&topic_partition)
    }

    /// The local and remote size of a tiered partition, if its leader reported them.
    fn tiered_size_of(&self, partition: i32) -> Option<&TieredSize> {
        let topic_partition = TopicPartition::new(self.name(), partition);
        self.tiered.get(&topic_partition)
    }
}

/// The base URL of a topic's pages.
pub fn url(topic: &str) -> String {
    format!("/ui/topics/{}", encoded(topic))
}

/// # Errors
/// Fails if the topic does not exist or the user may not describe it.
pub async fn find(request: &PageRequest, name: &str) -> Result<Arc<TopicInfo>> {
    let found = request.admin().await?.describe_topic(name).await;
    found.map_err(|error| match error {
        Error::UnknownTopic { .. } => PageError::NotFound(format!("topic {name}")),
        error => error.into(),
    })
}

/// The message for an error, preferring the broker's own text.
fn error_message(error: &Error) -> String {
    match error {
        Error::Broker {
            message: Some(message),
            ..
        } => message.clone(),
        _ => error.to_string(),
    }
}
