//! STOMP, where third-party clients do not go: bad input, refusals, dead peers and ActiveMQ's names.

use crate::amqp::same;
use anyhow::{Context, Result, ensure};
use bytes::BytesMut;
use std::net::SocketAddr;
use std::time::Duration;
use tidelog_stomp::frame::{Frame, Parser, Version};
use tidelog_tests::{Cluster, ClusterOptions};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

const TIMEOUT: Duration = Duration::from_secs(60);

pub struct Client {
    socket: TcpStream,
    parser: Parser,
    buffer: BytesMut,
}

impl Client {
    /// `headers` are further lines of `CONNECT`.
    pub async fn connect(address: SocketAddr, headers: &str) -> Result<Client> {
        let mut client = Client {
            socket: TcpStream::connect(address).await?,
            parser: Parser::default(),
            buffer: BytesMut::new(),
        };
        (client.parser.version, client.parser.body_bytes_max) = (Version::V12, usize::MAX);
        client
            .call(
                &format!("CONNECT\naccept-version:1.2\n{headers}\n\0"),
                "CONNECTED",
            )
            .await?;
        Ok(client)
    }

    /// Sends frames, and returns the next frame, which must be `expected`.
    pub async fn call(&mut self, frames: &str, expected: &str) -> Result<Frame> {
        self.socket.write_all(frames.as_bytes()).await?;
        loop {
            if let Some(frame) = self
                .parser
                .next(&mut self.buffer)
                .ok()
                .context("a malformed frame")?
            {
                ensure!(frame.command == expected, "{frame:?}");
                return Ok(frame);
            }
            let read = tokio::time::timeout(TIMEOUT, self.socket.read_buf(&mut self.buffer));
            ensure!(read.await?? > 0, "closed");
        }
    }

    pub async fn fails(mut self, frames: &str, part: &str) -> Result<()> {
        let error = self.call(frames, "ERROR").await?;
        ensure!(
            error.get("message").is_some_and(|text| text.contains(part)),
            "{error:?}"
        );
        same(self.socket.read(&mut [0]).await?, 0)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_close_the_connection_and_lose_no_message() -> Result<()> {
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        listeners: &["stomp.listeners"],
        ..ClusterOptions::default()
    })
    .await?;
    let address = cluster.broker(1).listener("stomp.listeners")?;
    for (frames, part) in [
        ("SEND\n\n\0", "needs the header destination"),
        ("SEND\ndestination:/amq/queue/none\n\n\0", "does not exist"),
        (
            "SEND\ndestination:/queue/a\ncontent-length:999999999\n\n",
            "at most",
        ),
        (
            "SUBSCRIBE\nid:1\ndestination:/queue/a\nselector:a >\n\n\0",
            "invalid filter",
        ),
        ("COMMIT\ntransaction:t\n\n\0", "has not begun"),
        ("ACK\nid:9-9\n\n\0", "no subscription"),
    ] {
        Client::connect(address, "")
            .await?
            .fails(frames, part)
            .await?;
    }

    let mut worker = Client::connect(address, "").await?;
    let take = "SUBSCRIBE\nid:1\ndestination:/queue/jobs\nack:client\n\n\0";
    let job = format!("SEND\ndestination:/queue/jobs\n\njob\0{take}");
    let job = worker.call(&job, "MESSAGE").await?;
    let transaction = format!(
        "BEGIN\ntransaction:t\n\n\0SEND\ndestination:/queue/results\ntransaction:t\n\nrefused\0\
         ACK\nid:{}\ntransaction:t\n\n\0UNSUBSCRIBE\nid:1\n\n\0COMMIT\ntransaction:t\n\n\0",
        job.get("ack").context("no ack")?
    );
    worker.fails(&transaction, "no subscription").await?;
    let mut worker = Client::connect(address, "").await?;
    same(&worker.call(take, "MESSAGE").await?.body[..], &b"job"[..])?;
    let result = "SEND\ndestination:/queue/results\n\nlater\0\
                  SUBSCRIBE\nid:2\ndestination:/queue/results\n\n\0";
    let result = worker.call(result, "MESSAGE").await?;
    same(&result.body[..], &b"later"[..])?;

    for _ in 0..12 {
        let subscribe =
            "SUBSCRIBE\nid:1\ndestination:/topic/t\nx-queue-name:brief\nreceipt:r\n\n\0";
        Client::connect(address, "")
            .await?
            .call(subscribe, "RECEIPT")
            .await?;
    }

