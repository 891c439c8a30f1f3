//! The topics of a life, and the probe that keeps writing to all their partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use bytes::{Bytes, BytesMut};
use futures_util::future::join_all;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::records::{
    Compression, NO_PARTITION_LEADER_EPOCH, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_SEQUENCE, Record,
    RecordBatchEncoder, RecordEncodeOptions, TimestampType,
};
use tidelog_client::{Admin, Destination, NewTopic};
use tokio::time::{sleep, timeout};

use super::observer::{Observer, unix_ms};
use crate::check::life::age::{COMPACTION_LAG_MS, RETENTION_MS, SEGMENT_MS};
use crate::check::life::status::ProbeRound;
use crate::history::{Kind, Op, ProcessId, Value};
use crate::run::writers::next_value;
use crate::run::{APPENDED, BROKERS, TRANSACTED, TRANSFERRED, key_of};

pub const EXPIRING: &str = "expiring";
pub const COMPACTED: &str = "compacted";
/// Needs all its replicas for a write, so that every lost broker causes an outage to report.
pub const STRICT: &str = "strict";
/// The topics that keep all their records, which the history lists.
pub const KEPT: [&str; 2] = [APPENDED, TRANSACTED];
const TOPICS: [&str; 6] = [
    APPENDED,
    TRANSACTED,
    TRANSFERRED,
    EXPIRING,
    COMPACTED,
    STRICT,
];
/// The partitions of each topic.
pub const PARTITIONS: i32 = 2;

const INTERVAL: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_secs(5);
/// The last version that identifies topics by name.
const PRODUCE_VERSION: i16 = 12;
/// Above the processes of the workloads and of the final reads.
const FIRST_PROCESS: ProcessId = 10_000;

pub fn topics() -> impl Iterator<Item = NewTopic> {
    TOPICS.into_iter().map(|name| {
        let compact = ("cleanup.policy", "compact".to_owned());
        let retention = ("retention.ms", RETENTION_MS.to_string());
        let configs = match name {
            TRANSFERRED => vec![compact],
            EXPIRING => vec![retention, ("segment.ms", SEGMENT_MS.to_string())],
            COMPACTED => vec![
                compact,
                ("max.compaction.lag.ms", COMPACTION_LAG_MS.to_string()),
                ("segment.ms", i32::MAX.to_string()),
            ],
            STRICT => vec![retention, ("min.insync.replicas", BROKERS.to_string())],
            _ => Vec::new(),
        };
        let configs = configs.into_iter();
        NewTopic {
            name: name.to_owned(),
            partitions: Some(PARTITIONS),
            replication_factor: Some(BROKERS as i16),
            configs: configs
                .map(|(name, value)| (name.to_owned(), value))
                .collect(),
            ..NewTopic::default()
        }
    })
}

/// One record of the probe.
pub struct Write {
    pub topic: String,
    pub partition: i32,
    pub value: Value,
    /// The number of spaces after the value.
    pub padding_bytes: usize,
}

/// Writes one record to every partition in each round, without retries, until it is dropped.
pub async fn run(observer: Arc<Observer>) {
    let mut admin = None;
    // A write that has timed out may be appended after a later one, so each round is a process.
    for process in FIRST_PROCESS..ProcessId::MAX {
        let began_ms = observer.recorder.now_ms();
        let keys = |topic| (0..PARTITIONS).map(move |partition| key_of(topic, partition));
        let mut failed: BTreeSet<String> = TOPICS.into_iter().flat_map(keys).collect();
        if let Ok(Ok((admin, leaders))) = timeout(TIMEOUT, plan(&observer, &mut admin)).await {
            let sends = leaders
                .iter()
                .map(|(leader, writes)| send(admin, *leader, writes, TIMEOUT));
            for (writes, offsets) in leaders.values().zip(join_all(sends).await) {
                let offsets = offsets.unwrap_or_default();
                for write in writes {
                    let key = key_of(&write.topic, write.partition);
                    let offset = offsets.get(&key).copied();
                    failed.retain(|other| offset.is_none() || *other != key);
                    if KEPT.contains(&&*write.topic) {
                        let kind = offset.map_or(Kind::Info, |_| Kind::Ok);
                        let (values, offsets) = (vec![write.value], vec![offset]);
                        let op = Op::Send {
                            key,
                            values,
                            offsets,
                        };
                        observer.recorder.event(process, kind, op);
                    }
                }
            }
        }
        if !failed.is_empty() {
            // The next round asks another broker for the leaders.
            admin = None;
        }
        observer
            .timeline()
            .rounds
            .push(ProbeRound { began_ms, failed });
        sleep(INTERVAL).await;
    }
}

