//! The schema with an id or a GUID, as records name it.

use super::view::SchemaView;
use super::{blocking, or_not_found};
use crate::console::{Console, Frame, PageError, PageRequest, Pagination, Result, Section, render};
use askama::Template;
use axum::Router;
use axum::extract::{Path, Query};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::sync::Arc;
use tidelog_client::schemas::{Guid, SchemaId};

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/schemas/ids/{id}", get(show))
}

#[derive(Deserialize)]
struct PageQuery {
    page: Option<usize>,
}

#[derive(Template)]
#[template(path = "schema_id.html")]
struct Page {
    frame: Frame,
    schema: SchemaView,
    /// The subjects and versions that have the schema. The API lists none for a GUID.
    holders: Vec<(String, i32)>,
    pagination: Pagination,
}

async fn show(
    request: PageRequest,
    Path(text): Path<String>,
    Query(query): Query<PageQuery>,
) -> Result<Response> {
    let registry = request.registry()?;
    let what = format!("schema {text}");
    let guid = Guid::parse(&text).map(SchemaId::Guid);
    let Some(id) = guid.or_else(|| text.parse().ok().map(SchemaId::Id)) else {
        return Err(PageError::NotFound(what));
    };
    let definition = registry.definition(id).await.map_err(or_not_found(what))?;
    let holders = match id {
        SchemaId::Id(id) => registry.versions_with_id(id).await?,
        SchemaId::Guid(_) => Vec::new(),
    };
    let pagination = Pagination::new(holders.len(), query.page, format!("/ui/schemas/ids/{id}?"));
    let page = Page {
        frame: request.frame(Section::Schemas, format!("Schema {id}")),
        schema: blocking(move || SchemaView::of(definition)).await?,
        holders: pagination.select(holders),
        pagination,
    };
    render(&request, &page)
}
