//! Redrives dead letters after previewing their number and outcome.

use super::filter::{REDRIVE_MAX, Selection};
use super::{QueuePath, Source, error_message};
use crate::console::format::{count, counted};
use crate::console::pages::queues::declared::DeclaredQueues;
use crate::console::pages::queues::{QueueHeader, Tab, client_configs};
use crate::console::{
    Confirmation, Console, Frame, Notice, PageError, PageRequest, Result, render,
};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path, Query};
use axum::response::Response;
use axum::routing::get;
use std::collections::BTreeSet;
use std::sync::Arc;
use tidelog_client::Admin;
use tidelog_ops::dead_letters::{DeadLetterSet, Error, Report};
use tidelog_ops::plan::Plan;

pub fn routes() -> Router<Arc<Console>> {
    Router::new()
        .route(
            "/ui/queues/{queue}/letters/in/{topic}/back",
            get(preview_queue).post(redrive_queue),
        )
        .route(
            "/ui/queues/{queue}/letters/back",
            get(preview_queue).post(redrive_queue),
        )
        .route(
            "/ui/topics/{topic}/letters/back",
            get(preview_topic).post(redrive_topic),
        )
}

/// The fields of a form; some may repeat.
type FormFields = Vec<(String, String)>;

#[derive(Template)]
#[template(path = "redrive.html")]
struct Page {
    frame: Frame,
    source: Source,
    /// Resubmitted with the confirmation.
    fields: FormFields,
    report: Report,
}

impl Page {
    fn is_forced(&self) -> bool {
        Selection::read(&self.fields).force
    }

    fn names(&self, topics: &BTreeSet<String>) -> String {
        let topics: Vec<&str> = topics.iter().map(String::as_str).collect();
        topics.join(", ")
    }
}

async fn queue_source(request: &PageRequest, path: QueuePath) -> Result<Source> {
    let queue = QueueHeader::of(request, &path.queue, Tab::DeadLetters).await?;
    Source::of_queue(request, &queue, path.topic).await
}

async fn preview_queue(
    request: PageRequest,
    Path(path): Path<QueuePath>,
    Query(fields): Query<FormFields>,
) -> Result<Response> {
    let source = queue_source(&request, path).await?;
    preview(request, source, fields).await
}

async fn preview_topic(
    request: PageRequest,
    Path(name): Path<String>,
    Query(fields): Query<FormFields>,
) -> Result<Response> {
    preview(request, Source::of_topic(&name), fields).await
}

async fn redrive_queue(
    request: PageRequest,
    Path(path): Path<QueuePath>,
    Form(fields): Form<FormFields>,
) -> Result<Response> {
    let source = queue_source(&request, path).await?;
    redrive(request, source, fields).await
}

async fn redrive_topic(
    request: PageRequest,
    Path(name): Path<String>,
    Form(fields): Form<FormFields>,
) -> Result<Response> {
    redrive(request, Source::of_topic(&name), fields).await
}

async fn preview(request: PageRequest, source: Source, mut fields: FormFields) -> Result<Response> {
    fields.retain(|(name, _)| name != "end");
    match plan(&request, &source, &fields).await? {
        Ok(planned) => page(&request, source, fields, planned, None),
        Err(failure) => Ok(request.redirect_failure(&source.url, failure)),
    }
}

struct Planned {
    dead_letters: DeadLetterSet,
    report: Report,
    plan: Plan,
}

async fn plan(
    request: &PageRequest,
    source: &Source,
    fields: &FormFields,
) -> Result<Result<Planned, String>> {
    let selection = Selection::read(fields);
    if selection.is_empty() {
        return Ok(Err("Select at least one dead letter.".to_owned()));
    }
    let admin = request.admin().await?;
    let target = (source.queue.as_ref()).and_then(|it| DeclaredQueues::id_of(request, it));
    let planned = async {
        let topic = admin
            .describe_topic(source.topic.as_deref().unwrap_or_default())
            .await?;
        let mut dead_letters = find(request, &admin, (source, &selection)).await?;
        let report = dead_letters.plan(&mut |_| ()).await?;
        Ok(Planned {
            plan: report.plan(topic.id).identified_by(target),
            dead_letters,
            report,
        })
    };
    Ok(planned.await.map_err(|error: Error| error_message(&error)))
}

fn page(
    request: &PageRequest,
    source: Source,
    mut fields: FormFields,
    planned: Planned,
    failure: Option<String>,
) -> Result<Response> {
    // The confirmation leaves out the dead letters that arrive meanwhile.
    fields.retain(|(name, _)| name != "end" && name != "plan");
    fields.extend(
        planned
            .dead_letters
            .ends()
            .map(|(partition, end)| ("end".to_owned(), format!("{partition}:{end}"))),
    );
    fields.push(("plan".to_owned(), planned.plan.token()));
    let mut frame = request.frame(source.section(), "Redrive dead letters");
    frame.notice = failure.map(|text| Notice {
        is_success: false,
        text,
    });
    render(
        request,
        &Page {
            frame,
            source,
            fields,
            report: planned.report,
        },
    )
}

async fn redrive(request: PageRequest, source: Source, fields: FormFields) -> Result<Response> {
    let planned = match plan(&request, &source, &fields).await? {
        Ok(planned) => planned,
        Err(failure) => return Ok(request.redirect_failure(&source.url, failure)),
    };
    let topic = source.topic.as_deref().unwrap_or_default();
    if let Err(failure) = Confirmation::read(&fields).check_plan(&planned.plan, topic) {
        return page(&request, source, fields, planned, Some(failure));
    }
    // Run in a separate task, so that a disconnecting browser does not cancel the redrive halfway.
    let dead_letters = planned.dead_letters;
    let task = tokio::spawn(async move { dead_letters.redrive(&mut |_| ()).await });
    let result = task
        .await
        .map_err(|error| PageError::Failed(error.to_string()))?;
    Ok(match result {
        Ok(report) => request.redirect_success(&source.url, summary(&report)),
        Err(error) => {
            let text = format!(
                "Not all dead letters were redriven: {}",
                error_message(&error)
            );
            request.redirect_failure(&source.url, text)
        }
    })
}

async fn find(
    request: &PageRequest,
    admin: &Admin,
    (source, selection): (&Source, &Selection),
) -> Result<DeadLetterSet, Error> {
    let topic = source.topic.as_deref().unwrap_or_default();
    let choice = selection.to_filter(source.queue.clone(), topic);
    let mut dead_letters =
        DeadLetterSet::find(admin, client_configs(request), topic, choice).await?;
    if !selection.ends.is_empty() {
        dead_letters.end_at(&selection.ends);
    }
    dead_letters.force(selection.force);
    dead_letters.trust_queue(source.queue.clone());
    Ok(dead_letters)
}

/// Whether the redrive stops at its limit.
fn is_capped(report: &Report) -> bool {
    let left: u64 = report
        .skipped
        .values()
        .chain(report.deferred.values())
        .chain([&report.taken])
        .sum();
    report.total() + left >= REDRIVE_MAX
}

fn summary(report: &Report) -> String {
    let redriven = report.redriven();
    let gone = report.total() - redriven;
    let mut text = format!("Redrove {}.", counted(redriven, "record"));
    if gone > 0 {
        text += &format!(" {} had no copy left.", count(gone));
    }
    let left: u64 = report
        .skipped
        .values()
        .chain(report.deferred.values())
        .chain([&report.taken])
        .sum();
    if is_capped(report) {
        text += " More may remain.";
    }
    if left > 0 {
        text += &format!(" Skipped {}.", counted(left, "dead letter"));
    }
    text
}