    let send = "SEND\ndestination:/queue/one\nx-max-length:1\nx-overflow:reject-publish\nreceipt:r\n\nkept\0";
    let mut sender = Client::connect(address, "").await?;
    sender.call(&send.repeat(2), "RECEIPT").await?;
    sender.fails("", "length limit").await?;

    let subscribe = "SUBSCRIBE\nid:1\ndestination:/queue/one\nack:client\n\n\0";
    let mut silent = Client::connect(address, "heart-beat:1,0\n").await?;
    silent.call("", "ERROR").await?;
    for is_redelivered in [false, true] {
        let mut consumer = Client::connect(address, "").await?;
        let message = consumer.call(subscribe, "MESSAGE").await?;
        same(
            (&message.body[..], message.get("redelivered")),
            (&b"kept"[..], Some(&*is_redelivered.to_string())),
        )?;
        if is_redelivered {
            cluster.command(&["queue", "delete", "one"])?;
            consumer.fails("", "does not exist").await?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_destinations_of_activemq_get_their_messages() -> Result<()> {
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        listeners: &["stomp.listeners"],
        ..ClusterOptions::default()
    })
    .await?;
    let address = cluster.broker(1).listener("stomp.listeners")?;
    let send =
        |to: &str, headers: &str| format!("SEND\ndestination:{to}\n{headers}receipt:r\n\n\0");
    let subscribe =
        |to: &str, headers: &str| format!("SUBSCRIBE\nid:{to}\ndestination:{to}\n{headers}\n\0");
    let subscribed = async |to: &str, headers: &str| {
        let mut client = Client::connect(address, "client-id:c\n").await?;
        client
            .call(&subscribe(to, &format!("{headers}receipt:r\n")), "RECEIPT")
            .await?;
        anyhow::Ok(client)
    };
    let mut sender = Client::connect(address, "").await?;

    let mut billing = subscribed("/queue/Consumer.A.VirtualTopic.orders", "").await?;
    let mut audit = subscribed("/queue/Consumer.B.VirtualTopic.>", "").await?;
    let mut topics = subscribed("/topic/x,/topic/y", "").await?;
    let mut queues = subscribed("a,b", "ack:client\nprefetch-count:1\n").await?;
    sender
        .call(
            &send("/queue/a,/queue/b,/topic/VirtualTopic.orders,topic://y", ""),
            "RECEIPT",
        )
        .await?;
    same(
        billing.call("", "MESSAGE").await?.get("destination"),
        Some("/queue/Consumer.A.VirtualTopic.orders"),
    )?;
    audit.call("", "MESSAGE").await?;
    same(
        topics.call("", "MESSAGE").await?.get("destination"),
        Some("/topic/y"),
    )?;
    let first = queues.call("", "MESSAGE").await?;
    let ack = format!("ACK\nid:{}\n\n\0", first.get("ack").context("no ack")?);
    let second = queues.call(&ack, "MESSAGE").await?;
    let mut destinations = [first.get("destination"), second.get("destination")];
    destinations.sort_unstable();
    same(destinations, [Some("/queue/a"), Some("/queue/b")])?;

    let durable = "durable-subscription-name:d\n";
    subscribed("/topic/t,u", durable)
        .await?
        .call("DISCONNECT\nreceipt:r\n\n\0", "RECEIPT")
        .await?;
    sender.call(&send("/topic/t", ""), "RECEIPT").await?;
    let mut returning = Client::connect(address, "client-id:c\n").await?;
    returning
        .call(&subscribe("/topic/u,t", durable), "MESSAGE")
        .await?;

    for value in ["a", "b"] {
        let headers = format!("x-queue-type:stream\nx-stream-filter-value:{value}\n");
        sender
            .call(&send("/queue/stream", &headers), "RECEIPT")
            .await?;
    }
    let filtered = subscribe(
        "/queue/stream",
        "x-stream-offset:first\nx-stream-filter:b,c\n",
    );
    let first = Client::connect(address, "")
        .await?
        .call(&filtered, "MESSAGE")
        .await?;
    same(first.get("x-stream-filter-value"), Some("b"))?;

    for (frame, part) in [
        (subscribe("/queue/prices.>", ""), "wildcard"),
        (send("/queue/prices.*", ""), "wildcard"),
        (
            subscribe("/queue/a,/topic/b", ""),
            "only queues, or only topics",
        ),
        (send("/queu/a", ""), "a destination must be"),
    ] {
        Client::connect(address, "")
            .await?
            .fails(&frame, part)
            .await?;
    }
    Ok(())
}
