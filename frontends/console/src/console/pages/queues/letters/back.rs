//! Redrives dead letters after previewing their number and outcome.

use super::choice::{AT_ONCE, Chosen};
use super::{Source, told};
use crate::console::amounts::{count, counted};
use crate::console::pages::queues::{About, Tab, reach};
use crate::console::{Console, Frame, Result, Trouble, Visit, render};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path, Query};
use axum::response::Response;
use axum::routing::get;
use std::collections::BTreeSet;
use std::sync::Arc;
use tidelog_client::Admin;
use tidelog_ops::letters::{Error, Letters, Report};

pub fn routes() -> Router<Arc<Console>> {
    Router::new()
        .route(
            "/ui/queues/{queue}/letters/back",
            get(ask_of_queue).post(bring_of_queue),
        )
        .route(
            "/ui/topics/{topic}/letters/back",
            get(ask_of_topic).post(bring_of_topic),
        )
}

/// The fields of a form; some may repeat.
type Given = Vec<(String, String)>;

#[derive(Template)]
#[template(path = "letters_back.html")]
struct Page {
    frame: Frame,
    source: Source,
    /// Resubmitted with the confirmation.
    given: Given,
    report: Report,
}

impl Page {
    fn is_forced(&self) -> bool {
        Chosen::read(&self.given).force
    }

    fn names(&self, topics: &BTreeSet<String>) -> String {
        let topics: Vec<&str> = topics.iter().map(String::as_str).collect();
        topics.join(", ")
    }
}

async fn of_queue(visit: &Visit, name: &str) -> Result<Source> {
    let queue = About::of(visit, name, Tab::Letters).await?;
    Source::of_queue(visit, &queue).await
}

async fn ask_of_queue(
    visit: Visit,
    Path(name): Path<String>,
    Query(given): Query<Given>,
) -> Result<Response> {
    let source = of_queue(&visit, &name).await?;
    ask(visit, source, given).await
}

async fn ask_of_topic(
    visit: Visit,
    Path(name): Path<String>,
    Query(given): Query<Given>,
) -> Result<Response> {
    ask(visit, Source::of_topic(&name), given).await
}

async fn bring_of_queue(
    visit: Visit,
    Path(name): Path<String>,
    Form(given): Form<Given>,
) -> Result<Response> {
    let source = of_queue(&visit, &name).await?;
    bring(visit, source, &given).await
}

async fn bring_of_topic(
    visit: Visit,
    Path(name): Path<String>,
    Form(given): Form<Given>,
) -> Result<Response> {
    bring(visit, Source::of_topic(&name), &given).await
}

async fn ask(visit: Visit, source: Source, given: Given) -> Result<Response> {
    let chosen = Chosen::read(&given);
    if chosen.is_empty() {
        return Ok(visit.not_done(&source.address, "Select at least one dead letter."));
    }
    let admin = visit.admin().await?;
    let planned = match find(&visit, &admin, (&source, &chosen)).await {
        Ok(mut letters) => letters.plan(&mut |_| ()).await,
        Err(error) => Err(error),
    };
    let report = match planned {
        Ok(report) => report,
        Err(error) => return Ok(visit.not_done(&source.address, told(&error))),
    };
    let page = Page {
        frame: visit.frame(source.section(), "Redrive dead letters"),
        source,
        given,
        report,
    };
    render(&visit, &page)
}

async fn bring(visit: Visit, source: Source, given: &Given) -> Result<Response> {
    let chosen = Chosen::read(given);
    if chosen.is_empty() {
        return Ok(visit.not_done(&source.address, "Select at least one dead letter."));
    }
    let admin = visit.admin().await?;
    let found = find(&visit, &admin, (&source, &chosen)).await;
    // Run in a separate task, so that a disconnecting browser does not cancel the redrive halfway.
    let bringing = tokio::spawn(async move {
        let mut letters = found?;
        letters.plan(&mut |_| ()).await?;
        letters.bring(&mut |_| ()).await
    });
    let brought = bringing
        .await
        .map_err(|error| Trouble::Failed(error.to_string()))?;
    Ok(match brought {
        Ok(report) => visit.done(&source.address, summary(&report)),
        Err(error) => {
            let text = format!("Not all dead letters were redriven: {}", told(&error));
            visit.not_done(&source.address, text)
        }
    })
}

async fn find(
    visit: &Visit,
    admin: &Admin,
    (source, chosen): (&Source, &Chosen),
) -> Result<Letters, Error> {
    let topic = source.topic.as_deref().unwrap_or_default();
    let choice = chosen.of(source.queue.clone(), topic);
    let mut letters = Letters::find(admin, reach(visit), topic, choice).await?;
    letters.force(chosen.force);
    Ok(letters)
}

/// Whether the redrive stops at its limit.
fn is_capped(report: &Report) -> bool {
    let left: u64 = report.skipped.values().chain(report.stay.values()).sum();
    report.total() + left >= AT_ONCE
}

fn summary(report: &Report) -> String {
    let back = report.back();
    let gone = report.total() - back;
    let mut text = format!("Redrove {}.", counted(back, "record"));
    if gone > 0 {
        text += &format!(" {} had no copy left.", count(gone));
    }
    let left: u64 = report.skipped.values().chain(report.stay.values()).sum();
    if is_capped(report) {
        text += " More may remain.";
    }
    if left > 0 {
        text += &format!(" Skipped {}.", counted(left, "dead letter"));
    }
    text
}
