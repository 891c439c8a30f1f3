//! Dead letters, written by a queue or by the Rust client's `DeadLetters`. [`list`] and
//! [`of_topic`] show those that have not been redriven, [`redrive`] redrives them, and [`filter`]
//! selects them.

mod count;
mod filter;
mod list;
mod of_topic;
mod redrive;

pub use count::pending;

use super::QueueHeader;
use crate::console::{Console, PageRequest, Result, Section, encoded};
use axum::Router;
use serde::Deserialize;
use std::sync::Arc;
use tidelog_ops::dead_letters::{Error, topics_of};

pub fn routes() -> Router<Arc<Console>> {
    Router::new()
        .merge(list::routes())
        .merge(of_topic::routes())
        .merge(redrive::routes())
}

/// The dead-letter topic, and the queue to filter by.
pub struct Source {
    /// `None` if the queue has no dead-letter topic.
    pub topic: Option<String>,
    /// `None` selects all dead letters in the topic.
    pub queue: Option<String>,
    /// The URL of the page that lists them.
    pub url: String,
    /// The other topics that the queue's dead letters can reach, with the URLs of their pages.
    pub others: Vec<(String, String)>,
}

/// The parameters in the path of a queue's dead letters.
#[derive(Deserialize)]
pub struct QueuePath {
    queue: String,
    /// One of the queue's dead-letter topics. The default is the first.
    topic: Option<String>,
}

impl Source {
    /// # Errors
    /// Fails if the queue's dead-letter topics cannot be looked up.
    pub async fn of_queue(
        request: &PageRequest,
        queue: &QueueHeader,
        chosen: Option<String>,
    ) -> Result<Source> {
        let admin = request.admin().await?;
        let mut topics = topics_of(&admin, queue.name()).await?;
        let base = format!("{}/letters", queue.url());
        let url_of = |topic: &String| format!("{base}/in/{}", encoded(topic));
        let url = chosen.as_ref().map_or_else(|| base.clone(), url_of);
        let topic = chosen.or_else(|| topics.first().cloned());
        topics.retain(|other| Some(other) != topic.as_ref());
        Ok(Source {
            others: topics.iter().map(|it| (it.clone(), url_of(it))).collect(),
            topic,
            url,
            queue: Some(queue.name().to_owned()),
        })
    }

    pub fn of_topic(name: &str) -> Source {
        Source {
            topic: Some(name.to_owned()),
            queue: None,
            others: Vec::new(),
            url: format!("/ui/topics/{}/letters", encoded(name)),
        }
    }

    fn section(&self) -> Section {
        match self.queue {
            Some(_) => Section::Queues,
            None => Section::Topics,
        }
    }

    fn title(&self) -> String {
        let name = self.queue.as_ref().or(self.topic.as_ref());
        let name = name.map_or("", String::as_str);
        format!("Dead letters of {name}")
    }
}

/// The message for a failure to read or redrive dead letters.
fn error_message(error: &Error) -> String {
    let more = match error {
        Error::Scattered => "; select all of them, or those with a common reason",
        _ => "",
    };
    format!("{error}{more}.")
}