/// The writes of a round, by leader.
async fn plan<'a>(
    observer: &Observer,
    admin: &'a mut Option<Admin>,
) -> Result<(&'a Admin, BTreeMap<i32, Vec<Write>>)> {
    let admin = match admin {
        Some(admin) => admin,
        None => admin.insert(Admin::new(observer.run.client()).await?),
    };
    let mut leaders: BTreeMap<i32, Vec<Write>> = BTreeMap::new();
    for topic in admin
        .list_topics()
        .await?
        .iter()
        .filter(|topic| !topic.internal)
    {
        for partition in &topic.partitions {
            if let Some(leader) = partition.leader {
                leaders.entry(leader).or_default().push(Write {
                    topic: topic.name.clone(),
                    partition: partition.index,
                    value: next_value(),
                    padding_bytes: 0,
                });
            }
        }
    }
    Ok((admin, leaders))
}

/// Returns the offset of each acknowledged write.
pub async fn send(
    admin: &Admin,
    leader: i32,
    writes: &[Write],
    limit: Duration,
) -> Result<BTreeMap<String, i64>> {
    let mut request = ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(limit.as_millis() as i32 - 1_000);
    for of_topic in writes.chunk_by(|a, b| a.topic == b.topic) {
        let name = TopicName(StrBytes::from_string(of_topic[0].topic.clone()));
        let mut topic = TopicProduceData::default().with_name(name);
        for write in of_topic {
            let data = PartitionProduceData::default().with_index(write.partition);
            topic
                .partition_data
                .push(data.with_records(Some(batch(write)?)));
        }
        request.topic_data.push(topic);
    }
    let sending = admin.send_raw(Destination::Broker(leader), PRODUCE_VERSION, &request);
    let mut offsets = BTreeMap::new();
    for topic in timeout(limit, sending).await??.responses {
        let written = topic
            .partition_responses
            .iter()
            .filter(|p| p.error_code == 0);
        offsets.extend(written.map(|p| (key_of(&topic.name, p.index), p.base_offset)));
    }
    Ok(offsets)
}

/// The readers of every workload can parse this record: for `transfers`, it is an empty account.
fn batch(write: &Write) -> Result<Bytes> {
    let padding = " ".repeat(write.padding_bytes);
    let record = Record {
        transactional: false,
        control: false,
        delete_horizon: false,
        partition_leader_epoch: NO_PARTITION_LEADER_EPOCH,
        producer_id: NO_PRODUCER_ID,
        producer_epoch: NO_PRODUCER_EPOCH,
        timestamp_type: TimestampType::Creation,
        offset: 0,
        sequence: NO_SEQUENCE,
        timestamp: unix_ms(),
        key: Some(Bytes::from(format!("probe-{}", write.partition))),
        value: Some(Bytes::from(format!("{} 0{padding}", write.value))),
        headers: Default::default(),
    };
    let options = RecordEncodeOptions {
        version: 2,
        compression: Compression::None,
    };
    let mut bytes = BytesMut::new();
    RecordBatchEncoder::encode(&mut bytes, &[record], &options)?;
    Ok(bytes.freeze())
}
