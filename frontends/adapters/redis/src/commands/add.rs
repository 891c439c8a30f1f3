//! The command `XADD`. Consecutive commands for one stream are authorized, appended and trimmed
//! together.

use super::trim::Trimming;
use crate::arguments::Arguments;
use crate::context::Context;
use crate::entry;
use crate::error::{Result, arity, failure};
use crate::reply::Reply;
use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, ready};
use std::sync::Arc;
use tidelog_messaging::{Stream, StreamAccess};

pub struct Add<'a> {
    pub key: &'a Bytes,
    pub creates: bool,
    trimming: Trimming,
    record: Bytes,
}

impl<'a> Add<'a> {
    pub fn parse(mut arguments: Arguments<'a>) -> Result<Add<'a>> {
        let (key, mut creates, mut trimming) = (arguments.take()?, true, Trimming::default());
        while !arguments.accept("*") && !arguments.is_empty() {
            if arguments.accept("nomkstream") {
                creates = false;
            } else if !trimming.accept(&mut arguments)? {
                let id = arguments.take()?;
                crate::arguments::id(id.strip_suffix(b"-*").unwrap_or(id))?;
                return Err(failure("explicit IDs are not supported; use *"));
            }
        }
        trimming.check()?;
        if arguments.is_empty() || !arguments.0.len().is_multiple_of(2) {
            return Err(arity("xadd"));
        }
        Ok(Add {
            key,
            creates,
            trimming,
            record: entry::encode(arguments.0),
        })
    }

    pub fn trims(&self) -> bool {
        self.trimming.is_set()
    }

    pub fn record_bytes(&self) -> usize {
        self.record.len()
    }
}

/// The trimming options of consecutive commands, each with the number of commands that have those
/// options.
#[derive(Default)]
pub struct Trims(Vec<(Trimming, usize)>);

impl Trims {
    /// Trims the stream for the commands that have added their entries. `replies` has one reply for
    /// each command.
    pub async fn apply(self, context: &Context, stream: &Stream, replies: &mut [Reply]) {
        let mut done = 0;
        for (trimming, count) in self.0 {
            done += count;
            if let Reply::Id(id) = replies[done - 1]
                && let Err(refusal) = trimming
                    .apply(context, stream, id.offset() + 1, count, false)
                    .await
            {
                replies[done - 1] = Reply::Error(failure(format!(
                    "the entry was added, but the trim failed: {}",
                    refusal.0
                )));
            }
        }
    }
}

/// Consecutive `XADD` commands for one stream.
#[derive(Default)]
pub struct Adds {
    key: Bytes,
    records: Vec<Bytes>,
    /// The number of commands with `NOMKSTREAM` that precede the first command without it.
    conditional: usize,
    trims: Trims,
    /// Whether any of the commands trims the stream, which needs an additional permission.
    has_trim: bool,
    pub bytes: usize,
}

impl Adds {
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Returns whether a command can join these commands, because it names the same stream and
    /// needs the same permissions.
    pub fn is_like(&self, add: &Add) -> bool {
        self.is_empty() || (self.key == add.key && self.has_trim == add.trims())
    }

    /// Removes the trims, so that the caller can apply them later.
    pub fn take_trims(&mut self) -> Trims {
        std::mem::take(&mut self.trims)
    }

    pub fn push(&mut self, add: Add) {
        if self.is_empty() {
            self.key = Bytes::copy_from_slice(add.key);
        }
        self.conditional += usize::from(!add.creates && self.conditional == self.records.len());
        self.has_trim |= add.trims();
        match self.trims.0.last_mut() {
            Some((last, count)) if *last == add.trimming => *count += 1,
            _ => self.trims.0.push((add.trimming, 1)),
        }
        self.bytes += add.record.len();
        self.records.push(add.record);
    }

    /// Queues the records for their append. The returned future resolves after their commit, with a
    /// reply for each command.
    pub async fn start(
        self,
        context: &Arc<Context>,
        is_atomic: bool,
    ) -> BoxFuture<'static, Vec<Reply>> {
        let count = self.records.len();
        let started = self.try_start(context.clone(), is_atomic).await;
        started.unwrap_or_else(|failure| ready(vec![Reply::Error(failure); count]).boxed())
    }

    async fn try_start(
        self,
        context: Arc<Context>,
        is_atomic: bool,
    ) -> Result<BoxFuture<'static, Vec<Reply>>> {
        let Adds {
            key,
            records,
            conditional,
            trims,
            has_trim,
            ..
        } = self;
        if has_trim {
            context.open(&key, StreamAccess::Delete).await?;
        }
        let (stream, skipped) = match context.open(&key, StreamAccess::Write).await? {
            Some(stream) => (stream, 0),
            None if conditional == records.len() => {
                return Ok(ready(vec![Reply::Null; conditional]).boxed());
            }
            None => (
                context.create(&key, StreamAccess::Write).boxed().await?,
                conditional,
            ),
        };
        let appended = context
            .core()
            .append_entries(&context.client, &stream, &records[skipped..], is_atomic)
            .await;
        context.throttle(appended.throttle);
        Ok(Box::pin(async move {
            let mut replies = vec![Reply::Null; skipped];
            let ids = appended.committed.await.into_iter();
            replies.extend(
                ids.map(|id| id.map_or_else(|error| Reply::Error(error.into()), Reply::Id)),
            );
            trims.apply(&context, &stream, &mut replies).await;
            replies
        }))
    }
}
