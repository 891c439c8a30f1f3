//! Queues and executes the commands between `MULTI` and `EXEC`.
//!
//! Streams and groups have different leaders, so a transaction is neither isolated nor atomic as a
//! whole. Instead, its order of execution ensures that a failure loses no work. Among consecutive
//! `XADD`s, `XACK`s and `XDEL`s, the entries are added first, as one atomic batch for each stream.
//! If an entry cannot be added, no further command runs, so a job is never acknowledged without its
//! result.

use crate::arguments::Arguments;
use crate::commands::add::{Add, Adds};
use crate::commands::{Action, Handler};
use crate::context::Context;
use crate::database::Database;
use crate::error::{Failure, Result, failure};
use crate::reply::Reply;
use crate::request::Limits;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesOrdered;
use futures_util::{FutureExt as _, StreamExt as _};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidelog_messaging::StreamAccess;
use tidelog_messaging::budget::{Account, Charge};

/// The memory of a queued argument or command, in addition to its bytes.
const OVERHEAD_BYTES: usize = size_of::<Bytes>();
/// The maximum number of batches, or of `XACK`s and `XDEL`s, that are in flight together.
const CONCURRENT_WRITES_MAX: usize = 256;

/// The replies of a transaction, by the position of their command.
type Replies = BTreeMap<usize, Reply>;

/// A queued command other than `XADD`.
struct Call {
    /// The position of the command's reply.
    index: usize,
    handler: Handler,
    words: Vec<Bytes>,
}

impl Call {
    async fn run(self, context: &Context) -> (usize, Reply) {
        let reply = (self.handler)(context, Arguments(&self.words)).await;
        tokio::task::coop::consume_budget().await;
        (self.index, Reply::of(reply))
    }
}

/// Consecutive `XADD`s, `XACK`s and `XDEL`s of a transaction.
#[derive(Default)]
struct Writes {
    /// The entries of each stream, with the positions of their replies.
    adds: BTreeMap<Bytes, (Adds, Vec<usize>)>,
    acknowledgements: Vec<Call>,
    deletions: Vec<Call>,
    /// The streams that `deletions` name.
    deleted_keys: BTreeSet<Bytes>,
    /// The streams whose trims follow a deletion, and must therefore wait for it. A trim that
    /// overtook a deletion would remove one more entry than it should.
    late_trims: BTreeSet<Bytes>,
}

enum Step {
    Writes(Box<Writes>),
    Other(Call),
}

pub struct Transaction {
    steps: Vec<Step>,
    writes: Writes,
    pub commands: usize,
    /// The total size of the queued requests.
    request_bytes: usize,
    /// The total size of the records that the queued `XADD`s have become.
    record_bytes: usize,
    memory: Charge,
    pub is_aborted: bool,
    /// The database of the last queued `SELECT`.
    pub database: Option<Database>,
}

impl Transaction {
    pub fn new(account: &Account) -> Transaction {
        Transaction {
            steps: Vec::new(),
            writes: Writes::default(),
            commands: 0,
            request_bytes: 0,
            record_bytes: 0,
            memory: account.transaction(),
            is_aborted: false,
            database: None,
        }
    }

    pub fn queue(&mut self, action: Action, arguments: Arguments) -> Result<Reply> {
        let word_bytes = arguments.0.iter().map(|word| word.len() + OVERHEAD_BYTES);
        self.request_bytes += OVERHEAD_BYTES + word_bytes.sum::<usize>();
        let bytes = self.request_bytes.max(self.record_bytes);
        if bytes > Limits::AUTHENTICATED.bytes {
            return Err(failure("the transaction exceeds 16 MiB"));
        }
        self.memory.try_resize(bytes)?;
        let index = self.commands;
        let call = |handler| Call {
            index,
            handler,
            // The arguments are copied, because slices would keep whole read buffers alive.
            words: arguments
                .0
                .iter()
                .map(|word| Bytes::copy_from_slice(word))
                .collect(),
        };
        match action {
            Action::Add => self.queue_add(Add::parse(arguments)?),
            Action::Acknowledge(handler) => self.writes.acknowledgements.push(call(handler)),
            Action::Delete(handler) => {
                let call = call(handler);
                self.writes.deleted_keys.extend(call.words.first().cloned());
                self.writes.deletions.push(call);
            }
            Action::Read(handler) | Action::Write(handler) => {
                self.end_writes();
                self.steps.push(Step::Other(call(handler)));
            }
            Action::Session | Action::Transaction => {
                return Err(failure("Command not allowed inside a transaction"));
            }
        }
        self.commands += 1;
        Ok(Reply::Status("QUEUED"))
    }

