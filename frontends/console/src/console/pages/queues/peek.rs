//! The records that a queue will deliver next. Viewing them does not consume them.

use super::{QueueHeader, Tab, client_configs};
use crate::console::format::counted;
use crate::console::records::decode::Decoder;
use crate::console::records::render::{Form, Part, Rendered, field};
use crate::console::time::Moment;
use crate::console::{Console, Frame, PageError, PageRequest, Result, Section, render};
use askama::Template;
use axum::Router;
use axum::extract::Path;
use axum::response::Response;
use axum::routing::get;
use std::sync::Arc;
use tidelog_client::{ConsumerRecord, Error};
use tidelog_ops::peek;

const ROWS: usize = 50;

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/queues/{queue}/next", get(show))
}

struct Row {
    record: ConsumerRecord,
    written: Moment,
    key: Option<Rendered>,
    value: Option<Rendered>,
}

impl From<ConsumerRecord> for Row {
    fn from(record: ConsumerRecord) -> Row {
        let key = record.key.as_ref();
        let value = record.value.as_ref();
        Row {
            written: Moment::of_ms(record.timestamp_ms),
            key: key.map(|key| field(key, Part::Key, &record.headers, Form::Auto)),
            value: value.map(|value| field(value, Part::Value, &record.headers, Form::Auto)),
            record,
        }
    }
}

#[derive(Template)]
#[template(path = "queue_peek.html")]
struct Page {
    frame: Frame,
    queue: QueueHeader,
    rows: Vec<Row>,
    /// Whether the brokers report which records are in flight.
    is_exact: bool,
    /// Partitions whose leaders did not respond.
    unreachable: usize,
}

async fn show(request: PageRequest, Path(name): Path<String>) -> Result<Response> {
    let queue = QueueHeader::of(&request, &name, Tab::Next).await?;
    let admin = request.admin().await?;
    let state = queue.describe(&request).await?;
    if state.partitions.is_empty() && state.partition_errors.is_empty() && state.depth() > Some(0) {
        return Err(PageError::Failed(format!(
            "The progress of queue {name} cannot be read."
        )));
    }
    let clients = client_configs(&request);
    let mut rows: Vec<Row> = Vec::new();
    let keep = |records: Vec<ConsumerRecord>| {
        rows.extend(records.into_iter().map(Row::from));
        Ok::<(), Error>(())
    };
    peek::for_each_partition(&admin, &clients, &state, ROWS, keep).await?;
    let fields = rows
        .iter_mut()
        .flat_map(|row| [&mut row.key, &mut row.value]);
    let fields = fields.flatten().collect();
    Decoder::of(&request).decode_short(fields).await;
    let mut started = state.partitions.values().filter(|one| one.start.is_some());
    let page = Page {
        frame: request.frame(Section::Queues, &name),
        queue,
        is_exact: started.all(|one| one.queue.is_some()),
        unreachable: state.partition_errors.len(),
        rows,
    };
    render(&request, &page)
}
