//! Deletes all records before a position by advancing the partitions' start offsets.

use super::{Tab, TopicHeader, url};
use crate::console::format::{count, counted};
use crate::console::{
    Confirmation, Console, Frame, Notice, PageRequest, Result, Section, refusal, render,
};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path, Query};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::sync::Arc;
use tidelog_client::{Admin, TopicInfo, TopicPartition};
use tidelog_ops::Offsets;
use tidelog_ops::plan::Plan;
use tidelog_ops::plan::record_deletion::{self, Deletion};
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

#[derive(Template)]
#[template(path = "topic_delete_records.html")]
struct Page {
    frame: Frame,
    topic: TopicHeader,
    query: DeleteQuery,
    /// The partitions that would lose records; `None` until a position is entered.
    planned: Option<(Deletion, Plan)>,
}

/// The exact offsets, for the confirmation form.
fn offsets(deletion: &Deletion) -> String {
    let each = deletion
        .iter()
        .map(|(key, lost)| format!("{}:{}", key.partition, lost.end));
    each.collect::<Vec<_>>().join(" ")
}

async fn page(
    request: &PageRequest,
    (name, query): (&str, DeleteQuery),
    planned: Option<(Deletion, Plan)>,
    failure: Option<String>,
) -> Result<Response> {
    let mut frame = request.frame(Section::Topics, format!("Delete records of {name}"));
    if let Some(text) = failure {
        frame.notice = Some(Notice {
            is_success: false,
            text,
        });
    }
    let topic = TopicHeader::of(request, name, Tab::Partitions).await?;
    render(
        request,
        &Page {
            frame,
            topic,
            query,
            planned,
        },
    )
}

async fn preview(
    request: PageRequest,
    Path(name): Path<String>,
    Query(query): Query<DeleteQuery>,
) -> Result<Response> {
    if query.before.trim().is_empty() {
        return page(&request, (&name, query), None, None).await;
    }
    let (topic, admin) = (super::find(&request, &name).await?, request.admin().await?);
    let planned =
        async { plan(&admin, &topic, resolve(&admin, &topic, &query).await?).await }.await;
    let failure = planned.as_ref().err().cloned();
    page(&request, (&name, query), planned.ok(), failure).await
}

async fn resolve(admin: &Admin, topic: &TopicInfo, query: &DeleteQuery) -> Result<Offsets, String> {
    let before = position(query.before.trim())
        .map_err(|failure| format!("“{}”: {failure}.", query.before))?;
    let mut partitions = Vec::from_iter(topic.partitions.iter().map(|it| it.index));
    partitions.retain(|index| query.partition.is_empty() || index.to_string() == query.partition);
    record_deletion::resolve(admin, &topic.name, &partitions, before)
        .await
        .map_err(refusal)
}

async fn plan(admin: &Admin, topic: &TopicInfo, kept: Offsets) -> Result<(Deletion, Plan), String> {
    let (mut deletion, plan) = record_deletion::plan(admin, topic, kept)
        .await
        .map_err(refusal)?;
    deletion.retain(|_, lost| !lost.is_empty());
    match deletion.is_empty() {
        true => Err("There are no records before that position.".to_owned()),
        false => Ok((deletion, plan)),
    }
}

#[derive(Deserialize)]
struct ConfirmForm {
    /// `PARTITION:OFFSET` pairs separated by spaces.
    offsets: String,
    #[serde(flatten)]
    confirmation: Confirmation,
}

async fn delete(
    request: PageRequest,
    Path(name): Path<String>,
    Form(form): Form<ConfirmForm>,
) -> Result<Response> {
    let (topic, admin) = (super::find(&request, &name).await?, request.admin().await?);
    let again = (&*name, DeleteQuery::default());
    let (deletion, plan) = match plan(
        &admin,
        &topic,
        read(&name, &form.offsets).unwrap_or_default(),
    )
    .await
    {
        Ok(planned) => planned,
        Err(failure) => {
            return page(
                &request,
                again,
                None,
                Some(format!("Nothing was changed. {failure}")),
            )
            .await;
        }
    };
    if let Err(failure) = form.confirmation.check(&plan, &name) {
        return page(&request, again, Some((deletion, plan)), Some(failure)).await;
    }
    let before = deletion
        .into_iter()
        .map(|(key, lost)| (key, Some(lost.end)))
        .collect();
    let target = format!("{}/partitions", url(&name));
    Ok(
        match record_deletion::execute(&admin, &topic, &before).await {
            Ok(starts) => {
                let partitions = counted(starts.len(), "partition");
                request.redirect_success(
                    &target,
                    format!("Deleted records from {partitions} of {name}."),
                )
            }
            Err(parts) => request.redirect_failure(&target, format!("The deletion is {parts}.")),
        },
    )
}

fn read(topic: &str, offsets: &str) -> Option<Offsets> {
    let each = offsets.split_whitespace().map(|one| {
        let (partition, offset) = one.split_once(':')?;
        Some((
            TopicPartition::new(topic, partition.parse::<i32>().ok()?),
            offset.parse::<i64>().ok()?,
        ))
    });
    each.collect::<Option<Offsets>>()
        .filter(|all| !all.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_form_holds_the_exact_offsets() {
        let read = |text| read("orders", text);
        let expected = [(0, 12), (7, 3)];
        let expected = expected.map(|(p, o)| (TopicPartition::new("orders", p), o));
        assert_eq!(read("0:12 7:3"), Some(expected.into_iter().collect()));
        for wrong in ["", "0", "0:x", "0:1 a:2"] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }
}
