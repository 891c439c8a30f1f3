//! One topic: a file for each thing to know of it or to do with it. All of its pages have the same
//! head, [`About`], and their templates extend `topic.html`.

mod create;
mod delete;
mod delete_records;
mod groups;
mod held;
mod keeping;
mod message;
mod messages;
mod more_partitions;
mod partitions;
mod produce;
mod search;
mod setting;
mod settings;
mod tail;

pub use create::may_create;
pub use held::Held;

use crate::console::amounts::counted;
use crate::console::{Console, Result, Trouble, Visit, encoded};
use axum::Router;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::{Error, PartitionContents, TopicInfo, TopicPartition};

/// Figures that take longer are left out of a page.
const FIGURES_LIMIT: Duration = Duration::from_secs(1);
/// Whoever is about to delete something had better wait for them.
const DANGER_LIMIT: Duration = Duration::from_secs(5);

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

/// The part of a topic's pages that is open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tab {
    Messages,
    Partitions,
    Settings,
    Groups,
    /// Only of topics that keep dead letters.
    Letters,
}

impl Tab {
    /// Tab, end of the address behind the topic's own, word.
    pub const ALL: [(Tab, &'static str, &'static str); 4] = [
        (Tab::Messages, "", "Messages"),
        (Tab::Partitions, "/partitions", "Partitions"),
        (Tab::Settings, "/settings", "Settings"),
        (Tab::Groups, "/groups", "Groups"),
    ];
}

/// What stands above each of a topic's pages: their field `topic`, beside `frame`.
#[derive(Debug)]
pub struct About {
    pub info: Arc<TopicInfo>,
    pub tab: Tab,
    /// Of those partitions whose leaders have told it in time.
    pub contents: BTreeMap<TopicPartition, PartitionContents>,
    pub held: Held,
}

impl About {
    /// # Errors
    /// When there is no such topic, or whoever looks may not see it.
    pub async fn of(visit: &Visit, name: &str, tab: Tab) -> Result<About> {
        About::within(FIGURES_LIMIT, visit, name, tab).await
    }

    /// As [`About::of`], for a page that says what will be deleted: it waits longer for figures.
    ///
    /// # Errors
    /// Those of [`About::of`].
    async fn in_danger(visit: &Visit, name: &str, tab: Tab) -> Result<About> {
        About::within(DANGER_LIMIT, visit, name, tab).await
    }

    async fn within(limit: Duration, visit: &Visit, name: &str, tab: Tab) -> Result<About> {
        let info = find(visit, name).await?;
        let topics = std::slice::from_ref(&info);
        let contents = visit.admin().await?.contents(topics, limit).await;
        Ok(About {
            held: Held::of(&info, &contents),
            contents,
            info,
            tab,
        })
    }

    pub fn name(&self) -> &str {
        &self.info.name
    }

    /// Address of the topic's pages.
    pub fn address(&self) -> String {
        address(&self.info.name)
    }

    /// Whether its name says that queues or consumers put there what they have given up.
    pub fn keeps_letters(&self) -> bool {
        self.name().starts_with("dlq.") || self.name().ends_with(".dlq")
    }

    /// In a line: how many partitions it has, how much is in them.
    pub fn figures(&self) -> String {
        let replicas = self.info.partitions.first().map_or(0, |p| p.replicas.len());
        let partitions = counted(self.info.partitions.len(), "partition");
        let mut figures = vec![partitions, counted(replicas, "replica")];
        figures.extend(self.held.records.map(|number| counted(number, "record")));
        figures.extend(self.held.size_text());
        figures.join(" · ")
    }

    /// Partitions whose leaders have not told what they hold.
    fn untold(&self) -> usize {
        self.info
            .partitions
            .len()
            .saturating_sub(self.contents.len())
    }

    /// What a partition holds, if its leader has told it.
    pub fn contents_of(&self, partition: i32) -> Option<&PartitionContents> {
        let place = TopicPartition::new(self.name(), partition);
        self.contents.get(&place)
    }
}

/// Address of a topic's pages.
pub fn address(topic: &str) -> String {
    format!("/ui/topics/{}", encoded(topic))
}

/// # Errors
/// When there is no such topic, or whoever looks may not see it.
pub async fn find(visit: &Visit, name: &str) -> Result<Arc<TopicInfo>> {
    let found = visit.admin().await?.describe_topic(name).await;
    found.map_err(|error| match error {
        Error::UnknownTopic { .. } => Trouble::Missing(format!("topic {name}")),
        error => error.into(),
    })
}

/// Why something was refused, in the broker's own words where it has any.
fn said(error: &Error) -> String {
    match error {
        Error::Broker {
            message: Some(message),
            ..
        } => message.clone(),
        _ => error.to_string(),
    }
}

/// For what cannot be undone: whether the name was typed, or what to say.
///
/// # Errors
/// When it was not.
fn confirmed(topic: &str, typed: &str) -> Result<(), String> {
    match typed.trim() == topic {
        true => Ok(()),
        false => Err(format!(
            "Nothing was changed: to go on, type the name of the topic, {topic}."
        )),
    }
}
