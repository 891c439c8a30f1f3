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

/// A result, and the charge that covers it.
type Charged = (CatchUpResult, Charge);

pub struct CatchUpRead(JoinHandle<Result<Charged>>);

impl Drop for CatchUpRead {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl CatchUpRead {
    /// Spawns a task that runs `read` once the user's delivery quota allows it.
    fn start(
        link: &Link,
        read: impl Future<Output = Result<Charged>> + Send + 'static,
    ) -> CatchUpRead {
        let (core, client) = (link.server.core.clone(), link.client.clone());
        let task = async move {
            core.await_delivery_quota(&client).await;
            read.await
        };
        CatchUpRead(tokio::spawn(link.client.account.meter(task.boxed())))
    }

    pub fn poll(&mut self, context: &mut Context) -> Poll<Result<Charged>> {
        Poll::Ready(ready!(self.0.poll_unpin(context))?)
    }

    pub fn backlog(
        link: &Link,
        partition: (Arc<Topic>, usize),
        offsets: Range<i64>,
        selection: Selection,
    ) -> CatchUpRead {
        let (core, charge) = (link.server.core.clone(), link.client.account.read_ahead());
        CatchUpRead::start(link, backlog(core, partition, (offsets, selection), charge))
    }

    pub fn retained(link: &Link, topic: Arc<Topic>, replay: Replay) -> CatchUpRead {
        let (view, charge) = (
            link.server.retained.clone(),
            link.client.account.read_ahead(),
        );
        CatchUpRead::start(link, retained(view, topic, replay, charge))
    }

    pub fn resend(link: &Link, flight: InFlight) -> CatchUpRead {
        CatchUpRead::start(
            link,
            resend(link.server.clone(), link.client.clone(), flight),
        )
    }
}

async fn backlog(
    core: Arc<dyn Core>,
    (topic, partition): (Arc<Topic>, usize),
    (offsets, selection): (Range<i64>, Selection),
    charge: Charge,
) -> Result<Charged> {
    let part = ((&*topic, partition), offsets.clone());
    match core.scan_charged(part, selection, charge, true).await {
        Ok((scanned, mut charge)) if scanned.offsets.start == offsets.start => {
            // The session decodes one record at a time.
            let of_record = |record: &LogRecord| size_of::<LogRecord>() + record.fields.len();
            charge.set(scanned.records.iter().map(of_record).sum());
            let backlog = CatchUpResult::Backlog {
                topic,
                partition,
                records: scanned.records.into(),
                end: scanned.offsets.end,
            };
            Ok((backlog, charge))
        }
        Ok(_) | Err(Error::NotFound { .. }) => {
            Ok((CatchUpResult::Lost(topic.name.clone()), Charge::default()))
        }
        Err(error) => Err(error.into()),
    }
}

async fn retained(
    view: Arc<Retained>,
    topic: Arc<Topic>,
    replay: Replay,
    charge: Charge,
) -> Result<Charged> {
    for (partition, end) in replay.ends.offsets.iter().enumerate() {
        view.advance(&topic, partition, *end).await?;
    }
    view.build_others(&topic, &replay.filter).await?;
    let page = view.page(&topic, &replay.filter, &replay.after, charge);
    let (messages, has_more, charge) = page.await?;
    let result = CatchUpResult::Retained {
        topic,
        messages: messages.into(),
        has_more,
    };
    Ok((result, charge))
}

async fn resend(server: Arc<Server>, client: Client, flight: InFlight) -> Result<Charged> {
    let unrepeatable = || Ok((CatchUpResult::Unrepeatable(flight.id), Charge::default()));
    let topic = unless_refused(server.open(&client, &flight.topic, TopicAccess::Read).await)?;
    let Some(topic) = topic.filter(|topic| flight.topic_id == topic.id) else {
        return unrepeatable();
    };
    let (partition, offset) = (flight.partition as usize, flight.offset);
    let (part, charge) = (
        ((&topic, partition), offset..offset + 1),
        client.account.read_ahead(),
    );
    let scan = server.core.scan_charged(part, Selection::All, charge, true);
    let (mut scanned, mut charge) = match scan.await {
        Err(Error::NotFound { .. }) => return unrepeatable(),
        scanned => scanned?,
    };
    if scanned.offsets.end <= offset {
        // The scan has not reached the record, so the session must keep the delivery.
        return Err(Error::Unavailable("a record is not readable yet".to_owned()).into());
    }
    let envelope = match (scanned.records.pop(), &flight.retained_name) {
        (Some(record), _) => Some(Envelope::read(partition, record)),
        (None, Some(name)) => {
            let mut page;
            (page, _, charge) = server.retained.page(&topic, name, "", charge).await?;
            page.pop()
        }
        (None, None) => return unrepeatable(),
    };
    let envelope =
        envelope.filter(|found| (found.partition(), found.offset()) == (partition, offset));
    let message = envelope.map(|envelope| Box::new((topic, envelope)));
    Ok((CatchUpResult::Resend(flight.id, message), charge))
}
