//! Serves a connection: it handles `CONNECT`, and sends heart-beats, receipts and `ERROR` frames.

use crate::commands::Commands;
use crate::error::{Failure, Result, failure};
use crate::frame::{Frame, Parser, Version};
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesOrdered;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tidelog_amqp_base::destination::Caller;
use tidelog_messaging::catalog::DEFAULT_NAMESPACE;
use tidelog_messaging::socket::{Input, RESPONSE_BACKLOG_BYTES};
use tidelog_messaging::status::{Negotiated, Status};
use tidelog_messaging::{Accepted, MESSAGE_BYTES_MAX, Messaging, Registration, Session};
use tidelog_websocket::Endpoint;
use tokio::time::{Instant, sleep, timeout};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const HEARTBEAT_MIN_MS: u32 = 500;
/// The number of frames that may wait for their commits before the broker stops reading.
const COMMITS_MAX: usize = 4096;
/// The length above which a receipt id is charged to the user's memory while its frame waits.
const RECEIPT_BYTES: usize = 128;
const VERSIONS: [(&str, Version); 3] = [
    ("1.2", Version::V12),
    ("1.1", Version::V11),
    ("1.0", Version::V10),
];
const WEBSOCKET: Endpoint = Endpoint {
    paths: &["/ws", "/stomp", "/"],
    subprotocols: &["v12.stomp", "v11.stomp", "v10.stomp", "stomp"],
    has_text: true,
};

/// Serves a connection until it has ended, its deliveries are returned and its queues are deleted.
pub fn serve(core: Arc<dyn Messaging>, accepted: Accepted) -> BoxFuture<'static, ()> {
    let status = Status::new(accepted.session.account());
    let connection = Connection {
        core,
        status: status.clone(),
        input: Input::new(accepted.reader, accepted.session.account()),
        session: accepted.session,
        parser: Parser::default(),
        silence_max: Duration::MAX,
        has_input_ended: false,
    };
    Box::pin(async move { status.output.serve(accepted.writer, connection.run()).await })
}

/// Performs the WebSocket handshake, and then serves the connection like [`serve`].
pub fn serve_websocket(core: Arc<dyn Messaging>, accepted: Accepted) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let Accepted {
            reader,
            writer,
            session,
        } = accepted;
        let upgrade = tidelog_websocket::accept(reader, writer, &WEBSOCKET, session.web_origins());
        let upgraded = session.read_in_time(CONNECT_TIMEOUT, upgrade).await;
        if let Some(upgraded) = upgraded {
            let (reader, writer) = (Box::new(upgraded.reader), Box::new(upgraded.writer));
            serve(
                core,
                Accepted {
                    reader,
                    writer,
                    session,
                },
            )
            .await;
        }
    })
}

struct Connection {
    core: Arc<dyn Messaging>,
    session: Arc<dyn Session>,
    status: Arc<Status>,
    input: Input,
    parser: Parser,
    silence_max: Duration,
    /// Whether a read has failed before `CONNECT`, as it does for a health check.
    has_input_ended: bool,
}

/// Returns the intervals at which the client sends and expects heart-beats, in milliseconds. An
/// interval of 0 means no heart-beats.
fn heartbeats(connect: &Frame) -> Option<(u32, u32)> {
    let (sends, expects) = connect.get("heart-beat").unwrap_or("0,0").split_once(',')?;
    let interval = |text: &str| {
        text.trim()
            .parse()
            .ok()
            .map(|ms| if ms == 0 { 0 } else { HEARTBEAT_MIN_MS.max(ms) })
    };
    interval(sends).zip(interval(expects))
}

impl Connection {
    async fn run(mut self) -> Input {
        let connected = timeout(CONNECT_TIMEOUT, Box::pin(self.connect())).await;
        match connected.unwrap_or_else(|_| Err(failure("CONNECT did not succeed within 10 s"))) {
            Ok((mut commands, registration)) => {
                let (status, session) = (self.status.clone(), self.session.clone());
                let ended = tokio::select! {
                                    ended = self.execute(&mut commands) => ended,
                                    reason = status.ended(&*session) => Err(failure(reason)),
                };
                commands.close().await;
                ended.unwrap_or_else(|failure| self.report(failure));
                self.core.delete_queues_of(registration.id).await;
            }
            Err(failure) => self.report(failure),
        }
        self.input
    }

    fn send(&self, frame: &Frame) {
        self.status
            .output
            .send(|out| frame.encode(self.parser.version, out));
    }

    fn report(
        &self,
        Failure {
            message, receipt, ..
        }: Failure,
    ) {
        if !self.has_input_ended {
            self.session.log_close(&message);
        }
        let mut frame = Frame::new("ERROR")
            .with("message", &message)
            .with("version", "1.0,1.1,1.2")
            .with("content-type", "text/plain")
            .with("content-length", message.len());
        frame
            .headers
            .extend(receipt.map(|id| ("receipt-id".to_owned(), id)));
        self.send(&Frame {
            body: message.into(),
            ..frame
        });
    }

