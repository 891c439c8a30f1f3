//! Reads a connection's requests, and writes their replies in the same order.

use crate::arguments::Arguments;
use crate::commands::add::{Add, Adds};
use crate::commands::{self, Action, Handler};
use crate::context::Server;
use crate::error::{Result, failure};
use crate::reply::{OK, Reply};
use crate::request::{Limits, Parser};
use crate::session::ClientSession;
use crate::transaction::Transaction;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesOrdered;
use futures_util::{FutureExt as _, StreamExt as _};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tidelog_messaging::Accepted;
use tidelog_messaging::socket::{Input, RESPONSE_BACKLOG_BYTES};
use tokio::time::{Instant, sleep};

const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of writes that may wait for their commits before the broker stops reading. A write is
/// a run of `XADD`s, or an `XACK` or an `XDEL`.
const WRITES_MAX: usize = 256;
/// The size at which a run of `XADD`s ends, so that it fits into a shared batch.
const RUN_BYTES: usize = 16 << 10;
/// The size above which an `XACK` or an `XDEL` runs alone, instead of being pipelined.
const PIPELINED_BYTES_MAX: usize = 16 << 10;
/// The number of bytes that a blocked connection reads ahead, to notice that the client has left.
const READ_AHEAD_BYTES: usize = 1 << 20;

/// Serves a connection until it has ended.
pub fn serve(server: Arc<Server>, accepted: Accepted) -> BoxFuture<'static, ()> {
    let session = ClientSession::new(server, accepted.session);
    let (status, transport) = (session.status.clone(), session.transport.clone());
    let mut connection = Connection {
        session,
        input: Input::new(accepted.reader, transport.account()),
        parser: Parser::default(),
        adds: Adds::default(),
        writes: FuturesOrdered::new(),
        has_started_adds: false,
        has_started_deletions: false,
        transaction: None,
    };
    Box::pin(async move {
        let run = async {
            tokio::select! {
                biased;
                // The connection closes without an error reply, because a client would take it for
                // the reply to a write that may yet be committed.
                reason = status.ended(&*transport) => transport.log_close(&reason),
                () = connection.run() => {}
            }
            connection.input
        };
        status.output.serve(accepted.writer, run).await;
    })
}

struct Connection {
    session: ClientSession,
    input: Input,
    parser: Parser,
    /// The latest `XADD` commands, which have not been started yet.
    adds: Adds,
    writes: FuturesOrdered<BoxFuture<'static, Vec<Reply>>>,
    /// Whether `writes` may contain an `XADD`.
    has_started_adds: bool,
    has_started_deletions: bool,
    transaction: Option<Transaction>,
}

impl Connection {
    async fn run(&mut self) {
        if !self.session.transport.has_sasl()
            && let Err(failure) = self.session.authenticate(b"", b"").boxed().await
        {
            self.session.transport.log_close(&failure.0);
            return self.send(&[Reply::Error(failure)]);
        }
        let transport = self.session.transport.clone();
        let login = async {
            while !self.session.is_authenticated() && !self.session.is_closing {
                self.step(Limits::UNAUTHENTICATED).await;
            }
        };
        if transport
            .in_time(LOGIN_TIMEOUT, login.boxed())
            .await
            .is_some()
        {
            while !self.session.is_closing {
                self.step(Limits::AUTHENTICATED).await;
            }
            self.finish_writes().await;
        }
    }

    /// Handles one request, or waits for input or a commit.
    async fn step(&mut self, limits: Limits) {
        let reply = match self.parser.next(&mut self.input.buffer, limits) {
            Ok(Some(request)) => match self.execute(&request).await.transpose() {
                Some(result) => Reply::of(result),
                None => return,
            },
            Ok(None) => return self.wait().await,
            Err(reason) => {
                self.session.is_closing = true;
                Reply::Error(failure(format!("Protocol error: {reason}")))
            }
        };
        if let (Reply::Error(failure), true) = (&reply, self.session.is_closing) {
            self.session.transport.log_close(&failure.0);
        }
        if let (Reply::Error(_), Some(transaction)) = (&reply, &mut self.transaction) {
            transaction.is_aborted = true;
        }
        if let Ok(context) = self.session.context() {
            context.record.activity.lock().queued =
                self.transaction.as_ref().map(|open| open.commands);
        }
        self.finish_writes().await;
        self.send(&[reply]);
        self.pause().await;
    }

