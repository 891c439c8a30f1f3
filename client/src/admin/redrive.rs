//! Produces records that only one share group receives.

use super::{Admin, text};
use crate::TopicPartition;
use crate::batch::{self, BatchBuilder, ProducerStamp};
use crate::boxed;
use crate::cluster::Lane;
use crate::error::{Error, Result};
use crate::record::{Header, Record};
use bytes::Bytes;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, ProduceResponse, TopicName};
use std::time::{SystemTime, UNIX_EPOCH};
use tidelog_records::Compression;
use tokio::time::Instant;

/// The header, last in each record, that names the target group.
const GROUP_HEADER: &str = "__dlq.redrive.group";
/// Later versions identify topics by ID.
const PRODUCE_VERSION_MAX: i16 = 12;
/// Waits until every available replica has the batch on disk.
const ACKS_ALL: i16 = -1;

impl Admin {
    /// Writes records to a partition as a single batch addressed to one share group. Tidelog
    /// brokers do not deliver the batch to other share groups; consumer groups still read it, as
    /// they read every record. The topic and partition set on the records are ignored.
    ///
    /// # Errors
    /// Fails if the broker rejects the request. After a lost connection the batch is sent again,
    /// which may duplicate the records.
    ///
    /// # Cancel safety
    /// If the call is cancelled, the records may still be written, and repeating it may duplicate
    /// them.
    #[boxed]
    pub async fn write_for_share_group(
        &self,
        group_id: &str,
        topic_partition: &TopicPartition,
        records: &[Record],
    ) -> Result<()> {
        let Some(bytes) = batch_for(group_id, records)? else {
            return Ok(());
        };
        let data = PartitionProduceData::default()
            .with_index(topic_partition.partition)
            .with_records(Some(bytes));
        let topic = TopicProduceData::default()
            .with_name(TopicName(text(&topic_partition.topic)))
            .with_partition_data(vec![data]);
        let request = ProduceRequest::default()
            .with_acks(ACKS_ALL)
            .with_timeout_ms(self.broker_timeout_ms())
            .with_topic_data(vec![topic]);
        let mut retry = self.cluster.retry("write the records");
        loop {
            let attempt = async {
                self.cluster.topic(&topic_partition.topic, false).await?;
                let (_, _, leader) = self
                    .cluster
                    .leader(&topic_partition.topic, topic_partition.partition)?;
                let connection = self.cluster.broker(leader, Lane::Main).await?;
                let version = connection.version::<ProduceRequest>(PRODUCE_VERSION_MAX)?;
                let left = retry.deadline().saturating_duration_since(Instant::now());
                let limit = self.cluster.config().request_timeout.min(left);
                let response = connection.send(version, &request, limit).await?;
                check(&response, topic_partition)
            };
            match attempt.await {
                Ok(()) => return Ok(()),
                Err(error) => retry.pause(error).await?,
            }
            self.refresh_metadata().await;
        }
    }
}

fn check(response: &ProduceResponse, topic_partition: &TopicPartition) -> Result<()> {
    let mut partitions = response
        .responses
        .iter()
        .flat_map(|t| &t.partition_responses);
    partitions.try_for_each(|partition| {
        let message = partition.error_message.as_deref();
        Error::check(
            format!("write to {topic_partition}"),
            partition.error_code,
            message,
        )
    })
}

/// Encodes the batch, or returns `None` if there are no records.
fn batch_for(group_id: &str, records: &[Record]) -> Result<Option<Bytes>> {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = since.map_or(0, |since| since.as_millis() as i64);
    let mut builder: Option<BatchBuilder> = None;
    for record in records {
        let mut record = record.clone();
        record.headers.retain(|header| header.key != GROUP_HEADER);
        record.headers.push(Header {
            key: GROUP_HEADER.to_owned(),
            value: Some(Bytes::copy_from_slice(group_id.as_bytes())),
        });
        let time = record.timestamp_ms.unwrap_or(now);
        match &mut builder {
            Some(batch) => batch.push(&record, time),
            None => builder = Some(BatchBuilder::new(&record, time, Vec::new())),
        }
    }
    let Some(builder) = builder else {
        return Ok(None);
    };
    let closed = builder.close(Compression::None);
    let closed = closed.map_err(|error| Error::Config {
        setting: "compression",
        reason: error.to_string(),
    })?;
    let sealed = closed.seal(ProducerStamp::NONE);
    Ok(Some(batch::for_one_group(&sealed)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_batch_names_its_target_group() {
        let old = Record::new("t", "a").with_header(GROUP_HEADER, "old");
        let records = [old, Record::new("t", "b").with_header("lang", "en")];
        let bytes = batch_for("jobs", &records).unwrap().unwrap();
        assert_eq!(i16::from_be_bytes([bytes[21], bytes[22]]), 0x100);
        let mut read = Vec::new();
        for batch in batch::split_batches(bytes).unwrap() {
            let topic_partition = TopicPartition::new("t", 0);
            batch
                .read(&topic_partition, 0, usize::MAX, &mut read)
                .unwrap();
        }
        let headers = read.iter().map(|record| {
            let headers = record.headers.iter();
            let shown = headers.map(|h| format!("{}={:?}", h.key, h.value.as_ref().unwrap()));
            shown.collect::<Vec<_>>().join(" ")
        });
        let group = "__dlq.redrive.group=b\"jobs\"";
        let expected = [group.to_owned(), format!("lang=b\"en\" {group}")];
        assert_eq!(headers.collect::<Vec<_>>(), expected);
        assert_eq!(batch_for("jobs", &[]).unwrap(), None);
    }
}
