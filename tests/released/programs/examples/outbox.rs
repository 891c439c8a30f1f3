//! The outbox pattern. A service writes a change and its event in one database transaction, and a
//! relay publishes the events to a topic. A crash between publishing an event and marking it as sent
//! duplicates it, and so does a second relay, so the subscriber deduplicates by ID. It then sees every
//! event once, and the events of one aggregate in order.
//!
//! Here a directory stands for the database. Append lines such as `order-1 paid` to its file
//! `events`; the program publishes them to the topic `orders-outbox` and prints them, until Ctrl-C.
//!
//! `cargo run -p tidelog-client --example outbox -- localhost:9092 DIRECTORY`

use std::collections::HashSet;
use std::error::Error;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;
use tidelog_client::{
    ClientConfig, Consumer, ConsumerConfig, Producer, ProducerConfig, Record, StartPosition,
};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The outbox table. An event's ID is its line number, and the file `sent` has the number of events
/// that are marked as sent.
struct Outbox<'a>(&'a Path);

impl Outbox<'_> {
    async fn read(&self, file: &str) -> std::io::Result<String> {
        match tokio::fs::read_to_string(self.0.join(file)).await {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
            text => text,
        }
    }

    async fn unsent(&self) -> std::io::Result<Vec<(usize, String)>> {
        let sent = self.read("sent").await?.parse().unwrap_or(0);
        let events = self.read("events").await?;
        let lines = events
            .split_inclusive('\n')
            .filter_map(|line| line.strip_suffix('\n'));
        Ok((1..).zip(lines.map(str::to_owned)).skip(sent).collect())
    }

    async fn mark_sent_up_to(&self, id: usize) -> std::io::Result<()> {
        let new = self.0.join(format!("sent.{}", std::process::id()));
        tokio::fs::write(&new, id.to_string()).await?;
        tokio::fs::rename(new, self.0.join("sent")).await
    }
}

/// Publishes the events. Those of one aggregate stay in order because they share a key.
async fn relay(
    client: ClientConfig,
    topic: &str,
    outbox: Outbox<'_>,
) -> Result<(), Box<dyn Error>> {
    let producer = Producer::new(client, ProducerConfig::default()).await?;
    loop {
        let events = outbox.unsent().await?;
        for (id, event) in &events {
            let aggregate = event.split(' ').next().unwrap_or_default();
            let record = Record::new(topic, event.clone())
                .with_key(aggregate.to_owned())
                .with_header("event-id", id.to_string());
            producer.send(record).await?;
        }
        // This fails if any of the records has failed, so no event is marked that was not written.
        producer.flush().await?;
        if let Some((id, _)) = events.last() {
            outbox.mark_sent_up_to(*id).await?;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Reads the topic from its start. A real subscriber stores the IDs together with its own changes.
async fn subscribe(
    client: ClientConfig,
    topic: &str,
    mut process: impl FnMut(&str),
) -> Result<(), Box<dyn Error>> {
    let mut consumer = Consumer::new(client, ConsumerConfig::default()).await?;
    let partitions = consumer.partitions(topic).await?.into_iter();
    consumer
        .assign(partitions.map(|p| (topic, p, StartPosition::Earliest)))
        .await?;
    let mut known = HashSet::new();
    loop {
        let record = consumer.next_record().await?;
        let id = record.headers.iter().find(|h| h.key == "event-id");
        if known.insert(id.and_then(|h| h.value.as_deref().map(<[u8]>::to_vec))) {
            process(&String::from_utf8_lossy(&record.value.unwrap_or_default()));
        }
    }
}

/// Runs a relay and a subscriber until `stop` completes. The topic must exist.
pub async fn run(
    bootstrap: &str,
    (directory, topic): (&Path, &str),
    process: impl FnMut(&str),
    stop: impl Future,
) -> Result<(), Box<dyn Error>> {
    let client = ClientConfig::new(bootstrap);
    tokio::select! {
        _ = stop => Ok(()),
        failed = relay(client.clone(), topic, Outbox(directory)) => failed,
        failed = subscribe(client, topic, process) => failed,
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut args = std::env::args().skip(1);
    let bootstrap = args.next().unwrap_or_else(|| "localhost:9092".to_owned());
    let directory = args.next().unwrap_or_else(|| ".".to_owned());
    let print = |event: &str| println!("{event}");
    let outbox = (Path::new(&directory), "orders-outbox");
    run(&bootstrap, outbox, print, tokio::signal::ctrl_c()).await
}
