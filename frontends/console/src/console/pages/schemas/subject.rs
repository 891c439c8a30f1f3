//! One version of a subject, with the subject's settings and its other versions.

use super::view::SchemaView;
use super::{blocking, find_version, or_not_found, subject_url};
use crate::console::{Console, Frame, PageRequest, Pagination, Result, Section, render};
use askama::Template;
use axum::Router;
use axum::extract::Query;
use axum::response::Response;
use axum::routing::get;
use futures_util::future::try_join4;
use serde::Deserialize;
use std::sync::Arc;
use tidelog_client::schemas::{self, Deleted, Registry, Version};

/// Maximum number of referencing schemas that are linked.
const REFERRERS_MAX: usize = 100;

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/schemas/subject", get(show))
}

#[derive(Deserialize)]
struct SubjectQuery {
    name: String,
    version: Option<i32>,
    /// The page of the list of versions.
    page: Option<usize>,
}

#[derive(Template)]
#[template(path = "schema_subject.html")]
struct Page {
    frame: Frame,
    name: String,
    url: String,
    version: i32,
    id: i32,
    is_deleted: bool,
    /// The version before this one.
    previous: Option<i32>,
    schema: SchemaView,
    compatibility: String,
    mode: String,
    /// The ids of the schemas that reference this version.
    referrers: Vec<i32>,
    omitted_referrers: usize,
    /// Newest first.
    versions: Vec<i32>,
    pagination: Pagination,
}

async fn show(request: PageRequest, Query(query): Query<SubjectQuery>) -> Result<Response> {
    let (registry, name) = (request.registry()?, query.name);
    let found = find_version(&registry, &name, query.version).await?;
    let (version, id) = (found.version, found.id);
    let details = try_join4(
        live_versions(&registry, &name),
        registry.referenced_by(&name, Version::Number(version)),
        compatibility(&registry, &name),
        mode(&registry, &name),
    );
    let details = details.await;
    let (versions, mut referrers, compatibility, mode) =
        details.map_err(or_not_found(format!("subject {name}")))?;
    let omitted_referrers = referrers.len().saturating_sub(REFERRERS_MAX);
    referrers.truncate(REFERRERS_MAX);
    let url = subject_url(&name);
    let base = format!("{url}&version={version}&");
    let pagination = Pagination::new(versions.len(), query.page, base);
    let page = Page {
        frame: request.frame(Section::Schemas, &name),
        schema: blocking(move || SchemaView::of(found.definition)).await?,
        is_deleted: !versions.contains(&version),
        previous: versions.iter().copied().rfind(|other| *other < version),
        versions: pagination.select(versions.into_iter().rev()),
        name,
        url,
        version,
        id,
        compatibility,
        mode,
        referrers,
        omitted_referrers,
        pagination,
    };
    render(&request, &page)
}

/// Empty if the whole subject is soft-deleted.
async fn live_versions(registry: &Registry, subject: &str) -> schemas::Result<Vec<i32>> {
    match registry.versions(subject, Deleted::Exclude).await {
        Err(error) if error.is_not_found() => Ok(Vec::new()),
        versions => versions,
    }
}

async fn compatibility(registry: &Registry, subject: &str) -> schemas::Result<String> {
    let own = registry.config(Some(subject)).await?;
    if let Some(level) = own.and_then(|config| config.compatibility) {
        return Ok(level.to_string());
    }
    let global = registry.config(None).await?;
    Ok(inherited(global.and_then(|config| config.compatibility)))
}

async fn mode(registry: &Registry, subject: &str) -> schemas::Result<String> {
    Ok(match registry.mode(Some(subject)).await? {
        Some(mode) => mode.to_string(),
        None => inherited(registry.mode(None).await?),
    })
}

fn inherited(global: Option<impl std::fmt::Display>) -> String {
    global.map_or_else(|| "default".to_owned(), |value| format!("{value} (global)"))
}
