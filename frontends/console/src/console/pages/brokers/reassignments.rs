//! Partition reassignments in progress: shows their progress and cancels them.

use super::may;
use crate::console::format::{counted, size};
use crate::console::{Console, Frame, PageError, PageRequest, Pagination, Result, Section, render};
use crate::stats::Replica;
use askama::Template;
use axum::Router;
use axum::extract::{Form, Query};
use axum::response::Response;
use axum::routing::{get, post};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidelog_client::{Operation, TopicPartition};

pub fn routes() -> Router<Arc<Console>> {
    Router::new()
        .route("/ui/brokers/moves", get(show))
        .route("/ui/brokers/moves/cancel", post(cancel))
}

#[derive(Deserialize)]
struct ListQuery {
    /// The page number, from 1.
    page: Option<usize>,
}

#[derive(Template)]
#[template(path = "reassignments.html")]
struct Page {
    frame: Frame,
    rows: Vec<Row>,
    pagination: Pagination,
    may_cancel: bool,
}

/// One partition being reassigned.
struct Row {
    partition: TopicPartition,
    from: String,
    to: String,
    copied: Option<Copied>,
}

/// The bytes that the new replicas have copied.
#[derive(Debug, PartialEq, Eq)]
struct Copied {
    bytes: i64,
    total_bytes: i64,
}

impl Copied {
    /// `None` if no existing replica reports its size, or if no replica is being added.
    fn of(partition: &TopicPartition, adding: &[i32], replicas: &[Replica]) -> Option<Copied> {
        let own = replicas.iter().filter(|r| r.partition == *partition);
        let (new, old): (Vec<_>, Vec<_>) = own.partition(|r| adding.contains(&r.broker));
        let whole = old.iter().map(|replica| replica.bytes).max()?;
        let count = adding.len() as i64;
        // A new replica may be ahead of the size that it is compared with.
        let bytes = new.iter().map(|replica| replica.bytes.min(whole)).sum();
        (count > 0).then_some(Copied {
            bytes,
            total_bytes: whole * count,
        })
    }

    fn percent(&self) -> i64 {
        match self.total_bytes {
            0 => 100,
            all => self.bytes * 100 / all,
        }
    }
}

async fn show(request: PageRequest, Query(query): Query<ListQuery>) -> Result<Response> {
    let admin = request.admin().await?;
    let moving = admin.list_reassignments(None).await?;
    let pagination = Pagination::new(moving.len(), query.page, "/ui/brokers/moves?".to_owned());
    let shown = pagination.select(moving);
    let partitions: Vec<_> = shown.iter().map(|m| m.partition.clone()).collect();
    let replicas = match partitions.is_empty() {
        true => Vec::new(),
        false => {
            request
                .console
                .broker
                .replicas(&request.user, &partitions)
                .await
        }
    };
    let rows = shown.into_iter().map(|moving| Row {
        from: brokers(&moving.from()),
        to: brokers(&moving.to()),
        copied: Copied::of(&moving.partition, &moving.adding, &replicas),
        partition: moving.partition,
    });
    let page = Page {
        frame: request.frame(Section::Brokers, "Partition reassignments"),
        rows: rows.collect(),
        pagination,
        may_cancel: may(&request, Operation::Alter),
    };
    render(&request, &page)
}

fn brokers(ids: &[i32]) -> String {
    let ids: Vec<String> = ids.iter().map(ToString::to_string).collect();
    ids.join(", ")
}

#[derive(Deserialize)]
struct CancelForm {
    topic: String,
    partition: i32,
}

async fn cancel(request: PageRequest, Form(form): Form<CancelForm>) -> Result<Response> {
    let topic_partition = TopicPartition::new(form.topic, form.partition);
    let admin = request.admin().await?;
    let targets = BTreeMap::from([(topic_partition.clone(), None)]);
    let url = "/ui/brokers/moves";
    let mut cancelled = match admin.alter_reassignments(&targets).await {
        Ok(cancelled) => cancelled,
        Err(error) => return Ok(request.redirect_error(url, &error)),
    };
    let outcome = cancelled.remove(&topic_partition);
    let outcome =
        outcome.ok_or_else(|| PageError::NotFound(format!("partition {topic_partition}")))?;
    Ok(match outcome {
        Ok(()) => request.redirect_success(
            url,
            format!("Cancelled the reassignment of {topic_partition}."),
        ),
        Err(error) => request.redirect_error(url, &error),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_the_fraction_copied_to_new_replicas() {
        let partition = TopicPartition::new("t", 0);
        let replica = |broker, bytes| Replica {
            broker,
            partition: partition.clone(),
            bytes,
        };
        let copied_to =
            |adding: &[i32], replicas: &[Replica]| Copied::of(&partition, adding, replicas);
        let copied = |replicas: &[Replica]| copied_to(&[3, 4], replicas);
        let all = [replica(1, 1000), replica(2, 990), replica(3, 1010)];
        let half = Copied {
            bytes: 1000,
            total_bytes: 2000,
        };
        assert_eq!(half.percent(), 50);
        assert_eq!(copied(&all), Some(half));
        // No existing replica reports its size.
        assert_eq!(copied(&all[2..]), None);
        // Only the replica order changes.
        assert_eq!(copied_to(&[], &all), None);
        let empty = copied(&[replica(1, 0)]).expect("an empty partition has progress");
        assert_eq!(empty.percent(), 100);
    }
}
