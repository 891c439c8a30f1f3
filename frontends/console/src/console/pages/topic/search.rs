//! Searches the messages of a topic. Hits and progress are streamed into the page; closing the page
//! cancels the search.

use super::messages::{TopicPermissions, describe_failures, describe_missing, parse_partition};
use super::{Tab, TopicHeader};
use crate::console::format::{counted, size};
use crate::console::pages::{SearchPermits, too_many_searches};
use crate::console::records::cursor::Direction;
use crate::console::records::decode::Decoder;
use crate::console::records::filter::{Filter, Kind};
use crate::console::records::merge::TopicLog;
use crate::console::records::row::Row;
use crate::console::records::search::{Budget, Search, StopReason};
use crate::console::records::spans::{self, marks};
use crate::console::time::Moment;
use crate::console::{
    Console, Frame, Notice, PageError, PageRequest, Result, Section, encoded, render,
};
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
use tokio::sync::OwnedSemaphorePermit;

const BUDGET: Budget = Budget {
    time: Duration::from_secs(10),
    bytes: 256 << 20,
    hits: 100,
};
/// Minimum interval between progress updates.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(400);
/// The marker where hits are inserted into the page. User text cannot contain it, because that is
/// escaped.
const HITS: &str = "<!--hits-->";

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/topics/{topic}/search", get(search))
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct SearchQuery {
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

impl SearchQuery {
    fn direction(&self) -> Direction {
        if self.order == "oldest" {
            Direction::Forward
        } else {
            Direction::Backward
        }
    }

    fn is_checked(&self, checkbox: &str) -> bool {
        let none = [&self.keys, &self.values, &self.headers];
        !checkbox.is_empty() || none.iter().all(|checkbox| checkbox.is_empty())
    }

    /// Whether the options leave out part of the topic.
    fn is_narrowed(&self) -> bool {
        let bounds = [&self.partition, &self.from, &self.until];
        let parts = [&self.keys, &self.values, &self.headers];
        bounds.iter().any(|bound| !bound.is_empty()) || !parts.iter().all(|t| self.is_checked(t))
    }

    fn filter(&self) -> Result<Filter, String> {
        let mut filter = Filter::new(self.kind, &self.find)?;
        filter.in_keys = self.is_checked(&self.keys);
        filter.in_values = self.is_checked(&self.values);
        filter.in_headers = self.is_checked(&self.headers);
        Ok(filter)
    }

    /// The URL of this search, without resume offsets.
    fn url(&self, topic: &TopicHeader) -> String {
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
        format!("{}/search?kind={}{text}", topic.url(), self.kind.word())
    }
}

#[derive(Template)]
#[template(path = "topic_search.html")]
struct Page {
    frame: Frame,
    topic: TopicHeader,
    query: SearchQuery,
    /// Whether results are streamed in at [`HITS`].
    is_running: bool,
}

#[derive(Template)]
#[template(path = "topic_search_hits.html")]
struct Hits<'a> {
    url: &'a str,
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
    request: PageRequest,
    Extension(SearchPermits(permits)): Extension<SearchPermits>,
    Path(name): Path<String>,
    Query(query): Query<SearchQuery>,
) -> Result<Response> {
    let topic = TopicHeader::of(&request, &name, Tab::Messages).await?;
    if !TopicPermissions::of(&request, &name).read {
        let reason = "You are not authorized to read the messages of this topic.";
        return Err(PageError::Rejected(reason.to_owned()));
    }
    let mut frame = request.frame(Section::Topics, format!("Search in {name}"));
    let mut begun = None;
    if !query.find.is_empty() {
        match begin(&request, &topic, &query).await? {
            Ok(search) => begun = Some(search),
            Err(text) => frame.notice = Some(error_notice(text)),
        }
    }
    let mut status = StatusCode::OK;
    let permit = permits.try_acquire_owned().ok();
    if begun.is_some() && permit.is_none() {
        frame.notice = Some(error_notice(too_many_searches()));
        status = StatusCode::SERVICE_UNAVAILABLE;
    }
    let (base, url) = (query.url(&topic), topic.url());
    let running = begun.zip(permit);
    let page = Page {
        frame,
        topic,
        query,
        is_running: running.is_some(),
    };
    let Some(((search, omitted), permit)) = running else {
        return Ok((status, render(&request, &page)?).into_response());
    };
    let text = page
        .render()
        .map_err(|e| PageError::Failed(e.to_string()))?;
    let (head, foot) = text.split_once(HITS).unwrap_or((&text, ""));
    let running = Running {
        search,
        omitted,
        _permit: permit,
        url,
        base,
        head: Some(head.to_owned()),
        foot: Some(foot.to_owned()),
        last_report: Instant::now(),
    };
    let chunks = stream::unfold(running, |mut running| async {
        let chunk = running.next().await?;
        Some((Ok::<_, Infallible>(chunk), running))
    });
    Ok(Html(Body::from_stream(chunks)).into_response())
}

