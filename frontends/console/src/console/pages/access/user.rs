//! One user: password, ACLs, quotas and deletion.

use super::acl_form::AclRow;
use super::quotas::{Limit, find_quotas, limits};
use super::users::{mechanisms, set_password};
use super::{Tab, denied_page, find_acls, may_change};
use crate::CLUSTER;
use crate::console::format::counted;
use crate::console::{Console, Frame, PageError, PageRequest, Result, Section, encoded, render};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path};
use axum::response::Response;
use axum::routing::{get, post};
use serde::Deserialize;
use std::sync::Arc;
use tidelog_client::{AclBindingFilter, Admin, Operation, ResourceType, ScramUser};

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
    acls: Option<Vec<AclRow>>,
    limits: Vec<Limit>,
    may_change: bool,
    may_limit: bool,
    is_private: bool,
    is_current_user: bool,
}

async fn show(request: PageRequest, Path(name): Path<String>) -> Result<Response> {
    if let Some(denied) = denied_page(&request) {
        return denied;
    }
    let admin = request.admin().await?;
    let named = [name.clone()];
    let (own, quotas) = (acl_filter(&name), find_quotas(&request, &admin, &name));
    let results = tokio::join!(
        admin.describe_users(Some(&named)),
        find_acls(&admin, &own),
        quotas
    );
    let (users, acls, quotas) = (results.0?, results.1?, results.2?);
    let user = users.first();
    // A certificate user has no password and appears only in ACLs and quotas.
    let is_known = user.is_some() || acls.iter().flatten().next().is_some() || !quotas.is_empty();
    if !is_known {
        return Err(PageError::NotFound(format!("user {name}")));
    }
    let acls = acls.map(|acls| acls.iter().map(AclRow::of).collect());
    let page = Page {
        frame: request.frame(Section::Access, &name),
        tab: Tab::Users,
        mechanisms: user.map_or_else(Vec::new, |user| mechanisms(&user.credentials)),
        acls,
        limits: limits(&quotas, &name),
        may_change: may_change(&request),
        may_limit: request.may(Operation::AlterConfigs, (ResourceType::Cluster, CLUSTER)),
        is_private: request.is_private,
        is_current_user: request.user.name == name,
        name,
    };
    render(&request, &page)
}

fn acl_filter(name: &str) -> AclBindingFilter {
    let mut filter = AclBindingFilter::default();
    filter.principal = Some(format!("User:{name}"));
    filter
}

fn user_url(name: &str) -> String {
    format!("/ui/access/users/{}", encoded(name))
}

/// # Errors
/// Fails if no user of that name has a password.
async fn find(admin: &Admin, name: &str) -> Result<ScramUser> {
    let found = admin.describe_users(Some(&[name.to_owned()])).await?;
    let found = found.into_iter().next();
    found.ok_or_else(|| PageError::NotFound(format!("user {name}")))
}

#[derive(Deserialize)]
struct Password {
    password: String,
}

async fn change_password(
    request: PageRequest,
    Path(name): Path<String>,
    Form(new): Form<Password>,
) -> Result<Response> {
    let admin = request.admin().await?;
    let user = find(&admin, &name).await?;
    // Change it for all mechanisms, so that the old password stops working.
    let hashes: Vec<_> = user.credentials.iter().map(|own| own.hash).collect();
    set_password(&request, &admin, (&name, &new.password), &hashes).await?;
    let text = format!("Changed the password of {name}. Existing connections stay open.");
    Ok(request.redirect_success(&user_url(&name), text))
}

#[derive(Deserialize)]
struct DeleteForm {
    /// A checkbox: present only if checked.
    with_rules: Option<String>,
}

async fn remove(
    request: PageRequest,
    Path(name): Path<String>,
    Form(form): Form<DeleteForm>,
) -> Result<Response> {
    let admin = request.admin().await?;
    let user = find(&admin, &name).await?;
    for credential in &user.credentials {
        admin.delete_password(&name, credential.hash).await?;
    }
    let mut text = format!("Deleted user {name}.");
    if form.with_rules.is_some() {
        let removed = admin.delete_acls(&[acl_filter(&name)]).await?;
        text = format!("{text} {} deleted.", counted(removed.len() as i64, "ACL"));
    }
    Ok(request.redirect_success("/ui/access/users", text))
}
