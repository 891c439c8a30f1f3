//! Webhooks. These pages call the broker's REST API, which applies the user's ACLs.

mod confirm;
mod create;

use crate::console::time::Moment;
use crate::console::{
    Confirmation, Console, Frame, PageError, PageRequest, Pagination, Result, Section, encoded,
    render,
};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path, Query};
use axum::response::Response;
use axum::routing::get;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::Arc;
use tidelog_broker_api::WebhookCall;
use tidelog_client::{Operation, ResourceType};

const LIST: &str = "/ui/webhooks";
const SETTINGS: [(&str, &str); 12] = [
    ("Receiver", "url"),
    ("Format", "format"),
    ("In order by", "order"),
    ("After the last attempt", "on_failure"),
    ("Attempts", "max_attempts"),
    ("Retry delays (ms)", "retry_delays_ms"),
    ("Batch size", "batch_size"),
    ("Records per second", "rate"),
    ("Event types", "event_types"),
    ("Subject prefix", "subject_prefix"),
    ("Subject suffix", "subject_suffix"),
    ("Reads as user", "owner"),
];

type Typed = HashMap<String, String>;

pub fn routes() -> Router<Arc<Console>> {
    Router::new()
        .route(LIST, get(list))
        .route("/ui/new/webhook", get(create::form).post(create::submit))
        .route("/ui/webhooks/{name}", get(show))
        .route(
            "/ui/webhooks/{name}/{action}",
            get(confirm::preview).post(act),
        )
}

/// A response of the API.
struct Fields(Value);

impl Fields {
    /// A field as text; empty if it is not set.
    fn get(&self, name: &str) -> String {
        fn text(value: &Value) -> String {
            match value {
                Value::Null => String::new(),
                Value::String(text) => text.clone(),
                Value::Array(all) => all.iter().map(text).collect::<Vec<_>>().join(", "),
                other => other.to_string(),
            }
        }
        text(&self.0[name])
    }

    fn count(&self, name: &str) -> String {
        let count = self.0[name].as_i64().map(crate::console::format::count);
        count.unwrap_or_else(|| "unknown".to_owned())
    }

    fn last_failure(&self) -> Option<(Moment, &str)> {
        let failure = &self.0["last_failure"];
        Some((
            Moment::of_ms(failure["time_ms"].as_i64()?),
            failure["reason"].as_str()?,
        ))
    }

    fn secret_notice(&self) -> String {
        format!(
            "The signing secret is shown only once: {}",
            self.get("secret")
        )
    }
}

fn url(name: &str) -> String {
    format!("{LIST}/{}", encoded(name))
}

/// Fails with `Rejected` for any refusal of a change.
async fn call(request: &PageRequest, method: &str, path: &[&str], body: Value) -> Result<Fields> {
    let api = request.console.broker.rest_api();
    let api = api.ok_or_else(|| PageError::NotFound("such page without rest.enable".to_owned()))?;
    let (user, base_url, body) = (
        &request.user,
        &request.base_url,
        &body.to_string().into_bytes(),
    );
    let (status, body) = api
        .call_webhooks(WebhookCall {
            user,
            method,
            path,
            body,
            base_url,
        })
        .await;
    let fields = Fields(serde_json::from_slice(&body).unwrap_or_default());
    match (method, status) {
        (_, ..300) => Ok(fields),
        ("GET", 403 | 404) => Err(PageError::NotFound(format!("webhook {}", path.concat()))),
        ("GET", _) => Err(PageError::Failed(fields.get("message"))),
        (_, 500..) => Err(PageError::Rejected(format!(
            "its outcome is unknown, because {}",
            fields.get("message")
        ))),
        _ => Err(PageError::Rejected(fields.get("message"))),
    }
}

#[derive(Template)]
#[template(path = "webhooks.html")]
struct ListPage {
    frame: Frame,
    rows: Vec<Fields>,
    pagination: Pagination,
    may_create: bool,
}

async fn list(request: PageRequest, Query(query): Query<Typed>) -> Result<Response> {
    let Fields(all) = call(&request, "GET", &[], json!({})).await?;
    let all = all.as_array().cloned().unwrap_or_default();
    let number = query.get("page").and_then(|page| page.parse().ok());
    let pagination = Pagination::new(all.len(), number, format!("{LIST}?"));
    let page = ListPage {
        frame: request.frame(Section::Webhooks, "Webhooks"),
        rows: pagination.select(all).into_iter().map(Fields).collect(),
        pagination,
        may_create: request.may(Operation::AlterConfigs, (ResourceType::Topic, "")),
    };
    render(&request, &page)
}

#[derive(Template)]
#[template(path = "webhook.html")]
struct DetailPage {
    frame: Frame,
    url: String,
    webhook: Fields,
    may_alter: bool,
    may_delete: bool,
}

async fn show(request: PageRequest, Path(name): Path<String>) -> Result<Response> {
    let webhook = call(&request, "GET", &[&name], json!({})).await?;
    let may = |operation| request.may(operation, (ResourceType::Topic, &webhook.get("queue")));
    let page = DetailPage {
        url: url(&name),
        frame: request.frame(Section::Webhooks, name),
        may_alter: may(Operation::AlterConfigs),
        may_delete: may(Operation::Delete),
        webhook,
    };
    render(&request, &page)
}

async fn act(
    request: PageRequest,
    Path((name, action)): Path<(String, String)>,
    Form(form): Form<Confirmation>,
) -> Result<Response> {
    if let Some(planned) = confirm::plan(&request, &name, &action).await?
        && let Err(reason) = form.accept(planned, &name)
    {
        return Ok(request.redirect_failure(&format!("{}/{action}", url(&name)), reason));
    }
    let done = match &*action {
        "delete" => call(&request, "DELETE", &[&name], json!({})).await,
        "secret" => {
            call(
                &request,
                "POST",
                &[&name, &action],
                json!({"overlap_ms": confirm::OVERLAP_MS}),
            )
            .await
        }
        _ => call(&request, "POST", &[&name, &action], json!({})).await,
    };
    let (url, done) = match done {
        Err(PageError::Rejected(reason)) => {
            return Ok(
                request.redirect_failure(&url(&name), format!("The request failed: {reason}."))
            );
        }
        done => (url(&name), done?),
    };
    let result = done.get("result");
    Ok(match &*action {
        "delete" => request.redirect_success(LIST, format!("Deleted webhook {name}.")),
        "secret" => request.redirect_success(&url, done.secret_notice()),
        "test" if done.0["delivered"] == true => {
            request.redirect_success(&url, format!("The test event was delivered: {result}."))
        }
        "test" => request.redirect_failure(&url, format!("The test event failed: {result}.")),
        _ => request.redirect_success(&url, format!("The webhook is {}.", done.get("state"))),
    })
}