    async fn connect(&mut self) -> Result<(Commands, Registration)> {
        let frame = loop {
            match self.parser.next(&mut self.input.buffer)? {
                Some(frame) if matches!(&*frame.command, "CONNECT" | "STOMP") => break frame,
                Some(_) => return Err(failure("the first frame must be CONNECT or STOMP")),
                None => self.input.held_bytes = self.parser.held_bytes(),
            }
            let read = self.input.fill().await;
            self.has_input_ended = read.is_err();
            read.inspect_err(|error| self.session.log_read_failure(error))
                .map_err(|error| failure(error.to_string()))?;
        };
        let accepted = frame.get("accept-version").unwrap_or("1.0");
        let version = VERSIONS
            .iter()
            .find(|(name, _)| accepted.split(',').any(|v| v.trim() == *name));
        let (name, version) =
            *version.ok_or_else(|| failure("the supported versions are 1.0, 1.1 and 1.2"))?;
        let (sends_ms, expects_ms) = heartbeats(&frame)
            .ok_or_else(|| failure("the header heart-beat has an invalid value"))?;
        let text = |name| frame.get(name).unwrap_or_default();
        let user = self
            .session
            .authenticate_as(text("login"), text("passcode"))
            .await;
        let user =
            user.ok_or_else(|| failure("access refused: the login or the passcode is wrong"))?;
        // An unknown `host` selects the default namespace, because most clients send the name of
        // the broker's host in this header.
        let namespace = match self.core.has_namespace(text("host")).await? {
            true => text("host"),
            false => DEFAULT_NAMESPACE,
        };
        let negotiated = Negotiated {
            protocol: format!("STOMP {name}"),
            namespace: namespace.to_owned(),
            mechanism: "PLAIN".to_owned(),
            heartbeat_seconds: sends_ms.div_ceil(1000),
            ..Negotiated::default()
        };
        let (client, registration) = self
            .status
            .register(&self.core, (&*self.session, user), negotiated)
            .await?;
        let caller = Caller {
            core: self.core.clone(),
            client,
        };
        let id = registration.id;
        self.send(
            &Frame::new("CONNECTED")
                .with("version", name)
                .with("server", concat!("Tidelog/", env!("CARGO_PKG_VERSION")))
                .with(
                    "session",
                    format!("session-{}-{}", id.broker_session.0, id.number),
                )
                .with("heart-beat", format!("{expects_ms},{sends_ms}")),
        );
        if expects_ms > 0 {
            self.status
                .output
                .set_heartbeat(Duration::from_millis(expects_ms.into()) / 2, b"\n");
        }
        if sends_ms > 0 {
            self.silence_max = 3 * Duration::from_millis(sends_ms.into());
        }
        (self.parser.version, self.parser.body_bytes_max) = (version, MESSAGE_BYTES_MAX);
        Ok((
            Commands::new(caller, self.status.clone(), version, &frame),
            registration,
        ))
    }

    /// Executes frames until the client disconnects or a frame fails.
    async fn execute(&mut self, commands: &mut Commands) -> Result {
        let mut commits = FuturesOrdered::<BoxFuture<'static, Result<Option<String>>>>::new();
        let (mut heard, mut is_last) = (Instant::now(), false);
        while !(is_last && commits.is_empty()) {
            let is_reading = !is_last && commits.len() < COMMITS_MAX;
            if is_reading && let Some(frame) = self.parser.next(&mut self.input.buffer)? {
                self.status.output.below(RESPONSE_BACKLOG_BYTES).await;
                let receipt = frame.get("receipt").map(str::to_owned);
                let long = receipt.as_ref().filter(|id| id.len() > RECEIPT_BYTES);
                let memory = long.map(|id| self.session.account().allocated(id.len()));
                is_last = frame.command == "DISCONNECT";
                let executed = commands.execute(frame).await;
                is_last |= executed.is_err();
                commits.push_back(Box::pin(async move {
                    let committed = match executed {
                        Ok(Some(commit)) => commit.await.map_err(Failure::from),
                        other => other.map(drop),
                    };
                    drop(memory);
                    match committed {
                        Ok(()) => Ok(receipt),
                        Err(failure) => Err(Failure { receipt, ..failure }),
                    }
                }));
                continue;
            }
            self.input.held_bytes = self.parser.held_bytes();
            tokio::select! {
                            biased;
                            Some(receipt) = commits.next() => if let Some(id) = receipt? {
                                self.send(&Frame::new("RECEIPT").with("receipt-id", id));
                            },
                            read = self.input.fill(), if is_reading => {
                                let read = read.inspect_err(|error| self.session.log_read_failure(error));
                                is_last = read.is_err();
                                self.status.received_bytes.fetch_add(read.unwrap_or(0) as u64, Relaxed);
                                heard = Instant::now();
                            }
                            () = sleep(self.silence_max.saturating_sub(heard.elapsed())), if is_reading => {
                                if !self.input.is_paused() {
                                    return Err(failure("the client has missed its heart-beats"));
                                }
                                heard = Instant::now();
                            }
            }
        }
        Ok(())
    }
}
