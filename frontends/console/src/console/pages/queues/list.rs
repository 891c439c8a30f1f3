//! The paginated list of queues.

use super::counts::Counts;
use super::letters::pending;
use crate::console::amounts::counted;
use crate::console::{Console, Frame, Result, Section, Visit, encoded, render};
use askama::Template;
use axum::Router;
use axum::extract::Query;
use axum::response::Response;
use axum::routing::get;
use futures_util::{StreamExt as _, stream};
use serde::Deserialize;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::GroupListing;
use tidelog_ops::SHARE;
use tidelog_ops::listing::{self, Gap};
use tidelog_ops::queue::{Known, known};
use tokio::time::{Instant, timeout_at};

const ROWS: usize = 50;
/// The page waits at most this long for statistics.
const FIGURES_LIMIT: Duration = Duration::from_secs(2);
/// The number of queues whose dead letters are counted concurrently.
const COUNTS_AT_ONCE: usize = 8;

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/queues", get(list))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Which {
    /// A substring of the name.
    find: String,
    /// The page number, from 1.
    page: Option<usize>,
}

impl Which {
    fn choose(&self, mut groups: Vec<GroupListing>) -> Vec<String> {
        let find = self.find.trim().to_lowercase();
        groups.retain(|g| g.kind == SHARE && g.group_id.to_lowercase().contains(&find));
        groups.into_iter().map(|group| group.group_id).collect()
    }
}

struct Row {
    name: String,
    /// `None` if the brokers did not respond in time.
    known: Option<Known>,
    dead_letters: String,
}

impl Row {
    /// Whether dead letters cannot be written, which blocks all later records.
    fn has_trouble(&self) -> bool {
        let mut queues = self.known.iter().flat_map(Known::queues);
        queues.any(|queue| queue.trouble.is_some())
    }
}

#[derive(Template)]
#[template(path = "queues.html")]
struct Page {
    frame: Frame,
    find: String,
    /// The URL prefix for pagination links.
    base: String,
    rows: Vec<Row>,
    gap: Option<Gap>,
    found: usize,
    page: usize,
    pages: usize,
}

impl Page {
    fn is_late(&self) -> bool {
        self.rows.iter().any(|row| row.known.is_none())
    }
}

async fn list(visit: Visit, Query(which): Query<Which>) -> Result<Response> {
    let admin = visit.admin().await?;
    let (groups, gap) = listing::groups(&admin).await?;
    let names = which.choose(groups);
    let found = names.len();
    let pages = found.div_ceil(ROWS).max(1);
    let page = which.page.unwrap_or(1).clamp(1, pages);
    let names: Vec<String> = names
        .into_iter()
        .skip((page - 1) * ROWS)
        .take(ROWS)
        .collect();
    let deadline = Instant::now() + FIGURES_LIMIT;
    let counts = names.iter().map(|name| pending(&visit, name, deadline));
    let counts = stream::iter(counts.collect::<Vec<_>>()).buffered(COUNTS_AT_ONCE);
    let (known, counts) = tokio::join!(
        timeout_at(deadline, known(&admin, &names)),
        counts.collect::<Vec<String>>()
    );
    let known = known.unwrap_or_default().into_iter();
    let known = known.filter_map(|(name, known)| Some((name, known.ok()?)));
    let mut known: HashMap<String, Known> = known.collect();
    let rows = names
        .into_iter()
        .zip(counts)
        .map(|(name, dead_letters)| Row {
            known: known.remove(&name),
            dead_letters,
            name,
        });
    let page = Page {
        frame: visit.frame(Section::Queues, "Queues"),
        base: format!("/ui/queues?find={}&", encoded(&which.find)),
        find: which.find,
        rows: rows.collect(),
        gap,
        found,
        page,
        pages,
    };
    render(&visit, &page)
}
