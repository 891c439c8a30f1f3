//! One user: password, ACLs, quotas and deletion.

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
    /// The user's SCRAM mechanisms; empty without a password.
    mechanisms: Vec<&'static str>,
    /// `None` if authorization is disabled.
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
    // A certificate user has no password and appears only in ACLs and quotas.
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
/// Fails if no user of that name has a password.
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
    // Change it for all mechanisms, so that the old password stops working.
    let hashes: Vec<_> = user.credentials.iter().map(|own| own.hash).collect();
    set_password(&visit, &admin, (&name, &new.password), &hashes).await?;
    let text = format!("Changed the password of {name}. Existing connections stay open.");
    Ok(visit.done(&place(&name), text))
}

#[derive(Deserialize)]
struct Removal {
    /// A checkbox: present only if checked.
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
    let mut text = format!("Deleted user {name}.");
    if removal.with_rules.is_some() {
        let removed = admin.delete_rules(&[rules_of(&name)]).await?;
        text = format!("{text} {} deleted.", counted(removed.len() as i64, "ACL"));
    }
    Ok(visit.done("/ui/access/users", text))
}
