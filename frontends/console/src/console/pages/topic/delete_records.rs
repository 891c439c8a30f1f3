//! Deletes all records before a position by advancing the partitions' start offsets.

use super::{Tab, TopicHeader, check_confirmation, error_message, url};
use crate::console::format::{count, counted};
use crate::console::{Console, Frame, PageRequest, Result, Section, render};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path, Query};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidelog_client::TopicPartition;
use tidelog_ops::plan::{dependants, incarnation, record_deletion};
use tidelog_ops::position::position;

/// Partitions beyond this number are counted but not listed.
const ROWS: usize = 50;

pub fn routes() -> Router<Arc<Console>> {
    let path = "/ui/topics/{topic}/partitions/delete-records";
    Router::new().route(path, get(preview).post(delete))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct DeleteQuery {
    /// The position of the first record to keep, in input syntax.
    before: String,
    /// All partitions when empty.
    partition: String,
}

/// The records that one partition would lose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Loss {
    partition: i32,
    /// The current start offset.
    start: i64,
    /// The new start offset.
    new_start: i64,
}

#[derive(Template)]
#[template(path = "topic_delete_records.html")]
struct Page {
    frame: Frame,
    topic: TopicHeader,
    query: DeleteQuery,
    /// The partitions that would lose records; empty until a position is entered.
    losses: Vec<Loss>,
    failure: Option<String>,
}

impl Page {
    /// The most records that would be deleted.
    fn records(&self) -> i64 {
        self.losses
            .iter()
            .map(|loss| loss.new_start - loss.start)
            .sum()
    }

    /// The exact offsets, for the confirmation form.
    fn offsets(&self) -> String {
        let each = self.losses.iter();
        let each = each.map(|loss| format!("{}:{}", loss.partition, loss.new_start));
        each.collect::<Vec<_>>().join(" ")
    }
}

async fn preview(
    request: PageRequest,
    Path(name): Path<String>,
    Query(query): Query<DeleteQuery>,
) -> Result<Response> {
    let topic = TopicHeader::for_deletion(&request, &name, Tab::Partitions).await?;
    let planned = match query.before.trim() {
        "" => Ok(Vec::new()),
        _ => plan(&request, &topic, &query).await?,
    };
    let (losses, failure) = match planned {
        Ok(losses) => (losses, None),
        Err(failure) => (Vec::new(), Some(failure)),
    };
    let page = Page {
        frame: request.frame(Section::Topics, format!("Delete records of {name}")),
        topic,
        query,
        losses,
        failure,
    };
    render(&request, &page)
}

/// The records that each partition would lose, or the reason why none can be deleted.
async fn plan(
    request: &PageRequest,
    topic: &TopicHeader,
    query: &DeleteQuery,
) -> Result<Result<Vec<Loss>, String>> {
    let before = match position(query.before.trim()) {
        Ok(before) => before,
        Err(failure) => return Ok(Err(format!("“{}”: {failure}.", query.before))),
    };
    let mut contents = topic.contents.clone();
    if !query.partition.is_empty() {
        contents.retain(|target, _| target.partition.to_string() == query.partition);
    }
    let is_complete = match &*query.partition {
        "" => topic.unreported() == 0,
        _ => !contents.is_empty(),
    };
    if !is_complete {
        let failure = "Some partition leaders are not responding. Try again in a moment, or select \
             another partition.";
        return Ok(Err(failure.to_owned()));
    }
    let partitions = Vec::from_iter(contents.keys().map(|key| key.partition));
    let admin = request.admin().await?;
    let planned = match record_deletion::plan(&admin, topic.name(), &partitions, before).await {
        Ok(planned) => planned.into_iter(),
        Err(error) => return Ok(Err(format!("Not possible: {}.", error_message(&error)))),
    };
    let losses = planned
        .filter(|(_, lost)| !lost.is_empty())
        .map(|(key, lost)| Loss {
            partition: key.partition,
            start: lost.start,
            new_start: lost.end,
        });
    let losses: Vec<Loss> = losses.collect();
    Ok(match losses.is_empty() {
        true => Err("There are no records before that position.".to_owned()),
        false => Ok(losses),
    })
}

#[derive(Deserialize)]
struct ConfirmForm {
    /// `PARTITION:OFFSET` pairs separated by spaces.
    offsets: String,
    #[serde(default)]
    name: String,
    /// The incarnation of the topic that was shown.
    #[serde(default)]
    plan: String,
}

async fn delete(
    request: PageRequest,
    Path(name): Path<String>,
    Form(form): Form<ConfirmForm>,
) -> Result<Response> {
    let target = format!("{}/partitions", url(&name));
    if let Err(failure) = check_confirmation(&name, &form.name) {
        return Ok(request.redirect_failure(&format!("{target}/delete-records"), failure));
    }
    let Some(before) = read(&name, &form.offsets) else {
        let failure = "Nothing was deleted: the request has no offsets.";
        return Ok(request.redirect_failure(&target, failure));
    };
    if incarnation(&*super::find(&request, &name).await?) != form.plan {
        let failure = "Nothing was deleted: the topic was recreated after the preview.";
        return Ok(request.redirect_failure(&format!("{target}/delete-records"), failure));
    }
    let deleted = request.admin().await?.delete_records(&before).await;
    Ok(match deleted {
        Ok(starts) => {
            let partitions = counted(starts.len(), "partition");
            request.redirect_success(
                &target,
                format!("Deleted records from {partitions} of {name}."),
            )
        }
        Err(error) => request.redirect_failure(&target, error_message(&error)),
    })
}

fn read(topic: &str, offsets: &str) -> Option<BTreeMap<TopicPartition, Option<i64>>> {
    let each = offsets.split_whitespace().map(|one| {
        let (partition, offset) = one.split_once(':')?;
        let target = TopicPartition::new(topic, partition.parse::<i32>().ok()?);
        Some((target, Some(offset.parse::<i64>().ok()?)))
    });
    let each: BTreeMap<_, _> = each.collect::<Option<_>>()?;
    (!each.is_empty()).then_some(each)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_form_holds_the_exact_offsets() {
        let read = |text| read("orders", text);
        let expected = [(0, 12), (7, 3)];
        let expected = expected.map(|(p, o)| (TopicPartition::new("orders", p), Some(o)));
        assert_eq!(read("0:12 7:3"), Some(expected.into_iter().collect()));
        for wrong in ["", "0", "0:x", "0:1 a:2"] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }
}
