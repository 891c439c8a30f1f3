//! Adds partitions to a topic.

use super::{About, Tab, address, said};
use crate::console::amounts::counted;
use crate::console::{Console, Frame, Result, Section, Visit, render};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path, Query};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::sync::Arc;

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/topics/{topic}/partitions/more", get(ask).post(add))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Asked {
    /// The new total number of partitions.
    total: String,
}

#[derive(Template)]
#[template(path = "topic_more_partitions.html")]
struct Page {
    frame: Frame,
    topic: About,
    total: String,
    /// The requested total, once it is valid.
    planned: Option<i32>,
    refusal: Option<String>,
}

async fn ask(
    visit: Visit,
    Path(name): Path<String>,
    Query(asked): Query<Asked>,
) -> Result<Response> {
    let topic = About::of(&visit, &name, Tab::Partitions).await?;
    let planned = match asked.total.as_str() {
        "" => None,
        total => Some(read(total, topic.info.partitions.len())),
    };
    let (planned, refusal) = match planned.transpose() {
        Ok(planned) => (planned, None),
        Err(refusal) => (None, Some(refusal)),
    };
    let page = Page {
        frame: visit.frame(Section::Topics, &name),
        topic,
        total: asked.total,
        planned,
        refusal,
    };
    render(&visit, &page)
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

async fn add(visit: Visit, Path(name): Path<String>, Form(asked): Form<Asked>) -> Result<Response> {
    let place = format!("{}/partitions", address(&name));
    let present = super::find(&visit, &name).await?.partitions.len();
    let total = match read(&asked.total, present) {
        Ok(total) => total,
        Err(refusal) => return Ok(visit.not_done(&place, refusal)),
    };
    let added = visit.admin().await?.add_partitions(&name, total).await;
    Ok(match added {
        Ok(()) => {
            let partitions = counted(i64::from(total), "partition");
            visit.done(&place, format!("{name} now has {partitions}."))
        }
        Err(error) => visit.not_done(&place, said(&error)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_only_become_more() {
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
