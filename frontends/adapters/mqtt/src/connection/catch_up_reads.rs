//! Reads the messages that a session cannot take from a feed: a backlog in the log, retained
//! messages, and deliveries that must be sent again.
//!
//! A connection runs one such catch-up read at a time, as a task of its own.

use super::link::Link;
use crate::envelope::Envelope;
use crate::failure::{Result, unless_refused};
use crate::retained::Retained;
use crate::server::{Core, Server};
use crate::session::state::{InFlight, Replay};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tidelog_messaging::budget::Charge;
use tidelog_messaging::{Client, Error, LogRecord, Selection, Topic, TopicAccess};
use tokio::task::JoinHandle;

pub enum CatchUpResult {
    /// The selected records of a partition, from the session's cursor up to `end`.
    Backlog {
        topic: Arc<Topic>,
        partition: usize,
        records: VecDeque<LogRecord>,
        end: i64,
    },
    /// A page of retained messages for the session's first pending replay.
    Retained {
        topic: Arc<Topic>,
        messages: VecDeque<Envelope>,
        has_more: bool,
    },
    /// A packet id and the message to send again. The message is `None` if it is a retained message
    /// that was replaced or has expired.
    Resend(u32, Option<Box<(Topic, Envelope)>>),
    /// A packet id whose record was deleted, or whose topic the user may no longer read.
    Unrepeatable(u32),
    /// The name of a topic from which records that the session needs were deleted.
    Lost(String),
}

impl CatchUpResult {
    fn memory_bytes(&self) -> usize {
        match self {
            CatchUpResult::Backlog { records, .. } => {
                let of_record = |record: &LogRecord| size_of::<LogRecord>() + record.fields.len();
                records.iter().map(of_record).sum()
            }
            CatchUpResult::Retained { messages, .. } => {
                messages.iter().map(Envelope::memory_bytes).sum()
            }
            CatchUpResult::Resend(_, Some(message)) => message.1.memory_bytes(),
            _ => 0,
        }
    }
}

pub struct CatchUpRead(JoinHandle<Result<(CatchUpResult, Charge)>>);

impl Drop for CatchUpRead {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl CatchUpRead {
    /// Spawns a task that runs `read` once the user's delivery quota allows it. The task repeats
    /// `read` if the user has no memory for its result at first.
    fn start(
        link: &Link,
        read: impl Fn() -> BoxFuture<'static, Result<CatchUpResult>> + Send + 'static,
    ) -> CatchUpRead {
        let (core, client) = (link.server.core.clone(), link.client.clone());
        let task = async move {
            core.await_delivery_quota(&client).await;
            let mut charge = client.account.read_ahead();
            let result = charge.read(read, CatchUpResult::memory_bytes).await?;
            Ok((result, charge))
        };
        CatchUpRead(tokio::spawn(link.client.account.meter(task.boxed())))
    }

    pub fn poll(&mut self, context: &mut Context) -> Poll<Result<(CatchUpResult, Charge)>> {
        Poll::Ready(ready!(self.0.poll_unpin(context))?)
    }

    pub fn backlog(
        link: &Link,
        (topic, partition): (Arc<Topic>, usize),
        offsets: Range<i64>,
        selection: Selection,
    ) -> CatchUpRead {
        let core = link.server.core.clone();
        CatchUpRead::start(link, move || {
            backlog(
                core.clone(),
                (topic.clone(), partition),
                offsets.clone(),
                selection.clone(),
            )
            .boxed()
        })
    }

    pub fn retained(link: &Link, topic: Arc<Topic>, replay: Replay) -> CatchUpRead {
        let view = link.server.retained.clone();
        CatchUpRead::start(link, move || {
            retained(view.clone(), topic.clone(), replay.clone()).boxed()
        })
    }

    pub fn resend(link: &Link, flight: InFlight) -> CatchUpRead {
        let (server, client) = (link.server.clone(), link.client.clone());
        CatchUpRead::start(link, move || {
            resend(server.clone(), client.clone(), flight.clone()).boxed()
        })
    }
}

async fn backlog(
    core: Arc<dyn Core>,
    (topic, partition): (Arc<Topic>, usize),
    offsets: Range<i64>,
    selection: Selection,
) -> Result<CatchUpResult> {
    match core
        .scan((&topic, partition), offsets.clone(), selection)
        .await
    {
        Ok(scanned) if scanned.offsets.start == offsets.start => Ok(CatchUpResult::Backlog {
            topic,
            partition,
            records: scanned.records.into(),
            end: scanned.offsets.end,
        }),
        Ok(_) | Err(Error::NotFound { .. }) => Ok(CatchUpResult::Lost(topic.name.clone())),
        Err(error) => Err(error.into()),
    }
}

async fn retained(view: Arc<Retained>, topic: Arc<Topic>, replay: Replay) -> Result<CatchUpResult> {
    for (partition, end) in replay.ends.offsets.iter().enumerate() {
        view.advance(&topic, partition, *end).await?;
    }
    view.build_others(&topic, &replay.filter).await?;
    let (messages, has_more) = view.page(&topic, &replay.filter, &replay.after).await?;
    Ok(CatchUpResult::Retained {
        topic,
        messages: messages.into(),
        has_more,
    })
}

async fn resend(server: Arc<Server>, client: Client, flight: InFlight) -> Result<CatchUpResult> {
    let topic = unless_refused(server.open(&client, &flight.topic, TopicAccess::Read).await)?;
    let Some(topic) = topic.filter(|topic| flight.topic_id == topic.id) else {
        return Ok(CatchUpResult::Unrepeatable(flight.id));
    };
    let (partition, offset) = (flight.partition as usize, flight.offset);
    let scan = server
        .core
        .scan((&topic, partition), offset..offset + 1, Selection::All);
    let mut scanned = match scan.await {
        Err(Error::NotFound { .. }) => return Ok(CatchUpResult::Unrepeatable(flight.id)),
        scanned => scanned?,
    };
    if scanned.offsets.end <= offset {
        // The scan has not reached the record, so the session must keep the delivery.
        return Err(Error::Unavailable("a record is not readable yet".to_owned()).into());
    }
    let envelope = match (scanned.records.pop(), flight.retained_name) {
        (Some(record), _) => Some(Envelope::read(partition, record)),
        (None, Some(name)) => server.retained.page(&topic, &name, "").await?.0.pop(),
        (None, None) => return Ok(CatchUpResult::Unrepeatable(flight.id)),
    };
    let envelope =
        envelope.filter(|found| (found.partition(), found.offset()) == (partition, offset));
    Ok(CatchUpResult::Resend(
        flight.id,
        envelope.map(|envelope| Box::new((topic, envelope))),
    ))
}