fn error_notice(text: String) -> Notice {
    Notice {
        is_success: false,
        text,
    }
}

/// Starts the search and describes the partitions that it omits, or returns a message if the query
/// is invalid.
async fn begin(
    request: &PageRequest,
    topic: &TopicHeader,
    query: &SearchQuery,
) -> Result<Result<(Search, Option<String>), String>> {
    let filter = match query.filter() {
        Ok(filter) => filter,
        Err(reason) => return Ok(Err(reason)),
    };
    let admin = request.admin().await?;
    let partition = parse_partition(&query.partition)?;
    let mut spans = spans::all(&admin, &topic.info, &topic.contents, partition).await?;
    let omitted = describe_missing(&topic.info, &spans, partition);
    let all = spans.clone();
    for (text, direction) in [
        (&query.from, Direction::Forward),
        (&query.until, Direction::Backward),
    ] {
        if text.trim().is_empty() {
            continue;
        }
        match spans::find(&admin, topic.name(), &all, text).await? {
            Ok(offsets) => spans = spans::beyond(&spans, &offsets, direction),
            Err(reason) => return Ok(Err(reason)),
        }
    }
    if !query.marks.is_empty() {
        spans = spans::beyond(&spans, &spans::read_marks(&query.marks), query.direction());
    }
    let log = TopicLog {
        admin,
        name: topic.name().to_owned(),
    };
    let decoder = Decoder::of(request);
    let search = Search::new(
        Arc::new(log),
        filter,
        decoder,
        query.direction(),
        &spans,
        BUDGET,
    );
    Ok(Ok((search, omitted)))
}

/// A page that is being streamed.
struct Running {
    search: Search,
    /// A description of the omitted partitions.
    omitted: Option<String>,
    _permit: OwnedSemaphorePermit,
    /// The URL of the topic.
    url: String,
    /// The URL of this search.
    base: String,
    head: Option<String>,
    foot: Option<String>,
    /// When progress was last reported.
    last_report: Instant,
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
            if found.is_empty() && self.last_report.elapsed() < PROGRESS_INTERVAL {
                continue;
            }
            self.last_report = Instant::now();
            let hits = Hits {
                url: &self.url,
                rows: found,
            };
            return Some(hits.render().unwrap_or_default() + &self.state(None));
        }
    }

    /// Renders the progress, or the outcome once the search has ended.
    fn state(&self, end: Option<tidelog_client::Result<StopReason>>) -> String {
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
        let can_continue = matches!(
            end,
            Some(Ok(StopReason::Time | StopReason::Bytes | StopReason::Hits))
        );
        let text = match end {
            None => format!("Searching: {read}, {percent} %{until}"),
            Some(Ok(StopReason::All))
                if self.omitted.is_none() && self.search.failed.is_empty() =>
            {
                format!("Done: {read}. All committed messages in the range were searched.")
            }
            Some(Ok(StopReason::All)) => format!("Incomplete: {read}."),
            Some(Ok(StopReason::Hits)) => format!("{read}, {percent} %{until}. There may be more."),
            Some(Ok(StopReason::Time | StopReason::Bytes)) => {
                format!(
                    "{read}, {percent} %{until}. The search reached its limit; more messages remain."
                )
            }
            Some(Err(error)) => format!("{read}. The search failed: {error}"),
        };
        let undecoded = (progress.undecoded > 0).then(|| {
            let messages = counted(progress.undecoded, "message");
            format!("Searched as bytes, because decoding failed: {messages}.")
        });
        let omitted = self.omitted.clone().into_iter().chain(undecoded);
        let state = State {
            text,
            failed: omitted
                .chain(describe_failures(&self.search.failed))
                .collect(),
            rest: can_continue
                .then(|| format!("{}&marks={}", self.base, marks(self.search.marks()))),
        };
        state.render().unwrap_or_default()
    }
}
