//! The records that a queue will deliver next. Viewing them does not consume them.

use super::{About, Tab, reach};
use crate::console::amounts::counted;
use crate::console::records::shown::{Form, Part, Shown, short};
use crate::console::time::Moment;
use crate::console::{Console, Frame, Result, Section, Visit, render};
use askama::Template;
use axum::Router;
use axum::extract::Path;
use axum::response::Response;
use axum::routing::get;
use std::sync::Arc;
use tidelog_client::{ConsumerRecord, Error};
use tidelog_ops::next_records;
use tidelog_ops::queue::Known;
use tidelog_ops::reader::Reader;

const ROWS: usize = 50;

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/queues/{queue}/next", get(show))
}

struct Row {
    record: ConsumerRecord,
    written: Moment,
    key: Option<Shown>,
    value: Option<Shown>,
}

impl From<ConsumerRecord> for Row {
    fn from(record: ConsumerRecord) -> Row {
        let key = record.key.as_ref();
        let value = record.value.as_ref();
        Row {
            written: Moment::of_ms(record.timestamp_ms),
            key: key.map(|key| short(key, Part::Key, Form::Auto)),
            value: value.map(|value| short(value, Part::Value, Form::Auto)),
            record,
        }
    }
}

#[derive(Template)]
#[template(path = "queue_next.html")]
struct Page {
    frame: Frame,
    queue: About,
    rows: Vec<Row>,
    /// Whether the brokers report which records are in flight.
    is_exact: bool,
    /// Partitions whose leaders did not respond.
    unreachable: usize,
}

async fn show(visit: Visit, Path(name): Path<String>) -> Result<Response> {
    let queue = About::of(&visit, &name, Tab::Next).await?;
    let admin = visit.admin().await?;
    let known = Known::of(&admin, queue.description.clone()).await?;
    let mut reader = Reader::new(&reach(&visit)).await?;
    let mut rows: Vec<Row> = Vec::new();
    let keep = |records: Vec<ConsumerRecord>| {
        rows.extend(records.into_iter().map(Row::from));
        Ok::<(), Error>(())
    };
    next_records::each(&admin, &mut reader, &known, ROWS, keep).await?;
    let mut started = known.partitions.values().filter(|one| one.start.is_some());
    let page = Page {
        frame: visit.frame(Section::Queues, &name),
        queue,
        is_exact: started.all(|one| one.queue.is_some()),
        unreachable: known.silent.len(),
        rows,
    };
    render(&visit, &page)
}
