//! A consumer that gets credit only when its adapter asks for messages.

use crate::arguments::{Arguments, STREAM_OFFSET, stream_start};
use crate::destination::Caller;
use std::sync::Arc;
use tidelog_messaging::catalog::{Kind, Queue, QueueKind};
use tidelog_messaging::{
    Consumer, ConsumerEvent, ConsumerOptions, Credit, Delivery, EndReason, Error, Result, Value,
};
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, sleep_until};

/// The number of bytes that may be in flight from the queue to the adapter.
const WINDOW_BYTES: i64 = 1 << 20;

pub struct Subscriber {
    pub queue: Arc<Queue>,
    pub consumer: Box<dyn Consumer>,
    caller: Caller,
    inbox: Mutex<Inbox>,
}

struct Inbox {
    events: mpsc::UnboundedReceiver<(u64, ConsumerEvent)>,
    /// The message credit that has been granted, and whose use this subscriber has not seen yet.
    messages: u64,
    bytes: i64,
    throttled_until: Instant,
    end: Option<EndReason>,
}

impl Subscriber {
    /// Starts to consume a queue or to read a stream. `stream_offset` takes the same forms as the
    /// argument `x-stream-offset`.
    pub async fn start(
        caller: &Caller,
        queue: Arc<Queue>,
        options: ConsumerOptions,
        stream_offset: Option<Value>,
    ) -> Result<Subscriber> {
        let (sender, events) = mpsc::unbounded_channel();
        let (core, client, name) = (&caller.core, &*caller.client, &*queue.definition.name);
        let consumer = if queue.definition.kind == QueueKind::Queue {
            core.consume(client, name, options, sender).await?
        } else if options.selector.is_some() {
            return Err(Error::Invalid(format!(
                "stream '{name}' supports no selector"
            )));
        } else {
            let table = &Vec::from_iter(stream_offset.map(|at| (STREAM_OFFSET.to_owned(), at)));
            let start = stream_start(Arguments {
                table,
                resource: name,
            });
            let start = start.map_err(|error| Error::Invalid(error.explanation))?;
            core.read(client, name, start, options, sender).await?
        };
        let inbox = Inbox {
            events,
            messages: 0,
            bytes: 0,
            throttled_until: Instant::now(),
            end: None,
        };
        Ok(Subscriber {
            queue,
            consumer,
            caller: caller.clone(),
            inbox: Mutex::new(inbox),
        })
    }

    pub fn is_stream(&self) -> bool {
        self.queue.definition.kind != QueueKind::Queue
    }

    /// Returns the next deliveries, which are at most `messages` unless an earlier call asked for
    /// more. Without `waits`, it returns only the deliveries that are ready. Only a call that waits
    /// may be cancelled.
    pub async fn next(&self, messages: u64, waits: bool) -> Result<Vec<Delivery>> {
        let inbox = &mut *self.inbox.lock().await;
        if inbox.throttled_until > Instant::now() {
            sleep_until(inbox.throttled_until).await;
        }
        let credit = Credit {
            messages: messages.saturating_sub(inbox.messages),
            bytes: (WINDOW_BYTES - inbox.bytes) as u64,
        };
        (inbox.messages, inbox.bytes) = (inbox.messages.max(messages), WINDOW_BYTES);
        self.consumer.grant(credit);
        let (mut all, drains) = (Vec::new(), !waits && !self.is_stream());
        if drains {
            self.consumer.drain().await?;
        } else if waits && inbox.end.is_none() {
            let event = inbox.events.recv().await.map(|(_, event)| event);
            inbox.take(
                event.unwrap_or(ConsumerEvent::Ended(EndReason::Cancelled)),
                &mut all,
            );
        }
        while let Ok((_, event)) = inbox.events.try_recv() {
            inbox.take(event, &mut all);
        }
        if drains {
            (inbox.messages, inbox.bytes) = (0, 0);
        }
        if let Some(reason) = inbox.end.clone().filter(|_| all.is_empty()) {
            return Err(self.error(reason));
        }
        let Caller { core, client } = &self.caller;
        inbox.throttled_until = Instant::now() + core.record_deliveries(client, &self.queue, &all);
        Ok(all)
    }

    fn error(&self, reason: EndReason) -> Error {
        let name = self.queue.definition.name.clone();
        match reason {
            EndReason::QueueDeleted => Error::NotFound {
                kind: Kind::Queue,
                name,
            },
            EndReason::TimedOut => Error::Invalid(format!(
                "a message of queue '{name}' was not acknowledged within the consumer timeout"
            )),
            EndReason::Cancelled => Error::Unavailable("the consumer is closed".to_owned()),
            EndReason::Failed(error) => error,
        }
    }
}

impl Inbox {
    fn take(&mut self, event: ConsumerEvent, all: &mut Vec<Delivery>) {
        match event {
            ConsumerEvent::Deliveries(more) => {
                self.messages = self.messages.saturating_sub(more.len() as u64);
                self.bytes -= more
                    .iter()
                    .map(|delivery| delivery.bytes as i64)
                    .sum::<i64>();
                all.extend(more);
            }
            ConsumerEvent::Ended(reason) => self.end = Some(reason),
        }
    }
}
