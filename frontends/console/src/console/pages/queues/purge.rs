//! Discards the records of a declared queue that are not in flight, after a preview.

use super::{QueueHeader, Tab, url};
use crate::console::format::counted;
use crate::console::{
    Confirmation, Console, Frame, PageRequest, Preview, Result, Section, refusal, render,
};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path, Query};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::sync::Arc;
use tidelog_ops::plan::queue::{QueueChange, plan};

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/queues/{queue}/purge", get(preview).post(purge))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PurgeQuery {
    /// `yes` also discards the dead letters that wait for their target.
    dead_letters: String,
}

impl PurgeQuery {
    fn includes_dead_letters(&self) -> bool {
        self.dead_letters == "yes"
    }

    fn change(&self) -> QueueChange<'static> {
        QueueChange::Purge {
            includes_dead_letters: self.includes_dead_letters(),
        }
    }

    fn path(&self) -> &'static str {
        if self.includes_dead_letters() {
            "purge?dead_letters=yes"
        } else {
            "purge"
        }
    }
}

#[derive(Template)]
#[template(path = "queue_purge.html")]
struct Page {
    frame: Frame,
    queue: QueueHeader,
    query: PurgeQuery,
    preview: Preview,
}

impl Page {
    fn keeps_dead_letters(&self) -> bool {
        let mut effects = self.preview.iter().flat_map(|plan| &plan.effects);
        effects.any(|effect| effect.code == "dead-letters-kept")
    }
}

async fn preview(
    request: PageRequest,
    Path(name): Path<String>,
    Query(query): Query<PurgeQuery>,
) -> Result<Response> {
    let (queue, admin) = (
        QueueHeader::of(&request, &name, Tab::Overview).await?,
        request.admin().await?,
    );
    let page = Page {
        frame: request.frame(Section::Queues, format!("Purge {name}")),
        preview: plan(&admin, &name, query.change()).await.map_err(refusal),
        queue,
        query,
    };
    render(&request, &page)
}

async fn purge(
    request: PageRequest,
    Path(name): Path<String>,
    Query(query): Query<PurgeQuery>,
    Form(form): Form<Confirmation>,
) -> Result<Response> {
    let (admin, url) = (request.admin().await?, url(&name));
    if let Err(reason) = form.accept(plan(&admin, &name, query.change()).await, &name) {
        return Ok(request.redirect_failure(&format!("{url}/{}", query.path()), reason));
    }
    let purged = match query.includes_dead_letters() {
        true => admin.purge_queue_with_dead_letters(&name).await,
        false => admin.purge_queue(&name).await,
    };
    Ok(match purged {
        Ok(records) => request.redirect_success(
            &url,
            format!("Purged {} from {name}.", counted(records, "record")),
        ),
        Err(error) => request.redirect_error(&url, &error),
    })
}
