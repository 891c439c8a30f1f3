//! The paginated list of queues.

use super::counts::Counts;
use super::dead_letters::pending;
use super::declared::DeclaredQueues;
use crate::console::format::counted;
use crate::console::pages::group_list::{GroupList, Kind, ListQuery, declared_name};
use crate::console::pages::topic::may_create;
use crate::console::{Console, Frame, PageRequest, Result, Section, render};
use askama::Template;
use axum::Router;
use axum::extract::Query;
use axum::response::Response;
use axum::routing::get;
use futures_util::{StreamExt as _, stream};
use std::sync::Arc;
use std::time::Duration;
use tidelog_ops::queue::QueueDescription;
use tidelog_values::problems::ObstacleCode;
use tokio::time::Instant;

/// The page waits at most this long for statistics.
const STATS_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of queues whose dead letters are counted concurrently.
const CONCURRENT_COUNTS: usize = 8;

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/queues", get(list))
}

struct Row {
    name: String,
    declared_name: Option<String>,
    /// `None` if the brokers did not respond in time.
    state: Option<QueueDescription>,
    dead_letters: String,
}

impl Row {
    /// Whether dead letters cannot be written, which blocks all later records.
    fn has_error(&self) -> bool {
        let mut queues = self.state.iter().flat_map(QueueDescription::queues);
        queues.any(|queue| queue.trouble.is_some())
            || self.has_obstacle(ObstacleCode::DeadLettersWait)
    }

    fn lacks_target(&self) -> bool {
        self.has_obstacle(ObstacleCode::MissingTarget)
    }

    fn has_obstacle(&self, code: ObstacleCode) -> bool {
        let declared = self
            .state
            .as_ref()
            .and_then(|state| state.declared.as_ref());
        declared.is_some_and(|queue| queue.obstacle(code).is_some())
    }
}

#[derive(Template)]
#[template(path = "queues.html")]
struct Page {
    frame: Frame,
    list: GroupList,
    rows: Vec<Row>,
    may_create: bool,
}

impl Page {
    fn is_incomplete(&self) -> bool {
        self.rows.iter().any(|row| row.state.is_none())
    }
}

async fn list(request: PageRequest, Query(query): Query<ListQuery>) -> Result<Response> {
    let admin = request.admin().await?;
    let mut declared = DeclaredQueues::of(&request);
    let (list, groups) = GroupList::load(&admin, Kind::Queues, query, &mut declared).await?;
    let names: Vec<String> = groups.into_iter().map(|group| group.group_id).collect();
    let deadline = Instant::now() + STATS_TIMEOUT;
    let counts = names
        .iter()
        .map(|name| pending(&request, (name, declared.get(name)), deadline));
    let counts = stream::iter(counts.collect::<Vec<_>>()).buffered(CONCURRENT_COUNTS);
    let (states, counts) = tokio::join!(
        declared.describe(&admin, &names, deadline),
        counts.collect::<Vec<String>>()
    );
    let rows = names.into_iter().zip(states).zip(counts);
    let rows = rows.map(|((name, state), dead_letters)| Row {
        declared_name: declared_name(&declared, &name).map(str::to_owned),
        name,
        state,
        dead_letters,
    });
    let page = Page {
        frame: request.frame(Section::Queues, "Queues"),
        list,
        rows: rows.collect(),
        may_create: may_create(&request),
    };
    render(&request, &page)
}
