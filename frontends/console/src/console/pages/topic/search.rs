//! Searches the messages of a topic. Hits and progress are streamed into the page; closing the page
//! cancels the search.

use super::messages::{Rights, one_partition, silent, told};
use super::{About, Tab};
use crate::console::amounts::{counted, size};
use crate::console::records::cursor::Way;
use crate::console::records::filter::{Filter, Kind};
use crate::console::records::row::Row;
use crate::console::records::search::{Budget, End, Search};
use crate::console::records::spans::{self, marks};
use crate::console::records::walk::OfTopic;
use crate::console::time::Moment;
use crate::console::{Console, Frame, Notice, Result, Section, Trouble, Visit, encoded, render};
use askama::Template;
use axum::body::Body;
use axum::extract::{Path, Query};
use axum::http::StatusCode;
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use futures_util::stream;
use serde::Deserialize;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum number of concurrent searches per broker.
const SEARCHES_MAX: usize = 4;
const BUDGET: Budget = Budget {
    time: Duration::from_secs(10),
    bytes: 256 << 20,
    hits: 100,
};
/// Minimum interval between progress updates.
const TELL_EVERY: Duration = Duration::from_millis(400);
/// The marker where hits are inserted into the page. User text cannot contain it, because that is
/// escaped.
const HITS: &str = "<!--hits-->";

pub fn routes() -> Router<Arc<Console>> {
    let turns = Arc::new(Semaphore::new(SEARCHES_MAX));
    Router::new()
        .route("/ui/topics/{topic}/search", get(search))
        .layer(Extension(turns))
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Asked {
    find: String,
    kind: Kind,
    /// Checkboxes for the parts to search; if none is checked, all are searched.
    keys: String,
    values: String,
    headers: String,
    partition: String,
    from: String,
    until: String,
    /// `oldest` searches from the oldest message.
    order: String,
    /// The offsets at which a previous search stopped.
    marks: String,
}

impl Asked {
    fn way(&self) -> Way {
        if self.order == "oldest" {
            Way::On
        } else {
            Way::Back
        }
    }

    fn is_ticked(&self, tick: &str) -> bool {
        let none = [&self.keys, &self.values, &self.headers];
        !tick.is_empty() || none.iter().all(|tick| tick.is_empty())
    }

    /// Whether the options leave out part of the topic.
    fn is_narrowed(&self) -> bool {
        let bounds = [&self.partition, &self.from, &self.until];
        let parts = [&self.keys, &self.values, &self.headers];
        bounds.iter().any(|bound| !bound.is_empty()) || !parts.iter().all(|t| self.is_ticked(t))
    }

    fn filter(&self) -> Result<Filter, String> {
        let mut filter = Filter::new(self.kind, &self.find)?;
        filter.in_keys = self.is_ticked(&self.keys);
        filter.in_values = self.is_ticked(&self.values);
        filter.in_headers = self.is_ticked(&self.headers);
        Ok(filter)
    }

    /// The URL of this search, without resume offsets.
    fn address(&self, topic: &About) -> String {
        let text = [
            ("find", &self.find),
            ("keys", &self.keys),
            ("values", &self.values),
            ("headers", &self.headers),
            ("partition", &self.partition),
            ("from", &self.from),
            ("until", &self.until),
            ("order", &self.order),
        ];
        let text = text.iter().filter(|(_, value)| !value.is_empty());
        let text = text.map(|(name, value)| format!("&{name}={}", encoded(value)));
        let text: String = text.collect();
        format!("{}/search?kind={}{text}", topic.address(), self.kind.word())
    }
}

#[derive(Template)]
#[template(path = "topic_search.html")]
struct Page {
    frame: Frame,
    topic: About,
    asked: Asked,
    /// Whether results are streamed in at [`HITS`].
    is_running: bool,
}

#[derive(Template)]
#[template(path = "topic_search_hits.html")]
struct Hits<'a> {
    address: &'a str,
    rows: Vec<Row>,
}

/// The progress or outcome of a search. Only the last one streamed is visible.
#[derive(Template)]
#[template(path = "topic_search_state.html")]
struct State {
    text: String,
    failed: Vec<String>,
    /// The URL that continues the search.
    rest: Option<String>,
}

async fn search(
    visit: Visit,
    Extension(turns): Extension<Arc<Semaphore>>,
    Path(name): Path<String>,
    Query(asked): Query<Asked>,
) -> Result<Response> {
    let topic = About::of(&visit, &name, Tab::Messages).await?;
    if !Rights::of(&visit, &name).read {
        let reason = "You are not authorized to read the messages of this topic.";
        return Err(Trouble::Refused(reason.to_owned()));
    }
    let mut frame = visit.frame(Section::Topics, format!("Search in {name}"));
    let mut begun = None;
    if !asked.find.is_empty() {
        match begin(&visit, &topic, &asked).await? {
            Ok(search) => begun = Some(search),
            Err(text) => frame.notice = Some(bad(text)),
        }
    }
    let mut status = StatusCode::OK;
    let turn = turns.try_acquire_owned().ok();
    if begun.is_some() && turn.is_none() {
        let text = format!(
            "This broker is already running the maximum of {SEARCHES_MAX} searches. Try again \
             in a moment."
        );
        frame.notice = Some(bad(text));
        status = StatusCode::SERVICE_UNAVAILABLE;
    }
    let (base, address) = (asked.address(&topic), topic.address());
    let running = begun.zip(turn);
    let page = Page {
        frame,
        topic,
        asked,
        is_running: running.is_some(),
    };
    let Some(((search, silent), turn)) = running else {
        return Ok((status, render(&visit, &page)?).into_response());
    };
    let text = page.render().map_err(|e| Trouble::Failed(e.to_string()))?;
    let (head, foot) = text.split_once(HITS).unwrap_or((&text, ""));
    let running = Running {
        search,
        silent,
        _turn: turn,
        address,
        base,
        head: Some(head.to_owned()),
        foot: Some(foot.to_owned()),
        told: Instant::now(),
    };
    let pieces = stream::unfold(running, |mut running| async {
        let piece = running.next().await?;
        Some((Ok::<_, Infallible>(piece), running))
    });
    Ok(Html(Body::from_stream(pieces)).into_response())
}

