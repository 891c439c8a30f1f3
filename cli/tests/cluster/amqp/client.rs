//! A client with one channel, which can also send what a library would not.

use crate::RECOVERY_TIMEOUT;
use anyhow::{Context, Result, bail, ensure};
use std::collections::VecDeque;
use std::net::SocketAddr;
use tidelog_amqp091::arguments::find;
use tidelog_amqp091::codec::Properties;
use tidelog_amqp091::codec::method::*;
use tidelog_jepsen::run::amqp::framing::{Content, Decoder, encode, encode_publish, handshake};
use tidelog_messaging::{Table, Value};
use tidelog_tests::wait;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Values that look like numbers or booleans get that type.
pub fn table(entries: &[(&str, &str)]) -> Table {
    let value = |text: &str| {
        let typed = text
            .parse()
            .map(Value::I64)
            .or(text.parse().map(Value::Bool));
        typed.unwrap_or_else(|_| Value::text(text))
    };
    entries
        .iter()
        .map(|(name, text)| ((*name).to_owned(), value(text)))
        .collect()
}

pub fn headers(entries: &[(&str, &str)]) -> Properties {
    Properties {
        headers: Some(table(entries)),
        ..Properties::default()
    }
}

#[derive(Debug, Clone)]
pub struct Received {
    pub tag: u64,
    pub is_redelivered: bool,
    pub routing_key: String,
    pub properties: Properties,
    pub body: String,
}

impl Received {
    pub fn header(&self, name: &str) -> Option<&Value> {
        find(self.properties.headers.as_ref()?, name)
    }
}

pub struct Client {
    socket: TcpStream,
    decoder: Decoder,
    /// Deliveries and returns that have arrived.
    pub received: VecDeque<Received>,
}

