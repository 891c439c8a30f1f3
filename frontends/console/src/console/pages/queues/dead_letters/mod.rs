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
use std::sync::Arc;
use tidelog_ops::dead_letters::Error;
use tidelog_ops::queue::dead_letter_topic;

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
}

impl Source {
    /// # Errors
    /// Fails if the queue's dead-letter topic cannot be looked up.
    pub async fn of_queue(request: &PageRequest, queue: &QueueHeader) -> Result<Source> {
        let admin = request.admin().await?;
        Ok(Source {
            topic: dead_letter_topic(&admin, queue.name()).await?,
            url: format!("{}/letters", queue.url()),
            queue: Some(queue.name().to_owned()),
        })
    }

    pub fn of_topic(name: &str) -> Source {
        Source {
            topic: Some(name.to_owned()),
            queue: None,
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