    async fn wait(&mut self) {
        self.start_adds().await;
        self.input.held_bytes = self.parser.detach();
        tokio::select! {
            biased;
            Some(replies) = self.writes.next() => self.send(&replies),
            read = self.input.fill() => {
                let read = read.inspect_err(|error| self.session.transport.log_read_failure(error));
                self.session.is_closing = read.is_err();
                self.session.status.received_bytes.fetch_add(read.unwrap_or(0) as u64, Relaxed);
            }
        }
    }

    fn send(&self, replies: &[Reply]) {
        let (output, version) = (&self.session.status.output, self.session.version);
        output.send(|out| replies.iter().for_each(|reply| reply.encode(version, out)));
    }

    /// Waits for the user's quota, for a client that is slow to read, and for other connections.
    async fn pause(&mut self) {
        let (throttle, backlog_bytes) = match self.session.context() {
            Ok(context) => (context.end_reply(), RESPONSE_BACKLOG_BYTES),
            Err(_) => (Duration::ZERO, Limits::UNAUTHENTICATED.bytes),
        };
        if !throttle.is_zero() || !self.session.status.output.is_below(backlog_bytes) {
            self.await_writes(0).await;
            sleep(throttle).await;
            self.session.status.output.below(backlog_bytes).await;
        }
        self.await_writes(WRITES_MAX).await;
        tokio::task::coop::consume_budget().await;
    }

    async fn await_writes(&mut self, remaining: usize) {
        while self.writes.len() > remaining
            && let Some(replies) = self.writes.next().await
        {
            self.send(&replies);
        }
    }

    async fn start_adds(&mut self) {
        if !self.adds.is_empty()
            && let Ok(context) = self.session.context()
        {
            let context = context.clone();
            let mut started = pin!(std::mem::take(&mut self.adds).start(&context, false));
            // Earlier writes must be polled in the meantime, because they may hold a resource that
            // this write waits for.
            let committed = loop {
                tokio::select! {
                    biased;
                    committed = &mut started => break committed,
                    Some(replies) = self.writes.next() => self.send(&replies),
                }
            };
            self.writes.push_back(committed);
            self.has_started_adds = true;
            self.pause().await;
        }
    }

    async fn finish_writes(&mut self) {
        self.start_adds().await;
        self.await_writes(0).await;
    }

