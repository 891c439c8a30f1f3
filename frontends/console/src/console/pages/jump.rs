//! Finds pages, topics and groups by a part of their name. Serves an HTML page, and JSON for the
//! command palette.

use crate::console::{Console, Frame, Result, Section, Trouble, Visit, encoded, render};
use askama::Template;
use axum::Router;
use axum::extract::Query;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::GroupListing;
use tidelog_ops::listing;
use tokio::time::timeout;

/// Maximum number of results, for topics and for groups separately.
const FOUND_MAX: usize = 8;
/// Listing groups queries all brokers; after this timeout the results omit groups.
const GROUPS_LIMIT: Duration = Duration::from_secs(3);

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/jump", get(find))
}

#[derive(Deserialize)]
struct Wanted {
    #[serde(default)]
    find: String,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
struct Found {
    kind: &'static str,
    name: String,
    place: String,
}

#[derive(Template)]
#[template(path = "jump.html")]
struct Page {
    frame: Frame,
    find: String,
    found: Vec<Found>,
    lacks_groups: bool,
}

async fn find(
    visit: Visit,
    Query(Wanted { find }): Query<Wanted>,
    asked: HeaderMap,
) -> Result<Response> {
    let wanted = find.trim().to_lowercase();
    let mut found = pages(&wanted);
    let mut lacks_groups = false;
    if !wanted.is_empty() {
        let topics = visit.console.house.topics(&visit.person);
        let topics = best(&wanted, topics.into_iter().map(|topic| topic.name));
        found.extend(topics.into_iter().map(|name| Found {
            place: format!("/ui/topics/{}", encoded(&name)),
            kind: "topic",
            name,
        }));
        let (listed, is_complete) = list_groups(&visit).await;
        lacks_groups = !is_complete;
        found.extend(groups(&listed, &wanted));
    }
    let accepted = asked.get(header::ACCEPT);
    if accepted.is_some_and(|accepted| accepted == "application/json") {
        let text = serde_json::to_string(&found);
        let text = text.map_err(|error| Trouble::Failed(error.to_string()))?;
        let headers = [
            (header::CONTENT_TYPE.as_str(), "application/json"),
            ("tidelog-incomplete", if lacks_groups { "1" } else { "0" }),
        ];
        return Ok((headers, text).into_response());
    }
    let frame = visit.frame(Section::None, "Go to");
    render(
        &visit,
        &Page {
            frame,
            find,
            found,
            lacks_groups,
        },
    )
}

/// The menu pages that match.
fn pages(wanted: &str) -> Vec<Found> {
    let pages = Section::MENU.iter();
    let pages = pages.filter(|(_, _, word)| word.to_lowercase().contains(wanted));
    let found = pages.map(|(_, place, word)| Found {
        kind: "page",
        name: (*word).to_owned(),
        place: (*place).to_owned(),
    });
    found.collect()
}

/// The groups and queues listed before the timeout, and whether the list is complete.
async fn list_groups(visit: &Visit) -> (Vec<GroupListing>, bool) {
    let listed = async { listing::groups(&*visit.admin().await.ok()?).await.ok() };
    match timeout(GROUPS_LIMIT, listed).await {
        Ok(Some((groups, gap))) => (groups, gap.is_none()),
        _ => (Vec::new(), false),
    }
}

fn groups(listed: &[GroupListing], wanted: &str) -> Vec<Found> {
    let is_queue = |name: &String| {
        let mut same = listed.iter().filter(|group| group.group_id == *name);
        same.any(|group| group.kind == "share")
    };
    let names = listed.iter().map(|group| group.group_id.clone());
    let found = best(wanted, names).into_iter().map(|name| {
        let (kind, section) = match is_queue(&name) {
            true => ("queue", "queues"),
            false => ("group", "groups"),
        };
        Found {
            place: format!("/ui/{section}/{}", encoded(&name)),
            kind,
            name,
        }
    });
    found.collect()
}

/// The best matches: the exact name, then names with that prefix, then names that contain it,
/// shorter names first.
fn best(wanted: &str, names: impl Iterator<Item = String>) -> Vec<String> {
    let rank = |name: String| {
        let at = name.to_lowercase().find(wanted)?;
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
    fn what_is_meant_most_likely_comes_first() {
        let names = ["reorders", "orders.dlq", "Orders", "payments", "b-orders"];
        let names = || names.into_iter().map(str::to_owned);
        assert_eq!(
            best("orders", names()),
            ["Orders", "orders.dlq", "b-orders", "reorders"]
        );
        assert!(best("invoices", names()).is_empty());
        let many = (0..1000).map(|number| format!("topic-{number}"));
        assert_eq!(best("topic", many).len(), FOUND_MAX);
    }

    #[test]
    fn pages_are_found_by_their_word() {
        let places = |wanted| {
            let pages = pages(wanted).into_iter();
            pages.map(|page| page.place).collect::<Vec<_>>()
        };
        assert_eq!(places("top"), ["/ui/topics"]);
        assert_eq!(places("").len(), Section::MENU.len());
    }
}
