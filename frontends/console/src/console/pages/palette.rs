//! Finds pages, topics, groups and subjects by a part of their name. Serves an HTML page, and JSON for the
//! command palette.

use super::queues::declared::DeclaredQueues;
use super::schemas::subject_url;
use crate::console::{Console, Frame, PageError, PageRequest, Result, Section, encoded, render};
use askama::Template;
use axum::Router;
use axum::extract::Query;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures_util::future::join;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::GroupListing;
use tidelog_client::schemas::Deleted;
use tidelog_ops::listing;
use tokio::time::timeout;

/// Maximum number of results, for topics, groups and subjects separately.
const FOUND_MAX: usize = 8;
/// Listing groups queries all brokers; after this timeout the results omit groups.
const GROUPS_TIMEOUT: Duration = Duration::from_secs(3);
/// After this timeout the results omit subjects.
const SUBJECTS_TIMEOUT: Duration = Duration::from_secs(1);

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/jump", get(find))
}

#[derive(Deserialize)]
struct SearchQuery {
    #[serde(default)]
    find: String,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
struct SearchResult {
    kind: &'static str,
    name: String,
    #[serde(rename = "place")]
    url: String,
}

#[derive(Template)]
#[template(path = "palette.html")]
struct Page {
    frame: Frame,
    find: String,
    found: Vec<SearchResult>,
    lacks_groups: bool,
}

async fn find(
    request: PageRequest,
    Query(SearchQuery { find }): Query<SearchQuery>,
    request_headers: HeaderMap,
) -> Result<Response> {
    let search = find.trim().to_lowercase();
    let mut found = pages(&search, request.has_registry(), request.has_webhooks());
    let mut lacks_groups = false;
    if !search.is_empty() {
        let topics = request.console.broker.topics(&request.user);
        let topics = best_matches(&search, topics.into_iter().map(|topic| topic.name));
        found.extend(topics.into_iter().map(|name| SearchResult {
            url: format!("/ui/topics/{}", encoded(&name)),
            kind: "topic",
            name,
        }));
        let ((listed, is_complete), subjects) =
            join(list_groups(&request), subjects(&request, &search)).await;
        lacks_groups = !is_complete;
        found.extend(groups(&listed, &search));
        found.extend(subjects);
    }
    let accepted = request_headers.get(header::ACCEPT);
    if accepted.is_some_and(|accepted| accepted == "application/json") {
        let text = serde_json::to_string(&found);
        let text = text.map_err(|error| PageError::Failed(error.to_string()))?;
        let headers = [
            (header::CONTENT_TYPE.as_str(), "application/json"),
            ("tidelog-incomplete", if lacks_groups { "1" } else { "0" }),
        ];
        return Ok((headers, text).into_response());
    }
    let frame = request.frame(Section::None, "Go to");
    render(
        &request,
        &Page {
            frame,
            find,
            found,
            lacks_groups,
        },
    )
}

/// The menu pages that match.
fn pages(search: &str, has_registry: bool, has_webhooks: bool) -> Vec<SearchResult> {
    let pages = Section::menu(has_registry, has_webhooks);
    let pages = pages.filter(|(_, _, label)| label.to_lowercase().contains(search));
    let found = pages.map(|(_, url, label)| SearchResult {
        kind: "page",
        name: label.to_owned(),
        url: url.to_owned(),
    });
    found.collect()
}

async fn subjects(request: &PageRequest, search: &str) -> Vec<SearchResult> {
    let Ok(registry) = request.registry() else {
        return Vec::new();
    };
    let Ok(Ok(names)) = timeout(SUBJECTS_TIMEOUT, registry.subjects(Deleted::Exclude)).await else {
        return Vec::new();
    };
    let names = best_matches(search, names.into_iter()).into_iter();
    let found = names.map(|name| SearchResult {
        url: subject_url(&name),
        kind: "subject",
        name,
    });
    found.collect()
}

/// The groups and queues listed before the timeout, and whether the list is complete.
async fn list_groups(request: &PageRequest) -> (Vec<GroupListing>, bool) {
    let listed = async { listing::groups(&*request.admin().await.ok()?).await.ok() };
    match timeout(GROUPS_TIMEOUT, listed).await {
        Ok(Some((mut groups, gap))) => {
            DeclaredQueues::of(request).add_to(&mut groups);
            (groups, gap.is_none())
        }
        _ => (Vec::new(), false),
    }
}

fn groups(listed: &[GroupListing], search: &str) -> Vec<SearchResult> {
    let is_queue = |name: &String| {
        let mut same = listed.iter().filter(|group| group.group_id == *name);
        same.any(|group| group.kind == "share")
    };
    let names = listed.iter().map(|group| group.group_id.clone());
    let found = best_matches(search, names).into_iter().map(|name| {
        let (kind, section) = match is_queue(&name) {
            true => ("queue", "queues"),
            false => ("group", "groups"),
        };
        SearchResult {
            url: format!("/ui/{section}/{}", encoded(&name)),
            kind,
            name,
        }
    });
    found.collect()
}

/// The best matches: the exact name, then names with that prefix, then names that contain it,
/// shorter names first.
fn best_matches(search: &str, names: impl Iterator<Item = String>) -> Vec<String> {
    let rank = |name: String| {
        let at = name.to_lowercase().find(search)?;
        Some((at > 0, name.len(), name))
    };
    let mut found: Vec<_> = names.filter_map(rank).collect();
    found.sort_unstable();
    found.truncate(FOUND_MAX);
    found.into_iter().map(|(_, _, name)| name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_best_match_comes_first() {
        let names = ["reorders", "orders.dlq", "Orders", "payments", "b-orders"];
        let names = || names.into_iter().map(str::to_owned);
        assert_eq!(
            best_matches("orders", names()),
            ["Orders", "orders.dlq", "b-orders", "reorders"]
        );
        assert!(best_matches("invoices", names()).is_empty());
        let many = (0..1000).map(|number| format!("topic-{number}"));
        assert_eq!(best_matches("topic", many).len(), FOUND_MAX);
    }

    #[test]
    fn pages_are_found_by_their_label() {
        let urls = |search| {
            let pages = pages(search, true, false).into_iter();
            pages.map(|page| page.url).collect::<Vec<_>>()
        };
        assert_eq!(urls("top"), ["/ui/topics"]);
        assert_eq!(urls("").len(), 11);
        assert_eq!(urls("sche"), ["/ui/schemas"]);
        assert_eq!(pages("sche", false, true), []);
    }
}