    /// Executes a request. Returns `None` if its reply will follow from `adds` or `writes`.
    async fn execute(&mut self, request: &[Bytes]) -> Result<Option<Reply>> {
        let (command, arguments) = commands::find(request)?;
        match self.session.context() {
            Ok(context) => {
                let mut activity = context.record.activity.lock();
                (activity.last_command, activity.last_command_at) = (command.name, Instant::now());
            }
            Err(_) if matches!(command.action, Action::Session) => {}
            Err(unauthenticated) => return Err(unauthenticated),
        }
        match (command.action, &mut self.transaction) {
            (Action::Transaction, _) => self.transact(command.name).boxed().await.map(Some),
            (action, Some(open)) if command.name != "quit" => {
                let context = self.session.context()?;
                let current = context.database();
                // The keys are those of the database that the queued commands will have selected.
                context.select(open.database.unwrap_or(current));
                let checked = commands::permissions::check(context, command, arguments)
                    .boxed()
                    .await;
                if let ("select", Action::Read(select)) = (command.name, action)
                    && select(context, arguments).await.is_ok()
                {
                    open.database = Some(context.database());
                }
                context.select(current);
                checked
                    .and_then(|()| open.queue(action, arguments))
                    .map(Some)
            }
            (Action::Add, _) => {
                let add = Add::parse(arguments)?;
                // Earlier deletions finish first, because a trim that overtook a deletion would
                // remove one more entry than it should.
                if add.trims() && std::mem::take(&mut self.has_started_deletions) {
                    self.finish_writes().await;
                }
                if !self.adds.is_like(&add) || self.adds.bytes >= RUN_BYTES {
                    self.start_adds().await;
                }
                self.adds.push(add);
                Ok(None)
            }
            (Action::Acknowledge(handler) | Action::Delete(handler), _) => {
                self.has_started_deletions |= matches!(command.action, Action::Delete(_));
                self.start_call(handler, arguments)
                    .boxed()
                    .await
                    .map(|()| None)
            }
            (Action::Read(handler) | Action::Write(handler), _) => {
                self.call(handler, arguments).boxed().await.map(Some)
            }
            (Action::Session, _) => {
                self.finish_writes().await;
                self.session
                    .execute(command.name, arguments)
                    .boxed()
                    .await
                    .map(Some)
            }
        }
    }

    async fn start_call(&mut self, handler: Handler, arguments: Arguments<'_>) -> Result<()> {
        // Earlier `XADD`s are committed first, because a worker that adds its result and then
        // acknowledges its job relies on this order.
        if !self.adds.is_empty() || self.has_started_adds {
            self.finish_writes().await;
            self.has_started_adds = false;
        }
        // The arguments are copied, because slices would keep whole read buffers alive.
        let words = Vec::from_iter(arguments.0.iter().map(|word| Bytes::copy_from_slice(word)));
        let context = self.session.context()?.clone();
        self.writes.push_back(Box::pin(async move {
            vec![Reply::of(handler(&context, Arguments(&words)).await)]
        }));
        if arguments
            .0
            .iter()
            .map(|word| size_of::<Bytes>() + word.len())
            .sum::<usize>()
            > PIPELINED_BYTES_MAX
        {
            self.await_writes(0).await;
        }
        self.pause().await;
        Ok(())
    }

    async fn call(&mut self, handler: Handler, arguments: Arguments<'_>) -> Result<Reply> {
        self.finish_writes().await;
        let context = self.session.context()?;
        let mut reply = handler(context, arguments);
        // The request is charged separately, because reading ahead would otherwise end its charge.
        let request_bytes = std::mem::take(&mut self.input.held_bytes)
            + size_of_val(arguments.0)
            + self.input.allocated_bytes();
        let _request =
            (request_bytes > RUN_BYTES).then(|| context.client.account.allocated(request_bytes));
        while self.input.buffer.len() < READ_AHEAD_BYTES {
            let read = tokio::select! {
                biased;
                reply = &mut reply => return reply,
                read = self.input.read_ahead() => read,
            };
            let Ok(bytes) = read else { break };
            self.session
                .status
                .received_bytes
                .fetch_add(bytes as u64, Relaxed);
        }
        // The command must stop blocking, because the client has left, or could now leave
        // unnoticed.
        context.may_block.send_replace(false);
        let reply = reply.await;
        context.may_block.send_replace(true);
        reply
    }

    async fn transact(&mut self, command: &str) -> Result<Reply> {
        match (command, self.transaction.take()) {
            ("multi", open) => {
                let is_nested = open.is_some();
                self.transaction = Some(
                    open.unwrap_or_else(|| Transaction::new(self.session.transport.account())),
                );
                (!is_nested)
                    .then_some(OK)
                    .ok_or_else(|| failure("MULTI calls can not be nested"))
            }
            (_, None) => Err(failure(format!("{} without MULTI", command.to_uppercase()))),
            ("exec", Some(open)) => open.execute(self.session.context()?).await,
            (_, Some(_)) => Ok(OK),
        }
    }
}
