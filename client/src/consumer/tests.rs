use super::*;
use crate::ErrorCode;
use crate::batch::{HEADER_BYTES, ProducerStamp, restamp};
use crate::mock::{self, CALL_TIMEOUT, MockRequest};
use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::{
    FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse, MetadataRequest,
};
use parking_lot::Mutex;
use tokio::time::timeout;

/// A pseudo error code: the leader never responds to a fetch.
const HANGS: i16 = i16::MIN;
/// A pseudo error code: the leader responds without records, as during a download.
const DOWNLOADS: i16 = i16::MIN + 1;

/// A mock topic in which every readable partition has the same batches.
#[derive(Debug, Clone)]
struct Topic {
    leaders: Vec<Option<i32>>,
    /// The error code that each partition's leader returns instead of records.
    codes: Vec<i16>,
    /// The batches, each with its last offset.
    batches: Vec<(i64, Bytes)>,
}

impl Topic {
    /// Each partition has one record.
    fn new(leaders: &[Option<i32>], codes: &[i16]) -> Topic {
        Topic {
            leaders: leaders.to_vec(),
            codes: codes.to_vec(),
            batches: vec![(0, mock::batch("v"))],
        }
    }

    fn respond(&self, incoming: &MockRequest) -> Option<BytesMut> {
        let mut hangs = false;
        let response = incoming
            .with(|_: MetadataRequest| mock::cluster("t", &self.leaders))
            .or_else(|| incoming.with(|request| self.offsets(request)))
            .or_else(|| {
                incoming.with(|request: FetchRequest| {
                    let mut partitions = request.topics.iter().flat_map(|t| &t.partitions);
                    hangs = partitions.any(|p| self.codes[p.partition as usize] == HANGS);
                    self.fetch(request)
                })
            });
        if hangs { Some(mock::never()) } else { response }
    }

    fn offsets(&self, request: ListOffsetsRequest) -> ListOffsetsResponse {
        let topics = request.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|p| {
                let code = self.codes[p.partition_index as usize];
                ListOffsetsPartitionResponse::default()
                    .with_partition_index(p.partition_index)
                    .with_error_code(code.max(0))
                    .with_offset(0)
            });
            ListOffsetsTopicResponse::default()
                .with_name(topic.name)
                .with_partitions(partitions.collect())
        });
        ListOffsetsResponse::default().with_topics(topics.collect())
    }

    fn fetch(&self, request: FetchRequest) -> FetchResponse {
        let topics = request.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|p| {
                let code = self.codes[p.partition as usize];
                let batches = self.batches.iter().filter(|_| code == 0);
                let left = batches.filter(|(last, _)| *last >= p.fetch_offset);
                let left: Vec<_> = left.map(|(_, batch)| &batch[..]).collect();
                let end = self.batches.last().map_or(0, |(last, _)| last + 1);
                PartitionData::default()
                    .with_partition_index(p.partition)
                    .with_error_code(code.max(0))
                    .with_high_watermark(end)
                    .with_last_stable_offset(end)
                    .with_records(Some(left.concat().into()))
            });
            FetchableTopicResponse::default()
                .with_topic_id(topic.topic_id)
                .with_partitions(partitions.collect())
        });
        FetchResponse::default().with_responses(topics.collect())
    }
}

/// Returns a consumer of these partitions from the earliest offset, and a handle for changing the
/// topic.
async fn consumer(topic: Topic, partitions: &[i32]) -> (Consumer, Arc<Mutex<Topic>>) {
    let topic = Arc::new(Mutex::new(topic));
    let shared = topic.clone();
    let mut client = mock::client(move |incoming| shared.lock().respond(incoming));
    client.metadata_timeout = 2 * CALL_TIMEOUT;
    let config = ConsumerConfig::default().with_wait_max(CALL_TIMEOUT / 10);
    let mut consumer = Consumer::new(client, config).await.unwrap();
    assign(&mut consumer, partitions).await;
    (consumer, topic)
}

