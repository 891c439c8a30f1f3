//! Sends copies of a queue's ready messages, in the order of their offsets.

use crate::error::Result;
use crate::message::to_sections;
use crate::node::{Outgoing, Source};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::time::Duration;
use tidelog_amqp_base::destination::Caller;
use tidelog_messaging::{Filter, MessageState, PeekOptions, Position};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The minimum number of messages that one request reads, so that a selector passes a backlog
/// quickly.
const PEEK_MIN: u32 = 100;

pub struct Browser {
    pub caller: Caller,
    pub queue: String,
    pub selector: Option<Filter>,
    pub next: Mutex<Position>,
}

impl Source for Browser {
    fn fetch(&self, messages: u32, waits: bool) -> BoxFuture<'_, Result<Vec<Outgoing>>> {
        Box::pin(async move {
            let (Caller { core, client }, mut copies) = (&self.caller, Vec::new());
            while copies.is_empty() {
                let options = PeekOptions {
                    from: *self.next.lock(),
                    messages: messages.max(PEEK_MIN),
                    key: None,
                };
                let peeked = core.peek(client, &self.queue, options).await?;
                match peeked.last() {
                    Some((last, _)) => {
                        *self.next.lock() = Position {
                            partition: last.id.partition,
                            offset: last.id.offset + 1,
                        }
                    }
                    None if waits => tokio::time::sleep(POLL_INTERVAL).await,
                    None => break,
                }
                for (delivery, state) in peeked {
                    if state == MessageState::Ready
                        && self
                            .selector
                            .as_ref()
                            .is_none_or(|s| s.matches(&delivery.message))
                    {
                        copies.push(Outgoing::copy(&to_sections(delivery)));
                    }
                }
            }
            Ok(copies)
        })
    }
}
