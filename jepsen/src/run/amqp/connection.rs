//! An AMQP connection with one channel, which records its publishes, deliveries and settlements.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tidelog_amqp091::codec::method::{
    BasicAck, BasicConsume, BasicGet, BasicNack, BasicPublish, BasicQos, BasicReject, ChannelClose,
    ConfirmSelect, QueueDeclare, TxCommit,
};
use tidelog_amqp091::codec::{Frames, Method, Properties};
use tidelog_client::ByteStream;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};

use super::framing::{Decoder, encode, encode_publish, handshake};
use crate::history::{AckType, Kind, Op, Value};
use crate::run::clients::Client;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The broker closes a connection after twice this many seconds of silence.
const HEARTBEAT_SECONDS: u16 = 15;
const HEARTBEAT_PAUSE: Duration = Duration::from_secs(3);

/// A message to publish, and where it must arrive.
#[derive(Default)]
pub struct Outgoing {
    pub exchange: &'static str,
    pub routing_key: String,
    pub properties: Properties,
    pub is_mandatory: bool,
    pub queues: Vec<String>,
    /// No consumer may get the message sooner after its publication.
    pub delay_ms: u64,
    pub body_bytes: usize,
}

/// A delivery that the client holds.
#[derive(Clone, Copy)]
pub struct Held {
    tag: u64,
    value: Value,
}

pub struct Connection {
    client: Client,
    socket: Box<dyn ByteStream>,
    decoder: Decoder,
    /// How long the client waits for a response.
    patience: Duration,
    last_write: Instant,
    /// The queue that the channel consumes or gets from.
    queue: String,
    pub held: Vec<Held>,
    /// The settlements that no response has proved yet.
    unproved: Vec<Op>,
    published: u64,
    /// By sequence number.
    unconfirmed: BTreeMap<u64, (Value, Op)>,
    pub confirmed: usize,
}

impl Connection {
    /// Opens a connection, and a channel with confirms.
    pub async fn open(client: &Client, address: &str, patience: Duration) -> Result<Connection> {
        let mut connection = Connection::open_plain(client, address, patience).await?;
        connection.call(ConfirmSelect::default()).await?;
        Ok(connection)
    }

    /// Opens a connection, and a channel without confirms.
    pub async fn open_plain(
        client: &Client,
        address: &str,
        patience: Duration,
    ) -> Result<Connection> {
        let connect = async {
            if let Some(connector) = &client.run.connector {
                return connector.connect(address).await;
            }
            let socket = TcpStream::connect(address).await?;
            socket.set_nodelay(true)?;
            Ok(Box::new(socket) as Box<dyn ByteStream>)
        };
        let socket = timeout(CONNECT_TIMEOUT, connect).await;
        let mut connection = Connection {
            client: client.clone(),
            socket: socket.context("no connection")??,
            decoder: Decoder::default(),
            patience,
            last_write: Instant::now(),
            queue: String::new(),
            held: Vec::new(),
            unproved: Vec::new(),
            published: 0,
            unconfirmed: BTreeMap::new(),
            confirmed: 0,
        };
        for request in handshake("guest\0guest", "/", HEARTBEAT_SECONDS, Vec::new()) {
            connection.write(&request).await?;
            connection.response().await?;
        }
        Ok(connection)
    }