async fn assign(consumer: &mut Consumer, partitions: &[i32]) {
    let starts = partitions
        .iter()
        .map(|&p| ("t", p, StartPosition::Earliest));
    consumer.assign(starts).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_leaderless_partition_does_not_block_others() {
    let topic = Topic::new(&[None, Some(1)], &[0, 0]);
    let (mut consumer, topic) = consumer(topic, &[0, 1]).await;
    let fetched = consumer.next().await.unwrap();
    assert_eq!((fetched.partition, fetched.records.len()), (1, 1));
    let more = timeout(3 * CALL_TIMEOUT, consumer.next()).await;
    assert!(
        more.is_err(),
        "expected neither records nor an error: {more:?}"
    );
    topic.lock().leaders[0] = Some(2);
    let fetched = consumer.next().await.unwrap();
    assert_eq!((fetched.partition, fetched.records.len()), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn next_times_out_when_no_partition_has_a_leader() {
    let topic = Topic::new(&[None, Some(1)], &[0, 0]);
    let (mut consumer, _topic) = consumer(topic, &[0]).await;
    for _ in 0..2 {
        let began = tokio::time::Instant::now();
        let error = consumer.next().await.unwrap_err();
        assert!(matches!(error, Error::Timeout { .. }), "{error}");
        assert!(error.to_string().contains("t-0 has no leader"), "{error}");
        assert!(began.elapsed() >= CALL_TIMEOUT);
    }
}

/// Failures of previously assigned partitions do not count against a new assignment.
#[tokio::test(start_paused = true)]
async fn the_timeout_restarts_with_a_new_assignment() {
    let (mut consumer, _topic) = consumer(Topic::new(&[None, None], &[0, 0]), &[0]).await;
    let nothing = timeout(CALL_TIMEOUT / 2, consumer.next()).await;
    assert!(nothing.is_err(), "{nothing:?}");
    assign(&mut consumer, &[1]).await;
    let began = tokio::time::Instant::now();
    let error = consumer.next().await.unwrap_err();
    assert!(matches!(error, Error::Timeout { .. }), "{error}");
    assert!(began.elapsed() >= CALL_TIMEOUT);
}

#[tokio::test(start_paused = true)]
async fn a_hung_leader_does_not_suppress_the_timeout() {
    let topic = Topic::new(&[Some(1), None], &[HANGS, 0]);
    let (mut consumer, _topic) = consumer(topic, &[0, 1]).await;
    let outcome = timeout(20 * CALL_TIMEOUT, consumer.next()).await;
    let error = outcome
        .expect("an error before the fetch times out")
        .unwrap_err();
    assert!(error.to_string().contains("t-1 has no leader"), "{error}");
}

/// Records before a corrupt batch must not be skipped with it.
#[tokio::test(start_paused = true)]
async fn records_before_a_corrupt_batch_are_returned_first() {
    let at = |offset: u8, value: &'static str| {
        let mut batch = mock::batch(value).to_vec();
        batch[7] = offset;
        (i64::from(offset), Bytes::from(batch))
    };
    let changed = |(offset, batch): (i64, Bytes), position: usize| {
        let mut batch = batch.to_vec();
        batch[position] ^= 3;
        (offset, Bytes::from(batch))
    };
    // One batch has a wrong record count, another a wrong checksum.
    let (_, miscounted) = changed(at(1, "b"), HEADER_BYTES - 1);
    let miscounted = restamp(&miscounted, ProducerStamp::NONE);
    let corrupt = changed(at(3, "d"), HEADER_BYTES);
    let mut topic = Topic::new(&[Some(1)], &[0]);
    topic.batches = vec![at(0, "a"), (1, miscounted), at(2, "c"), corrupt, at(4, "e")];
    let (mut consumer, _topic) = consumer(topic, &[0]).await;
    let topic_partition = TopicPartition::new("t", 0);
    for (value, corrupt_offset) in [("a", 1), ("c", 3)] {
        let fetched = consumer.next().await.unwrap();
        let values: Vec<_> = fetched
            .records
            .iter()
            .filter_map(|r| r.value.as_deref())
            .collect();
        assert_eq!(values, [value.as_bytes()]);
        let error = consumer.next().await.unwrap_err();
        assert!(
            matches!(error, Error::DamagedBatch { offset, .. } if offset == corrupt_offset),
            "{error}"
        );
        consumer
            .seek(&topic_partition, StartPosition::Offset(corrupt_offset + 1))
            .unwrap();
    }
    assert_eq!(consumer.next_record().await.unwrap().offset, 4);
}

/// A leader may return this error until an operator repairs the disk.
#[tokio::test(start_paused = true)]
async fn a_persistent_partition_error_is_reported_while_others_continue() {
    let storage = ErrorCode::KAFKA_STORAGE_ERROR;
    for broken_from_the_start in [true, false] {
        let code = i16::from(broken_from_the_start) * storage.0;
        let topic = Topic::new(&[Some(1), Some(1)], &[code, 0]);
        let (mut consumer, topic) = consumer(topic, &[0, 1]).await;
        let fetched = consumer.next().await.unwrap();
        if !broken_from_the_start {
            let other = consumer.next().await.unwrap();
            assert_eq!(fetched.partition + other.partition, 1);
            topic.lock().codes[0] = storage.0;
        } else {
            assert_eq!(fetched.partition, 1);
        }
        let error = consumer.next().await.unwrap_err();
        assert!(matches!(error, Error::Timeout { .. }), "{error}");
        let outcome = error.to_string();
        assert!(outcome.contains("fetch t-0"), "{outcome}");
        assert!(outcome.contains(&storage.to_string()), "{outcome}");

        let healthy = TopicPartition::new("t", 1);
        consumer.seek(&healthy, StartPosition::Offset(0)).unwrap();
        assert_eq!(consumer.next().await.unwrap().partition, 1);
        topic.lock().codes[0] = 0;
        let broken = TopicPartition::new("t", 0);
        consumer.seek(&broken, StartPosition::Offset(0)).unwrap();
        assert_eq!(consumer.next().await.unwrap().partition, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn an_empty_response_below_the_end_is_neither_the_end_nor_a_gap() {
    let (mut consumer, topic) = consumer(Topic::new(&[Some(1)], &[DOWNLOADS]), &[0]).await;
    let nothing = timeout(3 * CALL_TIMEOUT, consumer.next()).await;
    assert!(nothing.is_err(), "{nothing:?}");
    topic.lock().codes[0] = 0;
    assert_eq!(consumer.next_record().await.unwrap().offset, 0);
}

#[tokio::test(start_paused = true)]
async fn a_storage_error_between_empty_responses_is_reported() {
    let (mut consumer, topic) = consumer(Topic::new(&[Some(1)], &[DOWNLOADS]), &[0]).await;
    let codes = [DOWNLOADS, ErrorCode::KAFKA_STORAGE_ERROR.0];
    for code in codes.into_iter().cycle().take(20) {
        topic.lock().codes[0] = code;
        if let Ok(outcome) = timeout(CALL_TIMEOUT / 4, consumer.next()).await {
            let error = outcome.unwrap_err().to_string();
            assert!(error.contains("remote storage"), "{error}");
            return;
        }
    }
    panic!("the storage error was not reported");
}
