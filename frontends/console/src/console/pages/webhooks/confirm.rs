//! The previews of the actions on a webhook that can lose its records or lock its receiver out.

use super::{call, url};
use crate::console::pages::queues::declared::DeclaredQueues;
use crate::console::{Frame, PageError, PageRequest, Preview, Result, Section, refusal, render};
use askama::Template;
use axum::extract::Path;
use axum::response::Response;
use serde_json::json;
use tidelog_ops::plan::{Plan, webhook};

/// How long requests are signed with the replaced secret too.
pub const OVERLAP_MS: u64 = 24 * 3_600_000;

#[derive(Template)]
#[template(path = "webhook_confirm.html")]
struct Page {
    frame: Frame,
    name: String,
    url: String,
    action: String,
    label: &'static str,
    preview: Preview,
}

/// Returns `None` for an action that needs no confirmation.
pub async fn plan(
    request: &PageRequest,
    name: &str,
    action: &str,
) -> Result<Option<tidelog_client::Result<Plan>>> {
    if !matches!(action, "delete" | "secret") {
        return Ok(None);
    }
    let (found, admin) = (
        call(request, "GET", &[name], json!({})).await?,
        request.admin().await?,
    );
    Ok(Some(match action {
        "delete" => webhook::deletion(&admin, &found.get("queue")).await,
        _ => Ok(webhook::rotation(
            DeclaredQueues::id_of(request, &found.get("queue")),
            OVERLAP_MS,
        )),
    }))
}

pub async fn preview(
    request: PageRequest,
    Path((name, action)): Path<(String, String)>,
) -> Result<Response> {
    let planned = plan(&request, &name, &action).await?;
    let planned = planned.ok_or_else(|| PageError::NotFound("such page".to_owned()))?;
    let label = if action == "delete" {
        "Delete webhook"
    } else {
        "Rotate secret"
    };
    let page = Page {
        frame: request.frame(Section::Webhooks, format!("{label}: {name}")),
        url: url(&name),
        preview: planned.map_err(refusal),
        name,
        action,
        label,
    };
    render(&request, &page)
}
