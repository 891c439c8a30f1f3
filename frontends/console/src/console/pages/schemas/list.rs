//! The subjects that the user may see.

use super::{blocking, subject_url};
use crate::console::format::counted;
use crate::console::registry::format_name;
use crate::console::{Console, Frame, PageRequest, Pagination, Result, Section, encoded, render};
use askama::Template;
use axum::Router;
use axum::extract::Query;
use axum::response::Response;
use axum::routing::get;
use futures_util::future::join_all;
use serde::Deserialize;
use std::sync::Arc;
use tidelog_client::schemas::{Deleted, Registry, Version};

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/schemas", get(list))
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct ListQuery {
    find: String,
    page: Option<usize>,
}

struct Latest {
    format: &'static str,
    version: i32,
    id: i32,
}

struct Row {
    name: String,
    url: String,
    /// `None` if the subject has just been deleted.
    latest: Option<Latest>,
}

impl Row {
    async fn of(registry: &Registry, name: String) -> Row {
        let latest = registry.version(&name, Version::Latest, Deleted::Exclude);
        Row {
            latest: latest.await.ok().map(|latest| Latest {
                format: format_name(latest.definition.format),
                version: latest.version,
                id: latest.id,
            }),
            url: subject_url(&name),
            name,
        }
    }
}

#[derive(Template)]
#[template(path = "schemas.html")]
struct Page {
    frame: Frame,
    find: String,
    rows: Vec<Row>,
    pagination: Pagination,
}

async fn list(request: PageRequest, Query(query): Query<ListQuery>) -> Result<Response> {
    let registry = request.registry()?;
    let names = registry.subjects(Deleted::Exclude).await?;
    let find = query.find.clone();
    let (names, pagination) = blocking(move || select(names, &query)).await?;
    let rows = join_all(names.into_iter().map(|name| Row::of(&registry, name))).await;
    let page = Page {
        frame: request.frame(Section::Schemas, "Schemas"),
        find,
        rows,
        pagination,
    };
    render(&request, &page)
}

/// The names on the requested page.
fn select(mut names: Vec<String>, query: &ListQuery) -> (Vec<String>, Pagination) {
    let search = query.find.trim().to_lowercase();
    names.retain(|name| name.to_lowercase().contains(&search));
    let base = format!("/ui/schemas?find={}&", encoded(&query.find));
    let pagination = Pagination::new(names.len(), query.page, base);
    (pagination.select(names), pagination)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subjects_are_filtered_before_they_are_paginated() {
        let names = (0..100_000).map(|n| format!("{}/{n}", ["Even", "odd"][n % 2]));
        let query = ListQuery {
            find: "EVEN/".to_owned(),
            page: Some(2),
        };
        let (names, pagination) = select(names.collect(), &query);
        assert_eq!((&*names[0], pagination.total), ("Even/100", 50_000));
        assert_eq!(pagination.base, "/ui/schemas?find=EVEN%2F&");
    }
}
