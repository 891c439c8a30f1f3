//! One user: password, ACLs and quotas.

use super::acl_form::AclRow;
use super::quotas::{self, Field, Typed};
use super::users::{check_password, mechanisms};
use super::{Tab, acl_filter, denied_page, find_acls, find_user, may_change, user_url};
use crate::CLUSTER;
use crate::console::{
    Console, Frame, Notice, PageError, PageRequest, Result, Section, encoded, render,
};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path};
use axum::response::Response;
use axum::routing::{get, post};
use serde::Deserialize;
use std::sync::Arc;
use tidelog_client::{Operation, QuotaName, ResourceType, ScramCredential};
use tidelog_ops::quota::{Applied, Quotas};

pub fn routes() -> Router<Arc<Console>> {
    Router::new()
        .route("/ui/access/users/{name}", get(show))
        .route("/ui/access/users/{name}/password", post(change_password))
        .route("/ui/access/users/{name}/limits", post(set_limits))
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
    /// `None` if the current user may not see quotas.
    applied: Option<Vec<Applied>>,
    fields: Vec<Field>,
    may_change: bool,
    may_limit: bool,
    is_private: bool,
    is_current_user: bool,
}

async fn show(request: PageRequest, Path(name): Path<String>) -> Result<Response> {
    if let Some(denied) = denied_page(&request) {
        return denied;
    }
    render(&request, &page(&request, name, &Typed::new()).await?)
}

async fn page(request: &PageRequest, name: String, typed: &Typed) -> Result<Page> {
    let admin = request.admin().await?;
    let (named, own) = ([name.clone()], acl_filter(&name));
    let (users, acls, all) = tokio::try_join!(
        admin.describe_users(Some(&named)),
        find_acls(&admin, &own),
        super::find_quotas(request, &admin)
    )?;
    let (user, quota_name) = (users.first(), Some(QuotaName::Of(name.clone())));
    // A certificate user has no password and appears only in ACLs and quotas.
    let is_known = user.is_some()
        || acls.iter().flatten().next().is_some()
        || all.iter().flatten().any(|it| it.entity.user == quota_name);
    if !is_known {
        return Err(PageError::NotFound(format!("user {name}")));
    }
    Ok(Page {
        frame: request.frame(Section::Access, &name),
        tab: Tab::Users,
        mechanisms: user.map_or_else(Vec::new, |user| mechanisms(&user.credentials)),
        acls: acls.map(|acls| acls.iter().map(AclRow::of).collect()),
        applied: all.as_ref().map(|all| Quotas::of(all).explain(&name, None)),
        fields: quotas::fields(all.as_deref().unwrap_or_default(), &name, typed),
        may_change: may_change(request),
        may_limit: request.may(Operation::AlterConfigs, (ResourceType::Cluster, CLUSTER)),
        is_private: request.is_private,
        is_current_user: request.user.name == name,
        name,
    })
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
    check_password(&request, &new.password)?;
    let admin = request.admin().await?;
    // Change it for all mechanisms, so that the old password stops working.
    let credentials = find_user(&admin, &name).await?.credentials;
    let credentials = credentials.iter().map(|own| ScramCredential::new(own.hash));
    let credentials = Vec::from_iter(credentials);
    let replaced = admin.replace_password(&name, &new.password, &credentials, &[]);
    Ok(match replaced.await {
        Ok(()) => {
            let text = format!("Changed the password of {name}. Existing connections stay open.");
            request.redirect_success(&user_url(&name), text)
        }
        Err(error) => request.redirect_error(&user_url(&name), &error),
    })
}

async fn set_limits(
    request: PageRequest,
    Path(name): Path<String>,
    Form(typed): Form<Typed>,
) -> Result<Response> {
    let (admin, entity) = (request.admin().await?, quotas::entity(&name));
    let mut before = admin.describe_quotas(&entity).await?;
    before.retain(|quota| quota.entity == entity);
    let changes = match quotas::changes(&typed, &before) {
        Ok(changes) => changes,
        Err(text) => {
            let mut page = page(&request, name, &typed).await?;
            page.frame.notice = Some(Notice {
                is_success: false,
                text,
            });
            return render(&request, &page);
        }
    };
    let url = user_url(&name);
    if !changes.is_empty()
        && let Err(error) = admin.alter_quotas(&entity, &changes, false).await
    {
        return Ok(request.redirect_error(&url, &error));
    }
    let text = format!("The quotas of {name} apply from the next request.");
    Ok(request.redirect_success(&url, text))
}
