//! Dead letters, written by a queue or by the Rust client's `DeadLetters`. [`list`] and
//! [`of_topic`] show those that have not been redriven, [`back`] redrives them, and [`choice`]
//! selects them.

mod back;
mod choice;
mod count;
mod list;
mod of_topic;

pub use count::pending;

use super::About;
use crate::console::{Console, Result, Section, Visit, encoded};
use axum::Router;
use std::sync::Arc;
use tidelog_ops::letters::Error;
use tidelog_ops::queue::letters_topic;

pub fn routes() -> Router<Arc<Console>> {
    Router::new()
        .merge(list::routes())
        .merge(of_topic::routes())
        .merge(back::routes())
}

/// The dead-letter topic, and the queue to filter by.
pub struct Source {
    /// `None` if the queue has no dead-letter topic.
    pub topic: Option<String>,
    /// `None` selects all dead letters in the topic.
    pub queue: Option<String>,
    /// The URL of the page that lists them.
    pub address: String,
}

impl Source {
    /// # Errors
    /// Fails if the queue's dead-letter topic cannot be looked up.
    pub async fn of_queue(visit: &Visit, queue: &About) -> Result<Source> {
        let admin = visit.admin().await?;
        Ok(Source {
            topic: letters_topic(&admin, queue.name()).await?,
            address: format!("{}/letters", queue.address()),
            queue: Some(queue.name().to_owned()),
        })
    }

    pub fn of_topic(name: &str) -> Source {
        Source {
            topic: Some(name.to_owned()),
            queue: None,
            address: format!("/ui/topics/{}/letters", encoded(name)),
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
fn told(error: &Error) -> String {
    let more = match error {
        Error::Scattered => "; select all of them, or those with a common reason",
        _ => "",
    };
    format!("{error}{more}.")
}