impl Client {
    pub async fn raw(address: SocketAddr) -> Result<Client> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        Ok(Client {
            socket,
            decoder: Decoder::default(),
            received: VecDeque::new(),
        })
    }

    pub async fn connect(address: SocketAddr) -> Result<Client> {
        Client::log_in(address, "guest\0guest", "/", 0).await
    }

    /// Opens a connection, and channel 1.
    pub async fn log_in(
        address: SocketAddr,
        login: &str,
        vhost: &str,
        heartbeat: u16,
    ) -> Result<Client> {
        let mut client = Client::raw(address).await?;
        let capabilities = [
            "consumer_cancel_notify",
            "authentication_failure_close",
            "connection.blocked",
        ];
        let capabilities = Value::Table(table(&capabilities.map(|name| (name, "true"))));
        let properties = vec![("capabilities".to_owned(), capabilities)];
        for request in handshake(login, vhost, heartbeat, properties) {
            client.write(&request).await?;
            client.response().await?;
        }
        Ok(client)
    }

    pub async fn write(&mut self, bytes: &[u8]) -> Result<()> {
        Ok(self.socket.write_all(bytes).await?)
    }

    pub async fn send(&mut self, method: impl Into<Method>) -> Result<()> {
        self.write(&encode(method)).await
    }

    pub async fn read_to_end(&mut self) -> Result<Vec<u8>> {
        let mut rest = self.decoder.buffer.split().to_vec();
        timeout(RECOVERY_TIMEOUT, self.socket.read_to_end(&mut rest)).await??;
        Ok(rest)
    }

    async fn receive(&mut self) -> Result<(Method, Content)> {
        loop {
            if let Some(decoded) = self.decoder.decode()? {
                return Ok(decoded);
            }
            let buffer = &mut self.decoder.buffer;
            buffer.reserve(1 << 16);
            let read = timeout(RECOVERY_TIMEOUT, self.socket.read_buf(buffer));
            ensure!(
                read.await.context("no frame")?? > 0,
                "the broker closed the socket"
            );
        }
    }

    /// The next method. Its content goes to `received`. A close is an error, which begins with the
    /// reply code, and a closed channel is opened again.
    pub async fn next(&mut self) -> Result<Method> {
        let (method, content) = self.receive().await?;
        let (tag, is_redelivered, routing_key) = match &method {
            Method::BasicDeliver(m) => (m.delivery_tag, m.redelivered, m.routing_key.clone()),
            Method::BasicGetOk(m) => (m.delivery_tag, m.redelivered, m.routing_key.clone()),
            Method::BasicReturn(m) => (0, false, m.routing_key.clone()),
            Method::ChannelClose(close) => {
                self.send(ChannelCloseOk {}).await?;
                self.send(ChannelOpen {}).await?;
                self.receive().await?;
                bail!("{} {}", close.code, String::from_utf8_lossy(&close.text));
            }
            Method::ConnectionClose(close) => {
                let _ = self.send(ConnectionCloseOk {}).await;
                bail!("{} {}", close.code, String::from_utf8_lossy(&close.text));
            }
            _ => return Ok(method),
        };
        self.received.push_back(Received {
            tag,
            is_redelivered,
            routing_key,
            properties: Properties::decode(&content.properties)?,
            body: String::from_utf8(content.body)?,
        });
        Ok(method)
    }

    /// The next method other than a delivery or a return.
    pub async fn response(&mut self) -> Result<Method> {
        loop {
            match self.next().await? {
                Method::BasicDeliver(_) | Method::BasicReturn(_) => {}
                method => return Ok(method),
            }
        }
    }

    pub async fn call(&mut self, method: impl Into<Method>) -> Result<Method> {
        self.send(method).await?;
        self.response().await
    }

    pub async fn delivery(&mut self) -> Result<Received> {
        while self.received.is_empty() {
            self.next().await?;
        }
        self.received.pop_front().context("a delivery")
    }

    /// The bodies of the next deliveries, which are not acknowledged.
    pub async fn bodies(&mut self, count: usize) -> Result<Vec<String>> {
        let mut bodies = Vec::new();
        for _ in 0..count {
            let delivery = self.delivery().await;
            bodies.push(
                delivery
                    .with_context(|| format!("after {:?}", bodies.last()))?
                    .body,
            );
        }
        Ok(bodies)
    }

    pub async fn declare_as(&mut self, method: QueueDeclare) -> Result<QueueDeclareOk> {
        match self.call(method).await? {
            Method::QueueDeclareOk(declared) => Ok(declared),
            other => bail!("unexpected {other:?}"),
        }
    }

    pub async fn declare(
        &mut self,
        queue: &str,
        arguments: &[(&str, &str)],
    ) -> Result<QueueDeclareOk> {
        let declare = QueueDeclare {
            queue: queue.to_owned(),
            durable: true,
            arguments: table(arguments),
            ..Default::default()
        };
        self.declare_as(declare).await
    }

    /// The queue's ready messages.
    pub async fn count(&mut self, queue: &str) -> Result<u32> {
        let declare = QueueDeclare {
            queue: queue.to_owned(),
            passive: true,
            ..Default::default()
        };
        Ok(self.declare_as(declare).await?.messages)
    }

    pub async fn until_count(&mut self, queue: &str, count: u32) -> Result<()> {
        let what = format!("{count} messages in {queue}");
        let counted = async || Ok((self.count(queue).await? == count).then_some(()));
        wait::until(&what, RECOVERY_TIMEOUT, counted).await
    }

    pub async fn exchange(
        &mut self,
        name: &str,
        kind: &str,
        arguments: &[(&str, &str)],
    ) -> Result<()> {
        let declare = ExchangeDeclare {
            exchange: name.to_owned(),
            kind: kind.to_owned(),
            arguments: table(arguments),
            ..Default::default()
        };
        self.call(declare).await.map(drop)
    }

    pub async fn bind(
        &mut self,
        queue: &str,
        exchange: &str,
        key: &str,
        arguments: &[(&str, &str)],
    ) -> Result<()> {
        let bind = QueueBind {
            queue: queue.to_owned(),
            exchange: exchange.to_owned(),
            routing_key: key.to_owned(),
            no_wait: false,
            arguments: table(arguments),
        };
        self.call(bind).await.map(drop)
    }

    /// Publishes a mandatory message.
    pub async fn publish_to(
        &mut self,
        exchange: &str,
        key: &str,
        properties: &Properties,
        body: &str,
    ) -> Result<()> {
        let publish = BasicPublish {
            exchange: exchange.to_owned(),
            routing_key: key.to_owned(),
            mandatory: true,
            immediate: false,
        };
        let frames = encode_publish(publish, properties, body.to_owned());
        self.write(&frames).await
    }

    pub async fn publish(&mut self, queue: &str, bodies: &[impl AsRef<str>]) -> Result<()> {
        for body in bodies {
            self.publish_to("", queue, &Properties::default(), body.as_ref())
                .await?;
        }
        Ok(())
    }

    /// Waits for the confirms up to this number, and returns the refused numbers.
    pub async fn confirms(&mut self, last: u64) -> Result<Vec<u64>> {
        let (mut refused, mut tag) = (Vec::new(), 0);
        while tag < last {
            match self.response().await? {
                Method::BasicAck(ack) => tag = ack.delivery_tag,
                Method::BasicNack(nack) => {
                    tag = nack.delivery_tag;
                    refused.push(tag);
                }
                other => bail!("unexpected {other:?}"),
            }
        }
        Ok(refused)
    }

    pub async fn prefetch(&mut self, prefetch_count: u16, global: bool) -> Result<()> {
        let qos = BasicQos {
            prefetch_size: 0,
            prefetch_count,
            global,
        };
        self.call(qos).await.map(drop)
    }

    /// Starts a consumer whose tag is the queue's name.
    pub async fn consume(&mut self, queue: &str, arguments: &[(&str, &str)]) -> Result<()> {
        let consume = BasicConsume {
            queue: queue.to_owned(),
            consumer_tag: queue.to_owned(),
            arguments: table(arguments),
            ..Default::default()
        };
        self.call(consume).await.map(drop)
    }

    pub async fn cancel(&mut self, tag: &str) -> Result<()> {
        let (consumer_tag, no_wait) = (tag.to_owned(), false);
        self.call(BasicCancel {
            consumer_tag,
            no_wait,
        })
        .await
        .map(drop)
    }

    pub async fn get(&mut self, queue: &str) -> Result<Option<Received>> {
        let (queue, no_ack) = (queue.to_owned(), false);
        let got = self.call(BasicGet { queue, no_ack }).await?;
        Ok(matches!(got, Method::BasicGetOk(_))
            .then(|| self.received.pop_back())
            .flatten())
    }

    /// Gets and acknowledges all ready messages.
    pub async fn drain(&mut self, queue: &str) -> Result<Vec<String>> {
        let mut bodies = Vec::new();
        while let Some(message) = self.get(queue).await? {
            self.ack(message.tag, false).await?;
            bodies.push(message.body);
        }
        Ok(bodies)
    }

    pub async fn ack(&mut self, delivery_tag: u64, multiple: bool) -> Result<()> {
        self.send(BasicAck {
            delivery_tag,
            multiple,
        })
        .await
    }

    pub async fn reject(&mut self, delivery_tag: u64, requeue: bool) -> Result<()> {
        self.send(BasicReject {
            delivery_tag,
            requeue,
        })
        .await
    }

    pub async fn close(mut self) -> Result<()> {
        self.call(ConnectionClose::default()).await.map(drop)
    }
}

/// Checks that the broker closed the channel or connection with this code and text.
pub fn refused<T>(result: Result<T>, expected: &str) -> Result<()> {
    let error = result
        .err()
        .with_context(|| format!("no error {expected}"))?;
    ensure!(
        error.to_string().starts_with(expected),
        "{error:#} instead of {expected}"
    );
    Ok(())
}
