//! Tests when and how the producer sends records, and what it reports about those it cannot send.

use super::*;
use crate::mock::CALL_TIMEOUT;
use crate::mock_topics::{self, MockTopics};
use crate::{ErrorCode, Partitioner, RetryPolicy};
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const SECOND: Duration = Duration::from_secs(1);

async fn producer(config: ProducerConfig) -> (Producer, Arc<Mutex<MockTopics>>) {
    let (client, topics) = mock_topics::start();
    (Producer::new(client, config).await.unwrap(), topics)
}

fn lingering() -> ProducerConfig {
    ProducerConfig::default().with_linger(10 * SECOND)
}

fn record(bytes: usize) -> Record {
    Record::new("t", vec![0; bytes]).with_partition(0)
}

fn batch_lengths(topics: &Mutex<MockTopics>) -> Vec<usize> {
    topics.lock().batches("t", 0).iter().map(Vec::len).collect()
}

#[tokio::test(start_paused = true)]
async fn a_batch_is_sent_when_the_next_record_does_not_fit_or_after_the_linger_time() {
    let (producer, topics) = producer(lingering().with_batch_bytes(1024)).await;
    for bytes in [300, 300, 2000] {
        producer.send(record(bytes)).await.unwrap();
    }
    sleep(9 * SECOND).await;
    assert_eq!(batch_lengths(&topics), [2]);
    sleep(2 * SECOND).await;
    assert_eq!(batch_lengths(&topics), [2, 1]);
}