fn bad(text: String) -> Notice {
    Notice {
        is_good: false,
        text,
    }
}

/// Starts the search and describes the partitions that it omits, or returns a message if the query
/// is invalid.
async fn begin(
    visit: &Visit,
    topic: &About,
    asked: &Asked,
) -> Result<Result<(Search, Option<String>), String>> {
    let filter = match asked.filter() {
        Ok(filter) => filter,
        Err(reason) => return Ok(Err(reason)),
    };
    let admin = visit.admin().await?;
    let partition = one_partition(&asked.partition)?;
    let mut spans = spans::all(&admin, &topic.info, &topic.contents, partition).await?;
    let silent = silent(&topic.info, &spans, partition);
    let all = spans.clone();
    for (text, way) in [(&asked.from, Way::On), (&asked.until, Way::Back)] {
        if text.trim().is_empty() {
            continue;
        }
        match spans::find(&admin, topic.name(), &all, text).await? {
            Ok(offsets) => spans = spans::beyond(&spans, &offsets, way),
            Err(reason) => return Ok(Err(reason)),
        }
    }
    if !asked.marks.is_empty() {
        spans = spans::beyond(&spans, &spans::read_marks(&asked.marks), asked.way());
    }
    let log = OfTopic {
        admin,
        name: topic.name().to_owned(),
    };
    let search = Search::new(Arc::new(log), filter, asked.way(), &spans, BUDGET);
    Ok(Ok((search, silent)))
}

/// A page that is being streamed.
struct Running {
    search: Search,
    /// A description of the omitted partitions.
    silent: Option<String>,
    _turn: OwnedSemaphorePermit,
    /// The URL of the topic.
    address: String,
    /// The URL of this search.
    base: String,
    head: Option<String>,
    foot: Option<String>,
    /// When progress was last reported.
    told: Instant,
}

impl Running {
    /// The next chunk of the page.
    async fn next(&mut self) -> Option<String> {
        if let Some(head) = self.head.take() {
            return Some(head + &self.state(None));
        }
        self.foot.as_ref()?;
        loop {
            if let Some(end) = self.search.end() {
                let summary = self.state(Some(Ok(end)));
                return Some(summary + &self.foot.take()?);
            }
            let found = match self.search.step().await {
                Ok(found) => found,
                Err(error) => {
                    let summary = self.state(Some(Err(error)));
                    return Some(summary + &self.foot.take()?);
                }
            };
            if found.is_empty() && self.told.elapsed() < TELL_EVERY {
                continue;
            }
            self.told = Instant::now();
            let rows = found
                .into_iter()
                .map(|(found, hit)| Row::of_hit(&found, hit));
            let hits = Hits {
                address: &self.address,
                rows: rows.collect(),
            };
            return Some(hits.render().unwrap_or_default() + &self.state(None));
        }
    }

    /// Renders the progress, or the outcome once the search has ended.
    fn state(&self, end: Option<tidelog_client::Result<End>>) -> String {
        let progress = self.search.progress();
        let read = format!(
            "{} in {} ({})",
            counted(progress.hits, "hit"),
            counted(progress.records, "message"),
            size(progress.bytes)
        );
        let until = progress.time_ms.filter(|ms| *ms >= 0);
        let until = until.map_or_else(String::new, |ms| {
            format!(", at {}", Moment::of_ms(ms).text())
        });
        let percent = progress.percent;
        let goes_on = matches!(end, Some(Ok(End::Time | End::Bytes | End::Hits)));
        let text = match end {
            None => format!("Searching: {read}, {percent} %{until}"),
            Some(Ok(End::All)) if self.silent.is_none() && self.search.failed.is_empty() => {
                format!("Done: {read}. All committed messages in the range were searched.")
            }
            Some(Ok(End::All)) => format!("Incomplete: {read}."),
            Some(Ok(End::Hits)) => format!("{read}, {percent} %{until}. There may be more."),
            Some(Ok(End::Time | End::Bytes)) => {
                format!(
                    "{read}, {percent} %{until}. The search reached its limit; more messages remain."
                )
            }
            Some(Err(error)) => format!("{read}. The search failed: {error}"),
        };
        let silent = self.silent.clone().into_iter();
        let state = State {
            text,
            failed: silent.chain(told(&self.search.failed)).collect(),
            rest: goes_on.then(|| format!("{}&marks={}", self.base, marks(self.search.marks()))),
        };
        state.render().unwrap_or_default()
    }
}
