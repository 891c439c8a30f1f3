//! Dead letters: what a queue has given up, or what the Rust client's `DeadLetters` has put aside in
//! a topic. [`list`] and [`of_topic`] show those that were not brought back, [`back`] brings them
//! back; [`choice`] says which are meant.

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

/// Where letters are, and whose are meant.
pub struct Source {
    /// None when the queue keeps none.
    pub topic: Option<String>,
    /// None: those of the topic, whoever put them there.
    pub queue: Option<String>,
    /// Of the page that lists them.
    pub address: String,
}

impl Source {
    /// # Errors
    /// When the queue does not tell where its letters are.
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

/// Why letters cannot be read or brought back.
fn told(error: &Error) -> String {
    let more = match error {
        Error::Scattered => "; choose all of them, or those with a reason in common",
        _ => "",
    };
    format!("{error}{more}.")
}
