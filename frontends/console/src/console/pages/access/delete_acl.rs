//! Deletes an ACL after previewing the effect.

use super::acl_form::{AclForm, ConfirmedAcl};
use super::{Tab, denied_page, plan};
use crate::console::{Console, Frame, PageError, PageRequest, Result, Section, encoded, render};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Query};
use axum::response::Response;
use axum::routing::get;
use std::sync::Arc;
use tidelog_client::{AclBinding, AclBindingFilter};
use tidelog_ops::acl::format::{plain_sentence, user};
use tidelog_ops::plan::Plan;
use tidelog_ops::plan::access::AccessChange;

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
    plan: Plan,
    /// The name that confirms a harmful plan.
    user: String,
}

async fn planned(request: &PageRequest, acl: &AclBinding) -> Result<Plan> {
    let change = AccessChange {
        removed_acls: std::slice::from_ref(acl),
        ..AccessChange::default()
    };
    plan(request, change).await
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
        plan: planned(&request, &acl).await?,
        user: user(&acl.principal).to_owned(),
    };
    render(&request, &page)
}

async fn remove(request: PageRequest, Form(posted): Form<ConfirmedAcl>) -> Result<Response> {
    let acl = posted.form.to_acl().map_err(PageError::Rejected)?;
    let (plan, name) = (planned(&request, &acl).await?, user(&acl.principal));
    if let Err(reason) = posted.confirmation.check(&plan, name) {
        let preview = format!("/ui/access/rules/remove?{}", posted.form.query());
        return Ok(request.redirect_failure(&preview, reason));
    }
    let admin = request.admin().await?;
    let url = format!("/ui/access/rules?user={}", encoded(name));
    let sentence = plain_sentence(&acl);
    Ok(
        match admin.delete_acls(&[AclBindingFilter::from(&acl)]).await {
            Ok(removed) if removed.is_empty() => {
                request.redirect_failure(&url, format!("This ACL no longer exists: {sentence}."))
            }
            Ok(_) => request.redirect_success(&url, format!("Deleted: {sentence}.")),
            Err(error) => request.redirect_error(&url, &error),
        },
    )
}
