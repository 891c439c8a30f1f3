//! Fetches the raw batches that each broker stores, directly from that broker.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use bytes::{Buf, Bytes};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{BrokerId, FetchRequest, FetchResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::records::RecordBatchDecoder;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use super::wire;

/// The last version that identifies topics by name.
pub(super) const FETCH_VERSION: i16 = 12;

/// A replica must catch up within this time.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// The position of the last offset delta in a record batch, and the length of the batch header.
const LAST_OFFSET_DELTA: usize = 23;
const HEADER_LEN: usize = 61;

type KeyValue = (Option<Bytes>, Option<Bytes>);

/// One broker's data for a partition.
pub struct Stored {
    pub bytes: Vec<u8>,
}

impl Stored {
    /// The key and value at each offset.
    pub(super) fn records(&self) -> Result<BTreeMap<i64, KeyValue>> {
        let mut bytes = Bytes::copy_from_slice(&self.bytes);
        let mut records = BTreeMap::new();
        while !bytes.is_empty() {
            for record in RecordBatchDecoder::decode(&mut bytes)?.records {
                records.insert(record.offset, (record.key, record.value));
            }
        }
        Ok(records)
    }

    /// Whether the two replicas differ at an offset that both have. Undecodable data counts as a
    /// difference.
    #[must_use]
    pub fn contradicts(&self, other: &Stored) -> bool {
        let (Ok(ours), Ok(other_records)) = (self.records(), other.records()) else {
            return true;
        };
        let mut common = ours
            .iter()
            .filter_map(|(offset, record)| Some((record, other_records.get(offset)?)));
        common.any(|(ours, other_records)| ours != other_records)
    }
}

/// The batches of one partition at `offsets`, as stored by the broker at `address`.
///
/// # Errors
/// Fails if they are not all available within a minute.
pub async fn read(
    address: &str,
    topic: &str,
    partition: i32,
    offsets: Range<i64>,
) -> Result<Stored> {
    let deadline = Instant::now() + READ_TIMEOUT;
    let mut stored = Vec::new();
    let (mut next, end) = (offsets.start, offsets.end);
    let mut last = anyhow::anyhow!("no data was received");
    while next < end {
        if Instant::now() > deadline {
            let message = format!("{topic}-{partition} on {address} stops at {next}, below {end}");
            return Err(last.context(message));
        }
        let fetching = fetch(address, topic, partition, next);
        let batches = match timeout(Duration::from_secs(5), fetching).await {
            Ok(Ok(batches)) if !batches.is_empty() => batches,
            Ok(Ok(_)) => {
                sleep(Duration::from_millis(100)).await;
                continue;
            }
            Ok(Err(error)) => {
                last = error;
                sleep(Duration::from_millis(100)).await;
                continue;
            }
            Err(_) => {
                last = anyhow::anyhow!("no response within 5 s");
                continue;
            }
        };
        next = take_batches(&batches, next, &mut stored)?;
    }
    Ok(Stored { bytes: stored })
}

/// Copies the complete batches and returns the next offset.
fn take_batches(mut bytes: &[u8], mut next: i64, stored: &mut Vec<u8>) -> Result<i64> {
    while bytes.len() >= HEADER_LEN {
        let mut header = bytes;
        let base = header.get_i64();
        let length = 12 + usize::try_from(header.get_i32())?;
        if bytes.len() < length {
            break;
        }
        let delta = (&bytes[LAST_OFFSET_DELTA..]).get_i32();
        let after = base + i64::from(delta) + 1;
        // Compaction may leave gaps, but offsets must never go back.
        if after <= next {
            bail!("received a batch at offset {base} when fetching offset {next}");
        }
        next = after;
        stored.extend_from_slice(&bytes[..length]);
        bytes = &bytes[length..];
    }
    Ok(next)
}

async fn fetch(address: &str, topic: &str, partition: i32, offset: i64) -> Result<Bytes> {
    let mut stream = TcpStream::connect(address).await?;
    let frame = wire::frame(&fetch_request(topic, partition, offset), FETCH_VERSION, 1)?;
    stream.write_all(&frame).await?;
    let response = wire::read_response::<FetchRequest>(&mut stream, FETCH_VERSION, 1).await?;
    Ok(partition_data(response)?.records.unwrap_or_default())
}

/// A consumer's request, which a follower serves too.
pub(super) fn fetch_request(topic: &str, partition: i32, offset: i64) -> FetchRequest {
    let fetch_partition = FetchPartition::default()
        .with_partition(partition)
        .with_current_leader_epoch(-1)
        .with_fetch_offset(offset)
        .with_partition_max_bytes(4 << 20);
    let topic = TopicName(StrBytes::from_string(topic.to_owned()));
    FetchRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_max_wait_ms(100)
        .with_min_bytes(1)
        .with_max_bytes(16 << 20)
        .with_session_epoch(-1)
        .with_topics(vec![
            FetchTopic::default()
                .with_topic(topic)
                .with_partitions(vec![fetch_partition]),
        ])
}

/// The only partition of a response, unless it has an error.
pub(super) fn partition_data(mut response: FetchResponse) -> Result<PartitionData> {
    let mut topic = response
        .responses
        .pop()
        .context("the response has no topic")?;
    let data = topic
        .partitions
        .pop()
        .context("the response has no partition")?;
    if data.error_code != 0 {
        bail!("error {}", data.error_code);
    }
    Ok(data)
}
