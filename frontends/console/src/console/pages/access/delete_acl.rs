//! Deletes an ACL after previewing the effect.

use super::acl_form::AclForm;
use super::{Tab, denied_page};
use crate::console::{Console, Frame, PageError, PageRequest, Result, Section, encoded, render};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Query};
use axum::response::Response;
use axum::routing::get;
use std::sync::Arc;
use tidelog_client::AclBindingFilter;
use tidelog_ops::acl::format::{plain_sentence, user};
use tidelog_ops::acl::warnings;

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/access/rules/remove", get(confirm).post(remove))
}

#[derive(Template)]
#[template(path = "access_delete_acl.html")]
struct Page {
    frame: Frame,
    tab: Tab,
    form: AclForm,
    sentence: String,
    denies: bool,
    warning: Option<String>,
}

async fn confirm(request: PageRequest, Query(form): Query<AclForm>) -> Result<Response> {
    if let Some(denied) = denied_page(&request) {
        return denied;
    }
    let acl = form.to_acl().map_err(PageError::Rejected)?;
    let page = Page {
        frame: request.frame(Section::Access, "Delete ACL"),
        tab: Tab::Acls,
        form,
        sentence: plain_sentence(&acl),
        denies: acl.denies,
        warning: warnings::for_removal(&*request.admin().await?, &acl).await,
    };
    render(&request, &page)
}

async fn remove(request: PageRequest, Form(form): Form<AclForm>) -> Result<Response> {
    let acl = form.to_acl().map_err(PageError::Rejected)?;
    let admin = request.admin().await?;
    let removed = admin.delete_acls(&[AclBindingFilter::from(&acl)]).await?;
    let url = format!("/ui/access/rules?user={}", encoded(user(&acl.principal)));
    let sentence = plain_sentence(&acl);
    Ok(match removed.is_empty() {
        true => request.redirect_failure(&url, format!("This ACL no longer exists: {sentence}.")),
        false => request.redirect_success(&url, format!("Deleted: {sentence}.")),
    })
}