    fn queue_add(&mut self, add: Add) {
        if add.trims() && self.writes.deleted_keys.contains(add.key) {
            self.writes
                .late_trims
                .insert(Bytes::copy_from_slice(add.key));
        }
        self.record_bytes += add.record_bytes();
        let (adds, indexes) = self
            .writes
            .adds
            .entry(Bytes::copy_from_slice(add.key))
            .or_default();
        adds.push(add);
        indexes.push(self.commands);
    }

    fn end_writes(&mut self) {
        let writes = &mut self.writes;
        if !(writes.adds.is_empty()
            && writes.acknowledgements.is_empty()
            && writes.deletions.is_empty())
        {
            self.steps
                .push(Step::Writes(Box::new(std::mem::take(writes))));
        }
    }

    pub async fn execute(mut self, context: &Arc<Context>) -> Result<Reply> {
        if self.is_aborted {
            return Err(Failure(
                "EXECABORT Transaction discarded because of previous errors.".to_owned(),
            ));
        }
        self.end_writes();
        let (could_block, mut replies) = (context.may_block.send_replace(false), Replies::new());
        for step in self.steps {
            match step {
                Step::Other(call) => replies.extend([call.run(context).await]),
                Step::Writes(writes) => {
                    if !writes.run(context, &mut replies).await {
                        break;
                    }
                }
            }
        }
        context.may_block.send_replace(could_block);
        let skipped = || {
            Reply::Error(failure(
                "not executed, because an XADD of the transaction has failed",
            ))
        };
        Ok(Reply::array((0..self.commands).map(|index| {
            replies.remove(&index).unwrap_or_else(skipped)
        })))
    }
}

impl Writes {
    /// Executes the writes, and adds their replies to `replies`. Returns `false` if an entry could
    /// not be added.
    async fn run(mut self, context: &Arc<Context>, replies: &mut Replies) -> bool {
        let first = replies.last_key_value().map_or(0, |(last, _)| last + 1);
        let mut late_trims = Vec::new();
        for key in self.late_trims {
            if let Some((adds, indexes)) = self.adds.get_mut(&key) {
                late_trims.push((key, adds.take_trims(), indexes.clone()));
            }
        }
        let append = |(adds, indexes): (Adds, Vec<usize>)| {
            async {
                indexes
                    .into_iter()
                    .zip(adds.start(context, true).await.await)
                    .collect()
            }
            .boxed()
        };
        run_together(self.adds.into_values(), append, replies).await;
        if replies
            .range(first..)
            .any(|(_, reply)| matches!(reply, Reply::Error(_)))
        {
            return false;
        }
        let calls = self.acknowledgements.into_iter().chain(self.deletions);
        let run = |call: Call| call.run(context).map(|reply| vec![reply]).boxed();
        run_together(calls, run, replies).await;
        for (key, trims, indexes) in late_trims {
            // A stream that has been deleted in the meantime needs no trim.
            if let Ok(Some(stream)) = context.open(&key, StreamAccess::Delete).await {
                let mut added =
                    Vec::from_iter(indexes.iter().filter_map(|index| replies.remove(index)));
                trims.apply(context, &stream, &mut added).await;
                replies.extend(indexes.into_iter().zip(added));
            }
        }
        true
    }
}

/// Starts the writes in their order, and keeps a limited number of them in flight.
async fn run_together<'a, T>(
    mut writes: impl Iterator<Item = T>,
    start: impl Fn(T) -> BoxFuture<'a, Vec<(usize, Reply)>>,
    replies: &mut Replies,
) {
    let mut in_flight: FuturesOrdered<_> = writes
        .by_ref()
        .take(CONCURRENT_WRITES_MAX)
        .map(&start)
        .collect();
    while let Some(more) = in_flight.next().await {
        replies.extend(more);
        in_flight.extend(writes.next().map(&start));
    }
}