    async fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.last_write = Instant::now();
        let written = timeout(self.patience, self.socket.write_all(bytes)).await;
        Ok(written.context("the broker does not read")??)
    }

    /// Sends a synchronous method, and returns its response.
    pub async fn call(&mut self, method: impl Into<Method>) -> Result<Method> {
        self.write(&encode(method)).await?;
        self.response().await
    }

    async fn response(&mut self) -> Result<Method> {
        let deadline = Instant::now() + self.patience;
        loop {
            if let Some(response) = self.process_frames()? {
                return Ok(response);
            }
            ensure!(self.read(deadline).await?, "no response");
        }
    }

    /// Receives deliveries and confirms for this time.
    pub async fn listen(&mut self, time: Duration) -> Result<()> {
        let deadline = Instant::now() + time;
        while self.read_unsolicited(deadline).await? {}
        Ok(())
    }

    pub async fn await_confirms(&mut self) -> Result<()> {
        let deadline = Instant::now() + self.patience;
        while !self.unconfirmed.is_empty() {
            ensure!(self.read_unsolicited(deadline).await?, "no confirm");
        }
        Ok(())
    }

    /// Returns false once the deadline has passed.
    async fn read_unsolicited(&mut self, deadline: Instant) -> Result<bool> {
        let buffered = self.decoder.buffer.len();
        let mut response = self.process_frames()?;
        let has_time = self.decoder.buffer.len() < buffered || self.read(deadline).await?;
        if response.is_none() {
            response = self.process_frames()?;
        }
        ensure!(response.is_none(), "unexpected {response:?}");
        Ok(has_time)
    }

    /// Waits briefly for more bytes. Returns false once the deadline has passed.
    async fn read(&mut self, deadline: Instant) -> Result<bool> {
        if self.last_write.elapsed() >= HEARTBEAT_PAUSE {
            let mut frames = Frames::default();
            frames.heartbeat();
            self.write(&frames.into_chunks().concat()).await?;
        }
        self.decoder.buffer.reserve(1 << 16);
        let until = deadline.min(self.last_write + HEARTBEAT_PAUSE);
        if let Ok(read) = timeout_at(until, self.socket.read_buf(&mut self.decoder.buffer)).await {
            ensure!(read? > 0, "the broker closed the socket");
        }
        Ok(Instant::now() < deadline)
    }

    /// Handles the buffered frames, up to the first response.
    fn process_frames(&mut self) -> Result<Option<Method>> {
        while let Some((method, content)) = self.decoder.decode()? {
            if let Some(response) = self.on_method(method, &content.body)? {
                return Ok(Some(response));
            }
        }
        Ok(None)
    }

    fn on_method(&mut self, method: Method, body: &[u8]) -> Result<Option<Method>> {
        // No publisher uses the value 0, so the checkers report a corrupt body.
        let text = String::from_utf8_lossy(body);
        let value: Value = text.trim_end().parse().unwrap_or(0);
        match method {
            Method::BasicAck(ack) => self.resolve(ack.delivery_tag, ack.multiple, Kind::Ok),
            // A refused message may have reached some of its queues.
            Method::BasicNack(nack) => self.resolve(nack.delivery_tag, nack.multiple, Kind::Info),
            Method::BasicDeliver(m) => self.hold(m.delivery_tag, value, m.redelivered),
            Method::BasicGetOk(m) => {
                self.hold(m.delivery_tag, value, m.redelivered);
                return Ok(Some(m.into()));
            }
            Method::BasicReturn(_) => {
                let is_returned = |_: &u64, (sent, _): &mut (Value, Op)| *sent == value;
                for (_, (_, op)) in self.unconfirmed.extract_if(.., is_returned) {
                    self.client.event(Kind::Fail, op);
                }
            }
            Method::ChannelClose(close) => bail!("{}", String::from_utf8_lossy(&close.text)),
            Method::ConnectionClose(close) => bail!("{}", String::from_utf8_lossy(&close.text)),
            response => return Ok(Some(response)),
        }
        Ok(None)
    }

    fn resolve(&mut self, last: u64, is_multiple: bool, kind: Kind) {
        let first = if is_multiple { 0 } else { last };
        for (_, (_, op)) in self.unconfirmed.extract_if(first..=last, |_, _| true) {
            self.confirmed += usize::from(kind == Kind::Ok);
            self.client.event(kind, op);
        }
    }

    fn hold(&mut self, tag: u64, value: Value, is_redelivered: bool) {
        self.held.push(Held { tag, value });
        let deliver = Op::Deliver {
            queue: self.queue.clone(),
            value,
            at_ms: self.client.recorder.now_ms(),
            is_redelivered,
        };
        self.client.event(Kind::Ok, deliver);
    }

    pub async fn publish(&mut self, value: Value, message: Outgoing) -> Result<()> {
        let op = Op::Publish {
            queues: message.queues,
            value,
            not_before_ms: self.client.recorder.now_ms() + message.delay_ms,
        };
        self.client.event(Kind::Invoke, op.clone());
        self.published += 1;
        self.unconfirmed.insert(self.published, (value, op));
        let publish = BasicPublish {
            exchange: message.exchange.to_owned(),
            routing_key: message.routing_key,
            mandatory: message.is_mandatory,
            immediate: false,
        };
        let body = format!("{value:<width$}", width = message.body_bytes);
        let frames = encode_publish(publish, &message.properties, body);
        self.write(&frames).await
    }

    fn ask(&mut self, queue: &str) -> String {
        queue.clone_into(&mut self.queue);
        let queue = queue.to_owned();
        self.client.event(Kind::Invoke, Op::Consume { queue });
        self.queue.clone()
    }

    pub async fn consume(&mut self, queue: &str, prefetch_count: u16) -> Result<()> {
        let qos = BasicQos {
            prefetch_count,
            ..Default::default()
        };
        self.call(qos).await?;
        let consume = BasicConsume {
            queue: self.ask(queue),
            ..Default::default()
        };
        self.call(consume).await.map(drop)
    }

    /// Publishes the value to each of the queues in one transaction. The channel must have them on.
    pub async fn commit(&mut self, value: Value, queues: &[&str]) -> Result<()> {
        let op = Op::Publish {
            queues: queues.iter().map(|queue| (*queue).to_owned()).collect(),
            value,
            not_before_ms: self.client.recorder.now_ms(),
        };
        self.client.event(Kind::Invoke, op.clone());
        for queue in queues {
            let publish = BasicPublish {
                routing_key: (*queue).to_owned(),
                ..Default::default()
            };
            let frames = encode_publish(publish, &Properties::default(), value.to_string());
            self.write(&frames).await?;
        }
        self.call(TxCommit {}).await?;
        self.client.event(Kind::Ok, op);
        Ok(())
    }

    /// Returns whether the queue had a message.
    pub async fn get(&mut self, queue: &str) -> Result<bool> {
        let (queue, no_ack) = (self.ask(queue), false);
        let response = self.call(BasicGet { queue, no_ack }).await?;
        Ok(matches!(response, Method::BasicGetOk(_)))
    }

    pub async fn settle(&mut self, held: Held, outcome: AckType) -> Result<()> {
        let op = Op::Finish {
            queue: self.queue.clone(),
            value: held.value,
            outcome,
        };
        self.client.event(Kind::Invoke, op.clone());
        self.unproved.push(op);
        let delivery_tag = held.tag;
        let method: Method = match outcome {
            AckType::Accept => BasicAck {
                delivery_tag,
                multiple: false,
            }
            .into(),
            AckType::Reject => BasicReject {
                delivery_tag,
                requeue: false,
            }
            .into(),
            AckType::Release | AckType::Renew => BasicNack {
                delivery_tag,
                multiple: false,
                requeue: true,
            }
            .into(),
        };
        self.write(&encode(method)).await
    }

    pub async fn accept_all(&mut self) -> Result<()> {
        for held in std::mem::take(&mut self.held) {
            self.settle(held, AckType::Accept).await?;
        }
        self.prove_by_count().await
    }

    /// A count follows the commit of the channel's earlier settlements.
    pub async fn prove_by_count(&mut self) -> Result<()> {
        if self.unproved.is_empty() {
            return Ok(());
        }
        let count = QueueDeclare {
            queue: self.queue.clone(),
            passive: true,
            ..Default::default()
        };
        self.prove(count).await
    }

    /// So does `channel.close-ok`.
    pub async fn close_channel(&mut self) -> Result<()> {
        self.prove(ChannelClose::default()).await
    }

    async fn prove(&mut self, method: impl Into<Method>) -> Result<()> {
        self.call(method).await?;
        for op in self.unproved.drain(..) {
            self.client.event(Kind::Ok, op);
        }
        Ok(())
    }
}
