//! Records, producers and transactions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tidelog_client::*;

use super::any;

fn records(record: Record, read: ConsumerRecord) {
    let _: Record = Record::new("topic", "value")
        .with_key(vec![1_u8])
        .with_partition(0)
        .with_timestamp_ms(0_i64)
        .with_header("key", Bytes::new());
    let _: Record = Record {
        topic: Arc::from("topic"),
        ..Record::default()
    };
    let _: Arc<str> = record.topic;
    let _: Option<i32> = record.partition;
    let _: Option<Bytes> = record.key;
    let _: Option<Bytes> = record.value;
    let _: Vec<Header> = record.headers;
    let _: Option<i64> = record.timestamp_ms;
    let _: ConsumerRecord = ConsumerRecord {
        topic: Arc::from("topic"),
        partition: 0_i32,
        offset: 0_i64,
        timestamp_ms: 0_i64,
        key: Some(Bytes::new()),
        value: Some(Bytes::new()),
        headers: vec![Header {
            key: String::new(),
            value: Some(Bytes::new()),
        }],
    };
    let _: (Arc<str>, i32, i64, i64) = (read.topic, read.partition, read.offset, read.timestamp_ms);
    let _: (Option<Bytes>, Option<Bytes>, Vec<Header>) = (read.key, read.value, read.headers);
}

fn positions(place: TopicPartition) {
    let _: TopicPartition = TopicPartition::new("topic", 0);
    let _: TopicPartition = (String::from("topic"), 0).into();
    let _: BTreeMap<TopicPartition, i64> = BTreeMap::from([(place.clone(), 0)]);
    let _: String = place.to_string();
    let _: TopicPartition = TopicPartition {
        topic: place.topic,
        partition: place.partition,
    };
    let _: [StartPosition; 4] = [
        StartPosition::Earliest,
        StartPosition::Latest,
        StartPosition::Offset(0_i64),
        StartPosition::Timestamp(0_i64),
    ];
}

async fn traces(record: ConsumerRecord) -> Result<(), NotATraceparent> {
    let context: TraceContext = TraceContext::begin().child();
    let _: Option<TraceContext> = TraceContext::current();
    let _: Option<TraceContext> = TraceContext::of(&record);
    let _: u8 = context.scope("name", async { 1 }).await;
    let _: TraceContext = context.to_string().parse()?;
    Ok(())
}

fn producer_config(config: ProducerConfig) {
    let _: ProducerConfig = ProducerConfig::default()
        .with_acks(Acks::All)
        .with_idempotent(true)
        .with_compression(Compression::Zstd)
        .with_partitioner(Partitioner::ByKey)
        .with_batch_bytes(1)
        .with_linger(Duration::ZERO)
        .with_buffer_bytes(1)
        .with_delivery_timeout(Duration::ZERO)
        .with_create_topics(true)
        .with_trace(true)
        .with_transactional_id("id")
        .with_transaction_timeout(Duration::ZERO);
    let _: Acks = config.acks;
    let _: bool = config.idempotent;
    let _: Compression = config.compression;
    let _: Partitioner = config.partitioner;
    let _: usize = config.batch_bytes;
    let _: Duration = config.linger;
    let _: usize = config.buffer_bytes;
    let _: usize = config.request_bytes_max;
    let _: usize = config.in_flight_max;
    let _: Duration = config.delivery_timeout;
    let _: bool = config.create_topics;
    let _: bool = config.trace;
    let _: Option<String> = config.transactional_id;
    let _: Duration = config.transaction_timeout;
    let _: [Acks; 3] = [Acks::None, Acks::Leader, Acks::All];
    let _: [Partitioner; 4] = [
        Partitioner::ByKey,
        Partitioner::Sticky,
        Partitioner::RoundRobin,
        Partitioner::own(|_: &Record, _partitions: usize| 0),
    ];
    let _: i32 = partition_of_key(b"key", 6);
}

fn compression() {
    let _: [Compression; 5] = Compression::ALL;
    let all = [
        Compression::None,
        Compression::Gzip,
        Compression::Snappy,
        Compression::Lz4,
        Compression::Zstd,
    ];
    let _: [&'static str; 5] = all.map(Compression::name);
    let _: Option<Compression> = "zstd".parse().ok();
}

async fn producer() -> Result<()> {
    let producer: Producer = Producer::new(any(), ProducerConfig::default()).await?;
    let delivery: Delivery = producer.send(any::<Record>()).await?;
    let position: RecordPosition = delivery.await?;
    let _: [u8; 16] = position.topic_id;
    let _: i32 = position.partition;
    let _: Option<i64> = position.offset;
    producer.flush().await?;
    let progress: Progress = producer.progress();
    let _: (u64, u64) = (progress.delivered_records, progress.failed_records);
    let _: Option<Error> = progress.first_error;
    let _: usize = progress.buffered_bytes;
    producer.clone().close().await
}

async fn queue_records(producer: Producer) -> Result<()> {
    let record: Record = Record::new("topic", "value")
        .with_delay(Duration::ZERO)
        .with_priority(1_u8)
        .with_ttl(Duration::ZERO);
    let _: Delivery = producer.send_atomic(&[record]).await?;
    let _: bool = producer.is_throttled();
    Ok(())
}

async fn transaction(producer: Producer, group: Committer) -> Result<()> {
    let transaction: Transaction = producer.begin().await?;
    let delivery: Delivery = transaction.send(any::<Record>()).await?;
    let offsets: BTreeMap<TopicPartition, i64> = BTreeMap::new();
    transaction.send_offsets(&group, &offsets).await?;
    let _: RecordPosition = delivery.await?;
    transaction.commit().await?;
    producer.begin().await?.abort().await
}
