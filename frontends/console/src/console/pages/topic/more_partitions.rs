//! Adds partitions to a topic.

use super::{Tab, TopicHeader, url};
use crate::console::format::counted;
use crate::console::{Confirmation, Console, Frame, PageRequest, Result, Section, refusal, render};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path, Query};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::sync::Arc;
use tidelog_client::{Admin, TopicInfo};
use tidelog_ops::plan::{Plan, partitions};

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/topics/{topic}/partitions/more", get(preview).post(add))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PartitionsForm {
    /// The new total number of partitions.
    total: String,
    #[serde(flatten)]
    confirmation: Confirmation,
}

#[derive(Template)]
#[template(path = "topic_more_partitions.html")]
struct Page {
    frame: Frame,
    topic: TopicHeader,
    total: String,
    /// The requested total, once it is valid.
    planned: Option<(i32, Plan)>,
    failure: Option<String>,
}

async fn preview(
    request: PageRequest,
    Path(name): Path<String>,
    Query(form): Query<PartitionsForm>,
) -> Result<Response> {
    let topic = TopicHeader::of(&request, &name, Tab::Partitions).await?;
    let planned = match form.total.as_str() {
        "" => None,
        total => Some(plan(&*request.admin().await?, &topic.info, total).await),
    };
    let (planned, failure) = match planned.transpose() {
        Ok(planned) => (planned, None),
        Err(failure) => (None, Some(failure)),
    };
    let page = Page {
        frame: request.frame(Section::Topics, &name),
        topic,
        total: form.total,
        planned,
        failure,
    };
    render(&request, &page)
}

async fn plan(admin: &Admin, topic: &TopicInfo, total: &str) -> Result<(i32, Plan), String> {
    let number = total.trim().parse::<i32>();
    let number = number.map_err(|_| format!("“{total}” is not a number of partitions."))?;
    Ok((
        number,
        partitions::plan(admin, topic, number)
            .await
            .map_err(refusal)?,
    ))
}

async fn add(
    request: PageRequest,
    Path(name): Path<String>,
    Form(form): Form<PartitionsForm>,
) -> Result<Response> {
    let url = format!("{}/partitions", url(&name));
    let (topic, admin) = (super::find(&request, &name).await?, request.admin().await?);
    let planned = plan(&admin, &topic, &form.total).await;
    let total = match planned
        .and_then(|(total, plan)| form.confirmation.check(&plan, &name).map(|()| total))
    {
        Ok(total) => total,
        Err(failure) => return Ok(request.redirect_failure(&url, failure)),
    };
    let added = admin.add_partitions(&name, total).await;
    Ok(match added {
        Ok(()) => {
            let partitions = counted(i64::from(total), "partition");
            request.redirect_success(&url, format!("{name} now has {partitions}."))
        }
        Err(error) => request.redirect_error(&url, &error),
    })
}
