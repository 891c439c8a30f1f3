//! Deletes a group with its offsets.

use super::TargetGroup;
use crate::console::{
    Confirmation, Console, Frame, PageRequest, Preview, Result, encoded, refusal, render,
};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path};
use axum::response::Response;
use axum::routing::get;
use std::sync::Arc;
use tidelog_client::Admin;
use tidelog_ops::plan::{Plan, group};

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/groups/{group}/delete", get(confirm).post(delete))
}

#[derive(Template)]
#[template(path = "group_delete.html")]
struct Page {
    frame: Frame,
    group: TargetGroup,
    preview: Preview,
}

impl Page {
    fn label(&self) -> String {
        format!("Delete {}", self.group.word())
    }

    fn url(&self) -> String {
        format!("/ui/groups/{}", encoded(self.group.name()))
    }
}

async fn plan(admin: &Admin, target: &TargetGroup) -> tidelog_client::Result<Plan> {
    let partitions = Vec::from_iter(target.offsets.keys().cloned());
    let plan = group::deletion(admin, &target.description, &partitions).await?;
    // A group has no ID, so only its offsets tell it from an earlier one of the same name.
    Ok(plan.identified_by(&target.offsets))
}

async fn confirm(request: PageRequest, Path(name): Path<String>) -> Result<Response> {
    let (group, admin) = (
        TargetGroup::find(&request, &name).await?,
        request.admin().await?,
    );
    let frame = request.frame(group.section(), format!("Delete {name}"));
    let preview = plan(&admin, &group).await.map_err(refusal);
    render(
        &request,
        &Page {
            frame,
            group,
            preview,
        },
    )
}

async fn delete(
    request: PageRequest,
    Path(name): Path<String>,
    Form(form): Form<Confirmation>,
) -> Result<Response> {
    let (group, admin) = (
        TargetGroup::find(&request, &name).await?,
        request.admin().await?,
    );
    if let Err(reason) = form.accept(plan(&admin, &group).await, &name) {
        return Ok(
            request.redirect_failure(&format!("/ui/groups/{}/delete", encoded(&name)), reason)
        );
    }
    let deleted = admin.delete_group(&name).await;
    let list = format!("/ui/{}s", group.word());
    let text = format!("Deleted {} {name}.", group.word());
    Ok(group.respond(&request, deleted, (&list, text)))
}
