//! Shows how the cluster is secured, and tests a user's permissions.

use super::acl_form::{AclForm, Choice, choices, permission};
use super::{Tab, denied_page, may_change};
use crate::CLUSTER;
use crate::console::{Console, Frame, PageRequest, Result, Section, render};
use askama::Template;
use axum::Router;
use axum::extract::Query;
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::net::IpAddr;
use std::sync::Arc;
use tidelog_client::{AclBinding, NamePattern, ResourceType};
use tidelog_ops::acl::evaluate::{AccessRequest, AclEvaluator};
use tidelog_ops::acl::format::{self, plain_sentence};

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/access", get(show))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct TestForm {
    user: String,
    right: String,
    name: String,
    host: String,
}

struct Decision {
    is_allowed: bool,
    sentence: String,
    reason: String,
    /// A caveat about settings that the cluster does not report.
    caveat: Option<String>,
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
    authorization_enabled: bool,
    choices: Vec<(String, Vec<Choice>)>,
    form: TestForm,
    decision: Option<Result<Decision, String>>,
}

async fn show(request: PageRequest, Query(form): Query<TestForm>) -> Result<Response> {
    if let Some(denied) = denied_page(&request) {
        return denied;
    }
    let evaluator = AclEvaluator::load(&*request.admin().await?).await?;
    let may_change = may_change(&request);
    let decision = (!form.user.is_empty()).then(|| decision(&evaluator, &form, may_change));
    let page = Page {
        frame: request.frame(Section::Access, "Access"),
        tab: Tab::Overview,
        needs_login: request
            .console
            .broker
            .needs_login(request.user.address.ip()),
        authorization_enabled: evaluator.is_enabled(),
        choices: choices(),
        form,
        decision,
    };
    render(&request, &page)
}

/// # Errors
/// Returns a message if the form is invalid.
fn decision(
    evaluator: &AclEvaluator,
    form: &TestForm,
    may_change: bool,
) -> Result<Decision, String> {
    let (kind, operation) = permission(&form.right).ok_or("Select an operation.")?;
    let name = match (kind, form.name.trim()) {
        (ResourceType::Cluster, _) => CLUSTER,
        (_, "") => return Err(format!("Enter the {} name.", format::word(kind))),
        (_, name) => name,
    };
    let host = match form.host.trim() {
        "" => None,
        host => Some(host.parse::<IpAddr>()),
    };
    let host = host.transpose();
    let host = host.map_err(|_| format!("Host: {:?} is not an IP address.", form.host))?;
    let user_name = format::user(form.user.trim());
    let access = AccessRequest {
        principal: &format!("User:{user_name}"),
        host,
        operation,
        kind,
        name,
    };
    let verdict = evaluator.decide(&access);
    let is_allowed = evaluator.allows(&verdict);
    let names = NamePattern::Literal(name.to_owned());
    let mut acl = AclBinding::allow(user_name, operation, kind, names);
    if let Some(host) = host {
        acl = acl.from_host(host.to_string());
    }
    let remedy = may_change.then(|| match verdict.acl() {
        Some(acl) => {
            let url = format!("/ui/access/rules/remove?{}", AclForm::of(acl).query());
            (url, "Delete that ACL")
        }
        None => {
            let url = format!("/ui/access/rules/new?{}", AclForm::of(&acl).query());
            (url, "Add an allow ACL")
        }
    });
    let effective = if is_allowed { acl } else { acl.denied() };
    Ok(Decision {
        is_allowed,
        sentence: plain_sentence(&effective),
        reason: evaluator.reason(&verdict, &access),
        caveat: evaluator.caveat(),
        remedy: remedy.filter(|_| !is_allowed),
    })
}
