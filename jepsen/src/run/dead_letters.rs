//! Reads a share group's dead letters at the end of a run.

use std::time::Duration;

use anyhow::{Context, Result};
use tidelog_client::{Admin, Consumer, ConsumerConfig, ConsumerRecord, StartPosition};
use tokio::time::{Instant, sleep, timeout};

use super::clients::Client;
use super::key_of;
use super::queue::{DELIVERY_LIMIT, GROUP};
use crate::check::{self, Anomaly};
use crate::history::{DeadLetter, Kind, Op};

/// Generous, because a broker retries a failed dead-letter write with exponential backoff.
const WRITE_TIMEOUT: Duration = Duration::from_secs(45);
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// Reads all dead letters, repeating until none is missing or the timeout expires.
///
/// # Errors
/// Fails if they cannot be read or lack their origin headers.
pub async fn read(client: &Client) -> Result<()> {
    let deadline = Instant::now() + WRITE_TIMEOUT;
    loop {
        let all = timeout(READ_TIMEOUT, read_once(client)).await;
        let dead_letters = all.context("timed out reading the dead letters")??;
        let op = Op::Buried {
            group: GROUP.to_owned(),
            limit: DELIVERY_LIMIT,
            letters: dead_letters,
        };
        client.event(Kind::Ok, op);
        if is_complete(client) || Instant::now() > deadline {
            return Ok(());
        }
        sleep(Duration::from_millis(500)).await;
    }
}

fn is_complete(client: &Client) -> bool {
    let observed = client.recorder.observed();
    let log = check::Log::of(&observed.history);
    let found = check::unfinished(&observed.history, &log);
    let is_awaited = |anomaly: &Anomaly| {
        let is_missing = matches!(anomaly, Anomaly::DeadLetterMissing { .. });
        is_missing || matches!(anomaly, Anomaly::Unhandled { .. })
    };
    !found.iter().any(is_awaited)
}

async fn read_once(client: &Client) -> Result<Vec<DeadLetter>> {
    let admin = Admin::new(client.config()).await?;
    let mut consumer = Consumer::new(client.config(), ConsumerConfig::default()).await?;
    let mut dead_letters = Vec::new();
    for partition in 0..client.partitions {
        let position = |at| (client.topic.clone(), partition, at);
        let ends = admin.offsets([position(StartPosition::Latest)]).await?;
        let end = ends.first().map_or(0, |(_, _, end)| *end);
        consumer.assign([position(StartPosition::Earliest)]).await?;
        let mut next = 0;
        while next < end {
            let fetched = consumer.next().await?;
            next = fetched.next_offset;
            for record in &fetched.records {
                dead_letters.push(parse_dead_letter(record)?);
            }
        }
    }
    Ok(dead_letters)
}

/// Parses the KIP-1191 headers.
fn parse_dead_letter(record: &ConsumerRecord) -> Result<DeadLetter> {
    let header = |name: &str| {
        let name = format!("__dlq.errors.{name}");
        let header = record.headers.iter().find(|header| header.key == name);
        let value = header.and_then(|header| header.value.as_deref());
        let text = value.and_then(|value| std::str::from_utf8(value).ok());
        text.with_context(|| format!("a dead letter without {name}"))
    };
    Ok(DeadLetter {
        key: key_of(header("topic")?, header("partition")?.parse()?),
        offset: header("offset")?.parse()?,
        deliveries: header("delivery.count").ok().map(str::parse).transpose()?,
    })
}
