//! One user: password, rules and limits, and the end of them.

use super::limits::{Limit, find_quotas, limits};
use super::spoken::Line;
use super::users::{mechanisms, set_password};
use super::{Tab, closed, find_rules, may_change};
use crate::CLUSTER;
use crate::console::amounts::counted;
use crate::console::{Console, Frame, Result, Section, Trouble, Visit, encoded, render};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path};
use axum::response::Response;
use axum::routing::{get, post};
use serde::Deserialize;
use std::sync::Arc;
use tidelog_client::{Admin, Operation, ResourceType, RuleFilter, ScramUser};

pub fn routes() -> Router<Arc<Console>> {
    Router::new()
        .route("/ui/access/users/{name}", get(show))
        .route("/ui/access/users/{name}/password", post(change_password))
        .route("/ui/access/users/{name}/remove", post(remove))
}

#[derive(Template)]
#[template(path = "access_user.html")]
struct Page {
    frame: Frame,
    tab: Tab,
    name: String,
    /// How they log in; empty for those who have no password.
    mechanisms: Vec<&'static str>,
    /// `None` where the cluster asks none.
    rules: Option<Vec<Line>>,
    limits: Vec<Limit>,
    may_change: bool,
    may_limit: bool,
    is_private: bool,
    is_me: bool,
}

async fn show(visit: Visit, Path(name): Path<String>) -> Result<Response> {
    if let Some(closed) = closed(&visit) {
        return closed;
    }
    let admin = visit.admin().await?;
    let named = [name.clone()];
    let (own, quotas) = (rules_of(&name), find_quotas(&visit, &admin, &name));
    let asked = tokio::join!(
        admin.describe_users(Some(&named)),
        find_rules(&admin, &own),
        quotas
    );
    let (users, rules, quotas) = (asked.0?, asked.1?, asked.2?);
    let user = users.first();
    // Who shows a certificate has no password, and is named by rules and quotas only.
    let is_known = user.is_some() || rules.iter().flatten().next().is_some() || !quotas.is_empty();
    if !is_known {
        return Err(Trouble::Missing(format!("user {name}")));
    }
    let rules = rules.map(|rules| rules.iter().map(Line::of).collect());
    let page = Page {
        frame: visit.frame(Section::Access, &name),
        tab: Tab::Users,
        mechanisms: user.map_or_else(Vec::new, |user| mechanisms(&user.credentials)),
        rules,
        limits: limits(&quotas, &name),
        may_change: may_change(&visit),
        may_limit: visit.may(Operation::AlterConfigs, (ResourceType::Cluster, CLUSTER)),
        is_private: visit.is_private,
        is_me: visit.person.name == name,
        name,
    };
    render(&visit, &page)
}

fn rules_of(name: &str) -> RuleFilter {
    let mut filter = RuleFilter::default();
    filter.principal = Some(format!("User:{name}"));
    filter
}

fn place(name: &str) -> String {
    format!("/ui/access/users/{}", encoded(name))
}

/// # Errors
/// When nobody of that name has a password.
async fn find(admin: &Admin, name: &str) -> Result<ScramUser> {
    let found = admin.describe_users(Some(&[name.to_owned()])).await?;
    let found = found.into_iter().next();
    found.ok_or_else(|| Trouble::Missing(format!("user {name}")))
}

#[derive(Deserialize)]
struct Password {
    password: String,
}

async fn change_password(
    visit: Visit,
    Path(name): Path<String>,
    Form(new): Form<Password>,
) -> Result<Response> {
    let admin = visit.admin().await?;
    let user = find(&admin, &name).await?;
    // For every way in that there is: the old one is good for nothing then.
    let hashes: Vec<_> = user.credentials.iter().map(|own| own.hash).collect();
    set_password(&visit, &admin, (&name, &new.password), &hashes).await?;
    let text = format!("{name} has a new password. Connections that are open stay so.");
    Ok(visit.done(&place(&name), text))
}

#[derive(Deserialize)]
struct Removal {
    /// Checked, or not there.
    with_rules: Option<String>,
}

async fn remove(
    visit: Visit,
    Path(name): Path<String>,
    Form(removal): Form<Removal>,
) -> Result<Response> {
    let admin = visit.admin().await?;
    let user = find(&admin, &name).await?;
    for credential in &user.credentials {
        admin.delete_password(&name, credential.hash).await?;
    }
    let mut text = format!("{name} cannot log in any more.");
    if removal.with_rules.is_some() {
        let removed = admin.delete_rules(&[rules_of(&name)]).await?;
        text = format!("{text} {} removed.", counted(removed.len() as i64, "rule"));
    }
    Ok(visit.done("/ui/access/users", text))
}
