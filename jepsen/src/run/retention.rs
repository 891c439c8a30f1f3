//! A topic whose oldest records are deleted all the time, so that deletions overtake snapshot transfers.
//!
//! Deleted records would count as lost in the history, so the workload checks the remaining ones itself.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tidelog_client::{
    Admin, Consumer, ConsumerConfig, Producer, ProducerConfig, Record, StartPosition,
    TopicPartition,
};
use tokio::time::{sleep, timeout};

use super::clients::Client;
use super::readers::number;

/// The workload and its topic, which has one partition.
pub const RETENTION: &str = "retention";
/// Many small segments: a transfer needs one request for each.
pub const CONFIGS: [(&str, &str); 2] = [("segment.ms", "200"), ("retention.bytes", "262144")];

const RECORD_BYTES: usize = 2048;
const PAUSE: Duration = Duration::from_millis(20);
/// DeleteRecords keeps this many. It moves the log start much more often than retention does.
const RECORDS_KEPT: i64 = 50;
const DELETE_TIMEOUT: Duration = Duration::from_secs(1);

/// Appends and deletes until the client is stopped, then reads what remains.
///
/// # Errors
/// When an acknowledged record that was not deleted is missing or differs.
pub async fn append_and_delete(client: Client) -> Result<()> {
    let config = ProducerConfig::default().with_delivery_timeout(Duration::from_secs(120));
    let Some(producer) = client.producer(config).await else {
        return Ok(());
    };
    let admin = Admin::new(client.config()).await?;
    let mut acknowledged = BTreeMap::new();
    for value in (0..).take_while(|_| client.is_running()) {
        match append(&producer, value).await {
            Ok(offset) => {
                acknowledged.insert(offset, value);
                let start = Some((offset - RECORDS_KEPT).max(0));
                let before = BTreeMap::from([(TopicPartition::new(RETENTION, 0), start)]);
                // If a deletion fails, the next one covers it.
                let _ = timeout(DELETE_TIMEOUT, admin.delete_records(&before)).await;
            }
            Err(error) => client.recorder.error(&error),
        }
        sleep(PAUSE).await;
    }
    check_remaining(&client, &acknowledged).await
}

async fn append(producer: &Producer, value: u64) -> Result<i64> {
    let record = Record::new(RETENTION, format!("{value:<RECORD_BYTES$}"));
    let delivery = producer.send(record.with_partition(0)).await?;
    delivery.await?.offset.context("no offset was returned")
}

async fn check_remaining(client: &Client, acknowledged: &BTreeMap<i64, u64>) -> Result<()> {
    let (last, _) = acknowledged
        .last_key_value()
        .context("nothing was appended")?;
    let first = (last - RECORDS_KEPT).max(0);
    let mut consumer = Consumer::new(client.config(), ConsumerConfig::default()).await?;
    consumer
        .assign([(RETENTION, 0, StartPosition::Earliest)])
        .await?;
    let mut found = BTreeMap::new();
    while found
        .last_key_value()
        .is_none_or(|(offset, _)| offset < last)
    {
        for record in consumer.next().await?.records {
            let value = record
                .value
                .as_deref()
                .context("a record without a value")?;
            found.insert(record.offset, number(value)?);
        }
    }
    for (offset, value) in acknowledged.range(first..) {
        let stored = found.get(offset);
        ensure!(
            stored == Some(value),
            "{RETENTION}-0 has {stored:?} at offset {offset}, where {value} was acknowledged"
        );
    }
    Ok(())
}
