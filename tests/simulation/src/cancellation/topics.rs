//! The topics that the programs read and write, and what the checks find in them.

use super::case::Case;
use std::collections::BTreeSet;
use std::time::Duration;
use tidelog_client::{
    Admin, ClientConfig, Consumer, ConsumerConfig, ConsumerRecord, Isolation, NewTopic, Producer,
    ProducerConfig, Record, Result, StartPosition, TopicPartition,
};

/// All cases read this topic, each in its own group.
pub const INPUT: &str = "input";
pub const DEAD_LETTERS: &str = "input.dlq";
const PARTITIONS: i32 = 2;
/// The records of each partition, in batches of two.
const END: i64 = 4;
pub const RECORDS: usize = PARTITIONS as usize * END as usize;
/// The output topics reject larger batches.
pub const BATCH_BYTES_MAX: usize = 600;

/// A record of the input, as its partition and offset.
pub type RecordId = (i32, i64);

pub fn id(record: &ConsumerRecord) -> RecordId {
    (record.partition, record.offset)
}

pub fn all_ids() -> BTreeSet<RecordId> {
    (0..PARTITIONS)
        .flat_map(|partition| (0..END).map(move |offset| (partition, offset)))
        .collect()
}

pub fn input_partitions() -> Vec<TopicPartition> {
    (0..PARTITIONS)
        .map(|partition| TopicPartition::new(INPUT, partition))
        .collect()
}

async fn create(admin: &Admin, name: &str, partitions: i32) -> Result<()> {
    let topic = NewTopic {
        name: name.to_owned(),
        partitions: Some(partitions),
        configs: vec![("max.message.bytes".to_owned(), BATCH_BYTES_MAX.to_string())],
        ..NewTopic::default()
    };
    admin.create_topic(&topic, false).await
}

pub async fn create_input(admin: &Admin, client: &ClientConfig) -> Result<()> {
    create(admin, INPUT, PARTITIONS).await?;
    create(admin, DEAD_LETTERS, 1).await?;
    let producer = Producer::new(client.clone(), ProducerConfig::default()).await?;
    for (partition, _) in all_ids().into_iter().step_by(2) {
        let record = Record::new(INPUT, "v").with_partition(partition);
        producer.send_atomic(&[record.clone(), record]).await?;
    }
    producer.close().await
}

/// Creates the topic that the cases of this call write to.
pub async fn create_output(case: &Case) -> Result<()> {
    create(&case.admin, &case.call_name(), 1).await
}

/// Returns a record for the output, by which the case is recognized.
pub fn output(case: &Case, value: impl Into<String>) -> Record {
    Record::new(case.call_name(), value.into()).with_key(case.name())
}

/// The offset of the next record in a topic of one partition.
pub async fn end_of(case: &Case, topic: &str) -> Result<i64> {
    Ok(case
        .admin
        .offsets([(topic.to_owned(), 0, StartPosition::Latest)])
        .await?[0]
        .2)
}

/// Reads the committed records from `start` to the present end, once no transaction is open.
pub async fn read_from(case: &Case, topic: &str, start: i64) -> Result<Vec<ConsumerRecord>> {
    let end = end_of(case, topic).await?;
    let config = ConsumerConfig::default()
        .with_isolation(Isolation::ReadCommitted)
        .with_wait_max(Duration::from_millis(10));
    let mut consumer = Consumer::new(case.client.clone(), config).await?;
    consumer
        .assign([(topic, 0, StartPosition::Offset(start))])
        .await?;
    let (mut records, mut next) = (Vec::new(), start);
    while next < end {
        let fetched = consumer.next().await?;
        next = fetched.next_offset;
        records.extend(fetched.records);
    }
    Ok(records)
}

/// The values that this case has written to its output from `start` on.
pub async fn read_output(case: &Case, start: i64) -> Result<Vec<String>> {
    let records = read_from(case, &case.call_name(), start).await?.into_iter();
    let own = records.filter(|record| record.key.as_deref() == Some(case.name().as_bytes()));
    let text = |record: ConsumerRecord| {
        String::from_utf8_lossy(&record.value.unwrap_or_default()).into_owned()
    };
    Ok(own.map(text).collect())
}

/// The records of the input that lie before the committed offsets of the case's group.
pub async fn committed(case: &Case) -> Result<BTreeSet<RecordId>> {
    let offsets = case.admin.group_offsets(&case.name()).await?.into_iter();
    let ids =
        offsets.flat_map(|(at, committed)| (0..committed.offset).map(move |o| (at.partition, o)));
    Ok(ids.collect())
}

/// Checks that the records that were read have no gap.
pub fn assert_no_gap(case: &Case, read: &BTreeSet<RecordId>) {
    let follows =
        |&(partition, offset): &RecordId| offset == 0 || read.contains(&(partition, offset - 1));
    assert!(
        read.iter().all(follows),
        "{case}: a record was skipped: {read:?}"
    );
}
