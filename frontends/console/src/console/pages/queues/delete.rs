//! Deletes a declared queue, after a preview. A plain share group is deleted like any other group.

use super::{QueueHeader, Tab, url};
use crate::console::{
    Confirmation, Console, Frame, PageRequest, Preview, Result, Section, refusal, render,
};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path};
use axum::response::{IntoResponse as _, Redirect, Response};
use axum::routing::get;
use std::sync::Arc;
use tidelog_client::QueueDeletion;
use tidelog_ops::plan::queue::{QueueChange, plan};

const CONDITIONS: QueueDeletion = QueueDeletion {
    if_empty: false,
    if_unused: false,
};

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/queues/{queue}/delete", get(preview).post(delete))
}

#[derive(Template)]
#[template(path = "queue_delete.html")]
struct Page {
    frame: Frame,
    queue: QueueHeader,
    preview: Preview,
}

async fn preview(request: PageRequest, Path(name): Path<String>) -> Result<Response> {
    let queue = QueueHeader::of(&request, &name, Tab::Overview).await?;
    if queue.declared.is_none() {
        return Ok(Redirect::to(&format!("{}/delete", queue.group_url())).into_response());
    }
    let admin = request.admin().await?;
    let page = Page {
        frame: request.frame(Section::Queues, format!("Delete {name}")),
        preview: plan(&admin, &name, QueueChange::Delete(CONDITIONS))
            .await
            .map_err(refusal),
        queue,
    };
    render(&request, &page)
}

async fn delete(
    request: PageRequest,
    Path(name): Path<String>,
    Form(form): Form<Confirmation>,
) -> Result<Response> {
    let admin = request.admin().await?;
    if let Err(reason) = form.accept(
        plan(&admin, &name, QueueChange::Delete(CONDITIONS)).await,
        &name,
    ) {
        return Ok(request.redirect_failure(&format!("{}/delete", url(&name)), reason));
    }
    Ok(match admin.delete_queue(&name, CONDITIONS).await {
        Ok(_) => request.redirect_success("/ui/queues", format!("Deleted queue {name}.")),
        Err(error) => request.redirect_error("/ui/queues", &error),
    })
}
