//! Adds partitions to a topic.

use super::{Tab, TopicHeader, error_message, url};
use crate::console::format::counted;
use crate::console::{Console, Frame, PageRequest, Result, Section, render};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path, Query};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::sync::Arc;

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/topics/{topic}/partitions/more", get(preview).post(add))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PartitionsForm {
    /// The new total number of partitions.
    total: String,
}

#[derive(Template)]
#[template(path = "topic_more_partitions.html")]
struct Page {
    frame: Frame,
    topic: TopicHeader,
    total: String,
    /// The requested total, once it is valid.
    planned: Option<i32>,
    failure: Option<String>,
}

async fn preview(
    request: PageRequest,
    Path(name): Path<String>,
    Query(form): Query<PartitionsForm>,
) -> Result<Response> {
    let topic = TopicHeader::of(&request, &name, Tab::Partitions).await?;
    let planned = match form.total.as_str() {
        "" => None,
        total => Some(read(total, topic.info.partitions.len())),
    };
    let (planned, failure) = match planned.transpose() {
        Ok(planned) => (planned, None),
        Err(failure) => (None, Some(failure)),
    };
    let page = Page {
        frame: request.frame(Section::Topics, &name),
        topic,
        total: form.total,
        planned,
        failure,
    };
    render(&request, &page)
}

/// Parses a partition count, which must exceed the current one.
fn read(total: &str, present: usize) -> Result<i32, String> {
    let number = total.trim().parse::<i32>();
    let number = number.map_err(|_| format!("“{total}” is not a number of partitions."))?;
    match usize::try_from(number).is_ok_and(|number| number > present) {
        true => Ok(number),
        false => Err(format!(
            "The topic has {present} already, and partitions cannot be removed: enter a larger \
             number."
        )),
    }
}

async fn add(
    request: PageRequest,
    Path(name): Path<String>,
    Form(form): Form<PartitionsForm>,
) -> Result<Response> {
    let url = format!("{}/partitions", url(&name));
    let present = super::find(&request, &name).await?.partitions.len();
    let total = match read(&form.total, present) {
        Ok(total) => total,
        Err(failure) => return Ok(request.redirect_failure(&url, failure)),
    };
    let added = request.admin().await?.add_partitions(&name, total).await;
    Ok(match added {
        Ok(()) => {
            let partitions = counted(i64::from(total), "partition");
            request.redirect_success(&url, format!("{name} now has {partitions}."))
        }
        Err(error) => request.redirect_failure(&url, error_message(&error)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_partition_count_can_only_grow() {
        assert_eq!(read(" 4 ", 3), Ok(4));
        for wrong in ["3", "-1", "0"] {
            assert!(
                read(wrong, 3).is_err_and(|e| e.contains("3 already")),
                "{wrong}"
            );
        }
        assert!(read("many", 3).is_err_and(|e| e.contains("many")));
    }
}
