//! Deletes a user after previewing what goes with it.

use super::{Tab, acl_filter, find_acls, find_user, plan, user_url};
use crate::console::format::counted;
use crate::console::{Confirmation, Console, Frame, PageRequest, Result, Section, render};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path, Query};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::sync::Arc;
use tidelog_client::{AclBinding, AclBindingFilter};
use tidelog_ops::plan::access::AccessChange;
use tidelog_ops::plan::{Effect, Plan};

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/access/users/{name}/remove", get(preview).post(remove))
}

#[derive(Deserialize)]
struct DeleteForm {
    /// A checkbox: present only if checked.
    with_rules: Option<String>,
    #[serde(flatten)]
    confirmation: Confirmation,
}

#[derive(Template)]
#[template(path = "access_delete_user.html")]
struct Page {
    frame: Frame,
    tab: Tab,
    name: String,
    /// The number of ACLs that are deleted too.
    acls: usize,
    plan: Plan,
}

/// The plan, and the ACLs that are deleted too.
async fn planned(
    request: &PageRequest,
    name: &str,
    form: &DeleteForm,
) -> Result<(Plan, Vec<AclBinding>)> {
    let admin = request.admin().await?;
    let users = [find_user(&admin, name).await?.name];
    let acls = match form.with_rules {
        Some(_) => find_acls(&admin, &acl_filter(name)).await?,
        None => None,
    };
    let acls = acls.unwrap_or_default();
    let change = AccessChange {
        removed_users: &users,
        removed_acls: &acls,
        ..AccessChange::default()
    };
    let mut plan = plan(request, change).await?;
    if !acls.is_empty() {
        let text = format!("the user also loses {}", counted(acls.len(), "ACL"));
        plan.push(Effect::harm("acls-deleted", text).of(BTreeSet::from_iter(&acls)));
    }
    Ok((plan, acls))
}

async fn preview(
    request: PageRequest,
    Path(name): Path<String>,
    Query(form): Query<DeleteForm>,
) -> Result<Response> {
    let (plan, acls) = planned(&request, &name, &form).await?;
    let page = Page {
        frame: request.frame(Section::Access, format!("Delete {name}")),
        tab: Tab::Users,
        name,
        acls: acls.len(),
        plan,
    };
    render(&request, &page)
}

async fn remove(
    request: PageRequest,
    Path(name): Path<String>,
    Form(form): Form<DeleteForm>,
) -> Result<Response> {
    const LIST: &str = "/ui/access/users";
    let (plan, acls) = planned(&request, &name, &form).await?;
    if let Err(reason) = form.confirmation.check(&plan, &name) {
        let option = form.with_rules.map_or("", |_| "?with_rules=on");
        let url = format!("{}/remove{option}", user_url(&name));
        return Ok(request.redirect_failure(&url, reason));
    }
    let admin = request.admin().await?;
    if let Err(error) = admin.delete_user(&name).await {
        return Ok(request.redirect_error(LIST, &error));
    }
    let done = format!("Deleted user {name}.");
    if acls.is_empty() {
        return Ok(request.redirect_success(LIST, done));
    }
    let filters = Vec::from_iter(acls.iter().map(AclBindingFilter::from));
    Ok(match admin.delete_acls(&filters).await {
        Ok(removed) => {
            let text = format!("{done} {} deleted.", counted(removed.len(), "ACL"));
            request.redirect_success(LIST, text)
        }
        Err(error) => {
            let outcome = match error.is_outcome_unknown() {
                true => "It is unknown whether its ACLs were deleted",
                false => "Its ACLs were not deleted",
            };
            request.redirect_failure(LIST, format!("{done} {outcome}: {error}."))
        }
    })
}
