//! Shows how the cluster is secured, and tests a user's permissions.

use super::spoken::{Choice, Spoken, choices, right};
use super::{Tab, closed, may_change};
use crate::CLUSTER;
use crate::console::{Console, Frame, Result, Section, Visit, render};
use askama::Template;
use axum::Router;
use axum::extract::Query;
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::net::IpAddr;
use std::sync::Arc;
use tidelog_client::{NamePattern, ResourceType, Rule};
use tidelog_ops::acl::verdict::{Asked, Known};
use tidelog_ops::acl::words::{self, plain_sentence};

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/access", get(show))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Question {
    user: String,
    right: String,
    name: String,
    host: String,
}

struct Answer {
    is_allowed: bool,
    sentence: String,
    because: String,
    /// A caveat about settings that the cluster does not report.
    unknown: Option<String>,
    /// The URL and label of the page that changes the outcome.
    remedy: Option<(String, &'static str)>,
}

#[derive(Template)]
#[template(path = "access_overview.html")]
struct Page {
    frame: Frame,
    tab: Tab,
    /// Whether the current user had to log in.
    needs_login: bool,
    asks_rules: bool,
    choices: Vec<(String, Vec<Choice>)>,
    asked: Question,
    answer: Option<Result<Answer, String>>,
}

async fn show(visit: Visit, Query(asked): Query<Question>) -> Result<Response> {
    if let Some(closed) = closed(&visit) {
        return closed;
    }
    let known = Known::ask(&*visit.admin().await?).await?;
    let may_change = may_change(&visit);
    let answer = (!asked.user.is_empty()).then(|| answer(&known, &asked, may_change));
    let page = Page {
        frame: visit.frame(Section::Access, "Access"),
        tab: Tab::Overview,
        needs_login: visit.console.house.needs_login(visit.person.address.ip()),
        asks_rules: known.asks_rules(),
        choices: choices(),
        asked,
        answer,
    };
    render(&visit, &page)
}

/// # Errors
/// Returns a message if the form is invalid.
fn answer(known: &Known, asked: &Question, may_change: bool) -> Result<Answer, String> {
    let (kind, operation) = right(&asked.right).ok_or("Select an operation.")?;
    let name = match (kind, asked.name.trim()) {
        (ResourceType::Cluster, _) => CLUSTER,
        (_, "") => return Err(format!("Enter the {} name.", words::word(kind))),
        (_, name) => name,
    };
    let host = match asked.host.trim() {
        "" => None,
        host => Some(host.parse::<IpAddr>()),
    };
    let host = host.transpose();
    let host = host.map_err(|_| format!("Host: {:?} is not an IP address.", asked.host))?;
    let who = words::user(asked.user.trim());
    let question = Asked {
        principal: &format!("User:{who}"),
        host,
        operation,
        kind,
        name,
    };
    let verdict = known.decide(&question);
    let is_allowed = known.allows(&verdict);
    let names = NamePattern::Literal(name.to_owned());
    let mut rule = Rule::allow(who, operation, kind, names);
    if let Some(host) = host {
        rule = rule.from_host(host.to_string());
    }
    let remedy = may_change.then(|| match verdict.rule() {
        Some(rule) => {
            let place = format!("/ui/access/rules/remove?{}", Spoken::of(rule).query());
            (place, "Delete that ACL")
        }
        None => {
            let place = format!("/ui/access/rules/new?{}", Spoken::of(&rule).query());
            (place, "Add an allow ACL")
        }
    });
    let answered = if is_allowed { rule } else { rule.denied() };
    Ok(Answer {
        is_allowed,
        sentence: plain_sentence(&answered),
        because: known.because(&verdict, &question),
        unknown: known.unknown(),
        remedy: remedy.filter(|_| !is_allowed),
    })
}