#[tokio::test(start_paused = true)]
async fn partitions_share_a_request_up_to_its_size_limit() {
    for (request_bytes_max, requests) in [(4000, &[2][..]), (1500, &[1, 1]), (1, &[1, 1])] {
        let mut config = lingering();
        config.request_bytes_max = request_bytes_max;
        let (producer, topics) = producer(config).await;
        for partition in 0..2 {
            let record = record(1000).with_partition(partition);
            producer.send(record).await.unwrap();
        }
        producer.flush().await.unwrap();
        assert_eq!(topics.lock().requests, requests, "{request_bytes_max}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_dropping_the_last_clone_discards_unsent_records() {
    let (producer, topics) = producer(lingering()).await;
    let clone = producer.clone();
    let kept = producer.send(record(1)).await.unwrap();
    drop(producer);
    assert_eq!(kept.await.unwrap().offset, Some(0));
    let discarded = clone.send(record(1)).await.unwrap();
    drop(clone);
    assert!(matches!(discarded.await, Err(Error::Closed)));
    assert_eq!(batch_lengths(&topics), [1]);
}

#[tokio::test(start_paused = true)]
async fn atomic_records_get_one_batch_in_call_order() {
    let (producer, topics) = producer(lingering().with_batch_bytes(1024)).await;
    producer.send(record(1)).await.unwrap();
    let atomic = producer.send_atomic(&vec![record(1000); 3]).await.unwrap();
    producer.send(record(1)).await.unwrap();
    producer.flush().await.unwrap();
    assert_eq!(atomic.await.unwrap().offset, Some(1));
    assert_eq!(batch_lengths(&topics), [1, 3, 1]);
}

#[tokio::test(start_paused = true)]
async fn an_atomic_batch_that_is_too_large_is_not_split() {
    let (producer, topics) = producer(lingering()).await;
    topics.lock().produce_error = Some(ErrorCode::MESSAGE_TOO_LARGE);
    let atomic = producer.send_atomic(&vec![record(1); 3]).await.unwrap();
    let code = atomic.await.unwrap_err().code();
    assert_eq!(code, Some(ErrorCode::MESSAGE_TOO_LARGE));
    assert_eq!(topics.lock().requests, [1]);
    let progress = producer.progress();
    assert_eq!(progress.failed_records, 3);
    assert_eq!(progress.first_error.unwrap().code(), code);
}

#[tokio::test(start_paused = true)]
async fn calls_that_conflict_with_their_arguments_or_the_settings_are_rejected() {
    let (producer, _topics) = producer(lingering()).await;
    for records in [
        vec![],
        vec![record(1), record(1).with_partition(1)],
        vec![record(1), Record::new("other", "v").with_partition(0)],
    ] {
        let sent = producer.send_atomic(&records).await;
        assert!(matches!(sent, Err(Error::Config { .. })), "{sent:?}");
    }
    assert!(matches!(producer.begin().await, Err(Error::Config { .. })));

    let (client, _cluster) = crate::consumer::mock_cluster::start(&[0]);
    let config = ProducerConfig::default().with_transactional_id("x");
    let producer = Producer::new(client, config).await.unwrap();
    for sent in [
        producer.send(record(1)).await,
        producer.send_atomic(&[record(1)]).await,
    ] {
        assert!(matches!(sent, Err(Error::Config { .. })), "{sent:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_partitioner_that_chooses_a_missing_partition_fails_the_send() {
    for chosen in [-1, 2] {
        let config = lingering().with_partitioner(Partitioner::own(move |_, _| chosen));
        let (producer, _topics) = producer(config).await;
        let sent = producer.send(Record::new("t", "v")).await;
        let is_unknown = matches!(sent, Err(Error::UnknownPartition { count: 2, .. }));
        assert!(is_unknown, "{sent:?}");
        assert_eq!(producer.progress().buffered_bytes, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_send_waits_for_buffer_space_until_the_call_timeout() {
    let (producer, topics) = producer(lingering().with_buffer_bytes(1024)).await;
    topics.lock().is_leaderless = true;
    producer.send(record(600)).await.unwrap();
    let began = Instant::now();
    let sent = producer.send(record(600)).await;
    assert!(matches!(sent, Err(Error::Timeout { .. })), "{sent:?}");
    assert_eq!(began.elapsed(), CALL_TIMEOUT);
    assert!((600..=1024).contains(&producer.progress().buffered_bytes));
}

#[tokio::test(start_paused = true)]
async fn records_are_retried_until_the_delivery_timeout_whatever_the_policy_allows() {
    let (before, after) = (
        ErrorCode::NOT_ENOUGH_REPLICAS,
        ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND,
    );
    for (is_leaderless, code) in [(true, before), (false, before), (false, after)] {
        let (client, topics) = mock_topics::start();
        let client = client.with_retry(RetryPolicy::fixed(SECOND).with_tries(1));
        topics.lock().is_leaderless = is_leaderless;
        topics.lock().produce_error = Some(code);
        let config = ProducerConfig::default().with_delivery_timeout(10 * SECOND);
        let producer = Producer::new(client, config).await.unwrap();
        let began = Instant::now();
        let error = producer.send(record(1)).await.unwrap().await.unwrap_err();
        assert_eq!(began.elapsed().as_secs(), 10);
        assert!(is_leaderless || topics.lock().requests.len() > 5);
        match error {
            Error::Timeout { .. } => assert_eq!(code, before),
            Error::Uncertain { .. } => assert_eq!(code, after),
            error => panic!("{error}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_denial_after_an_attempt_that_may_have_written_is_uncertain() {
    let (producer, topics) = producer(ProducerConfig::default()).await;
    topics.lock().produce_error = Some(ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND);
    let sent = producer.send(record(1)).await.unwrap();
    sleep(SECOND).await;
    topics.lock().produce_error = Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    assert!(matches!(sent.await, Err(Error::Uncertain { .. })));
    let sent = producer.send(record(1)).await.unwrap().await;
    assert!(matches!(sent, Err(Error::Broker { .. })), "{sent:?}");
}

#[tokio::test(start_paused = true)]
async fn the_broker_may_create_a_topic_only_if_the_producer_allows_it() {
    for create in [true, false] {
        let (producer, topics) = producer(lingering().with_create_topics(create)).await;
        producer.send(record(1)).await.unwrap();
        assert_eq!(topics.lock().may_create, create);
    }
}

#[tokio::test(start_paused = true)]
async fn only_single_records_of_a_tracing_producer_carry_the_trace() {
    for trace in [true, false] {
        let (producer, topics) = producer(lingering().with_trace(trace)).await;
        let sending = async {
            producer.send(record(1)).await.unwrap();
            producer.send_atomic(&[record(1)]).await.unwrap();
        };
        TraceContext::begin().scope("test", sending).await;
        producer.send(record(1)).await.unwrap();
        producer.flush().await.unwrap();
        let records = topics.lock().records("t");
        let traced = records.iter().map(|r| TraceContext::of(r).is_some());
        assert_eq!(traced.collect::<Vec<_>>(), [trace, false, false]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_record_gets_the_current_time_and_the_headers_of_its_queue_options() {
    let (producer, topics) = producer(lingering()).await;
    let before_ms = now_ms();
    let options = record(1).with_delay(60 * SECOND).with_priority(7);
    producer.send(options.with_ttl(SECOND)).await.unwrap();
    producer.flush().await.unwrap();
    let sent_ms = before_ms..=now_ms();
    let written = topics.lock().records("t").remove(0);
    assert!(sent_ms.contains(&written.timestamp_ms));
    let headers = written.headers.iter().map(|header| {
        let value = std::str::from_utf8(header.value.as_ref().unwrap()).unwrap();
        (header.key.as_str(), value.parse::<i64>().unwrap())
    });
    let headers: Vec<_> = headers.collect();
    assert_eq!(headers[0].0, "tl.due");
    assert!(sent_ms.contains(&(headers[0].1 - 60_000)));
    assert_eq!(headers[1..], [("tl.priority", 7), ("tl.ttl", 1000)]);
}
