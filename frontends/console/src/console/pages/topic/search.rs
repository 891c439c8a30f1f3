//! Searches the messages of a topic. The page streams the progress and then the hits; closing it
//! cancels the search.

use super::messages::{
    TopicPermissions, describe_failures, describe_held_back, describe_missing, parse_partition,
};
use super::{Tab, TopicHeader};
use crate::console::format::{counted, size};
use crate::console::pages::{SearchPermits, too_many_searches};
use crate::console::records::cursor::Direction;
use crate::console::records::decode::Decoder;
use crate::console::records::filter::{Filter, Kind};
use crate::console::records::merge::TopicLog;
use crate::console::records::row::Row;
use crate::console::records::search::{Budget, Search, StopReason};
use crate::console::records::spans::{self, Spans, marks};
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
use tidelog_client::{Admin, StartPosition};
use tidelog_ops::position::Position;
use tidelog_ops::search::Criteria;
use tokio::sync::OwnedSemaphorePermit;

const BUDGET: Budget = Budget {
    time: Duration::from_secs(10),
    bytes: 256 << 20,
    hits: 100,
};
/// Timestamps need not ascend, so any message after the end of a range of time may belong to it.
/// Ordinary producers deliver a message within this time.
const LATENESS_MS: i64 = 10 * 60 * 1_000;
/// If more messages than this follow even later, they are left to a search of their own.
const LATE_OFFSETS_MAX: i64 = 100_000;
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
    /// If set, only the messages are searched that [`LATE_OFFSETS_MAX`] has left out.
    late: String,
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

    /// Parses *From* and *Until*. An age becomes a time.
    fn bounds(&self) -> Result<[Option<Position>; 2], String> {
        let parse = |text: &str| {
            let position = (!text.trim().is_empty()).then(|| spans::parse(text));
            position.transpose().map(|position| {
                let time = position.and_then(Position::time_ms);
                time.map(at_time).or(position)
            })
        };
        Ok([parse(&self.from)?, parse(&self.until)?])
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
            ("late", &self.late),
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
    let Some(((search, omissions), permit)) = running else {
        return Ok((status, render(&request, &page)?).into_response());
    };
    let text = page
        .render()
        .map_err(|e| PageError::Failed(e.to_string()))?;
    let (head, foot) = text.split_once(HITS).unwrap_or((&text, ""));
    let running = Running {
        search,
        omissions,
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

fn at_time(ms: i64) -> Position {
    Position::At(StartPosition::Timestamp(ms))
}

/// What a search leaves out.
struct Omissions {
    reasons: Vec<String>,
    /// The number of offsets that [`LATE_OFFSETS_MAX`] has left out.
    late_offsets: i64,
}

/// The offsets to search, and the number of late ones that are left out.
async fn select(
    admin: &Admin,
    topic: &str,
    all: &Spans,
    [from, until]: [Option<Position>; 2],
    is_late: bool,
) -> Result<(Spans, i64)> {
    let mut selected = all.clone();
    if let Some(from) = from {
        let offsets = spans::find(admin, topic, all, from).await?;
        selected = spans::beyond(&selected, &offsets, Direction::Forward);
    }
    let Some(until) = until else {
        return Ok((selected, 0));
    };
    let time = until.time_ms();
    let end = time.map_or(until, |ms| at_time(ms.saturating_add(LATENESS_MS)));
    let ends = spans::find(admin, topic, all, end).await?;
    let before = spans::beyond(&selected, &ends, Direction::Backward);
    let after = spans::beyond(&selected, &ends, Direction::Forward);
    let late_offsets: i64 = after.values().map(|span| span.end - span.start).sum();
    Ok(match time {
        None => (before, 0),
        Some(_) if is_late => (after, 0),
        Some(_) if late_offsets > LATE_OFFSETS_MAX => (before, late_offsets),
        Some(_) => (selected, 0),
    })
}

/// Starts the search, or returns a message if the query is invalid.
async fn begin(
    request: &PageRequest,
    topic: &TopicHeader,
    query: &SearchQuery,
) -> Result<Result<(Search, Omissions), String>> {
    let (mut filter, bounds) = match (query.filter(), query.bounds()) {
        (Ok(filter), Ok(bounds)) => (filter, bounds),
        (Err(reason), _) | (_, Err(reason)) => return Ok(Err(reason)),
    };
    let [since_ms, until_ms] = bounds.map(|bound| bound?.time_ms());
    filter.times = Criteria {
        since_ms,
        until_ms,
        ..Criteria::default()
    };
    if let Err(reason) = filter.times.check() {
        return Ok(Err(reason));
    }
    let admin = request.admin().await?;
    let partition = parse_partition(&query.partition)?;
    let all = spans::all(&admin, &topic.info, &topic.contents, partition).await?;
    let is_late = !query.late.is_empty();
    let (mut spans, late_offsets) = select(&admin, topic.name(), &all, bounds, is_late).await?;
    let missing = describe_missing(&topic.info, &all, partition);
    let held_back = describe_held_back(&admin, topic.name(), &spans).await;
    let omissions = Omissions {
        reasons: missing.into_iter().chain(held_back).collect(),
        late_offsets,
    };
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
    Ok(Ok((search, omissions)))
}

/// A page that is being streamed.
struct Running {
    search: Search,
    omissions: Omissions,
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
        let end = loop {
            if let Some(end) = self.search.end() {
                break Ok(end);
            }
            if self.last_report.elapsed() >= PROGRESS_INTERVAL {
                self.last_report = Instant::now();
                return Some(self.state(None));
            }
            if let Err(error) = self.search.step().await {
                break Err(error);
            }
        };
        let hits = Hits {
            url: &self.url,
            rows: self.search.finish(),
        };
        let hits = hits.render().unwrap_or_default();
        Some(hits + &self.state(Some(end)) + &self.foot.take()?)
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
        let Omissions {
            reasons,
            late_offsets,
        } = &self.omissions;
        let has_late = *late_offsets > 0 && matches!(end, Some(Ok(StopReason::All)));
        let text = match end {
            None => format!("Searching: {read}, {percent} %{until}"),
            Some(Ok(StopReason::All))
                if reasons.is_empty() && !has_late && self.search.failed.is_empty() =>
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
        let late = has_late.then(|| {
            format!(
                "Up to {} written long after the range remain. They match only if their producer \
                 has set older timestamps.",
                counted(*late_offsets, "message")
            )
        });
        let omitted = reasons.iter().cloned().chain(late).chain(undecoded);
        let state = State {
            text,
            failed: omitted
                .chain(describe_failures(&self.search.failed))
                .collect(),
            rest: can_continue
                .then(|| format!("{}&marks={}", self.base, marks(self.search.marks())))
                .or_else(|| has_late.then(|| format!("{}&late=on", self.base))),
        };
        state.render().unwrap_or_default()
    }
}
