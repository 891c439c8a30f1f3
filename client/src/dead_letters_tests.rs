use super::*;
use crate::consumer::mock_cluster;
use crate::mock_topics::{self, MockTopics};
use crate::{ConsumerConfig, GroupConfig, ProducerConfig, StartPosition};
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::time::timeout;

const SECOND: Duration = Duration::from_secs(1);

/// Writes `records`, and returns a wrapper that reads both partitions of each of `read`.
async fn dead_letters(
    records: Vec<Record>,
    read: &[&str],
    policy: RetryPolicy,
) -> (DeadLetters, Arc<Mutex<MockTopics>>) {
    let (client, topics) = mock_topics::start();
    let producer = Producer::new(client.clone(), ProducerConfig::default());
    let producer = producer.await.unwrap();
    for record in records {
        producer.send(record.with_partition(1)).await.unwrap();
    }
    producer.flush().await.unwrap();
    let consumer = Consumer::new(client, ConsumerConfig::default());
    let mut consumer = consumer.await.unwrap();
    let both = |topic| [0, 1].map(|index| (topic, index, StartPosition::Offset(0)));
    let partitions = read.iter().copied().flat_map(both);
    consumer.assign(partitions).await.unwrap();
    (DeadLetters::new(consumer, producer, policy), topics)
}

async fn fail_if_bad(record: &ConsumerRecord) -> Result<(), String> {
    match record.value.as_deref() {
        Some(b"bad") => Err(format!("failed in {}", record.topic)),
        _ => Ok(()),
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_letter_has_the_last_reason_and_the_original_position() {
    let bad = Record::new("t", "bad")
        .with_key("k")
        .with_header("own", "h");
    let records = vec![Record::new("t", "good"), bad.with_timestamp_ms(5)];
    let read = ["t", "t.retry.1", "t.retry.2"];
    let (dead_letters, topics) = dead_letters(records, &read, RetryPolicy::never()).await;
    let mut dead_letters = dead_letters.with_retry_topics([Duration::ZERO; 2]);
    use Handled::{Done, Later, PutAside};
    for expected in [Done, Later, Later, PutAside] {
        assert_eq!(dead_letters.next(fail_if_bad).await.unwrap(), expected);
    }
    let expected = Record::new("t.dlq", "bad")
        .with_key("k")
        .with_header("own", "h")
        .with_header("dlq.topic", "t")
        .with_header("dlq.partition", "1")
        .with_header("dlq.offset", "1")
        .with_header("dlq.reason", "failed in t.retry.2");
    let written = topics.lock().records("t.dlq").remove(0);
    assert_eq!(written.headers, expected.headers);
    assert_eq!((written.key, written.value), (expected.key, expected.value));
    assert_eq!(written.timestamp_ms, 5);
}

#[tokio::test(start_paused = true)]
async fn a_dead_letter_that_fails_again_returns_to_the_same_topic() {
    let records = vec![Record::new("t", "bad")];
    let (mut dead_letters, topics) =
        dead_letters(records, &["t", "t.dlq"], RetryPolicy::never()).await;
    for _ in 0..2 {
        dead_letters.next(fail_if_bad).await.unwrap();
    }
    assert_eq!(topics.lock().records("t.dlq").len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_delayed_retry_waits_without_blocking_later_records() {
    let records = vec![Record::new("t", "bad"), Record::new("t", "good")];
    let read = ["t", "t.retry.1"];
    let (dead_letters, topics) = dead_letters(records, &read, RetryPolicy::never()).await;
    let mut dead_letters = dead_letters.with_retry_topics([3600 * SECOND]);
    for expected in [Handled::Later, Handled::Done] {
        assert_eq!(dead_letters.next(fail_if_bad).await.unwrap(), expected);
    }
    let early = timeout(SECOND / 10, dead_letters.next(fail_if_bad)).await;
    assert!(early.is_err(), "{early:?}");
    assert_eq!(topics.lock().records("t.retry.1").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn attempts_in_place_end_at_either_limit_of_the_policy() {
    let policy = || RetryPolicy::fixed(2 * SECOND).with_jitter(0.0);
    for (policy, expected) in [
        (policy().with_tries(2), (2, Some(Handled::PutAside))),
        (policy().with_time(5 * SECOND), (3, Some(Handled::PutAside))),
        (policy(), (5, None)),
    ] {
        let records = vec![Record::new("t", "v")];
        let (mut dead_letters, _topics) = dead_letters(records, &["t"], policy).await;
        let mut attempts = 0;
        let handling = dead_letters.next(async |_| {
            attempts += 1;
            Err("failed")
        });
        let handled = timeout(9 * SECOND, handling).await.ok().map(Result::unwrap);
        assert_eq!((attempts, handled), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn closing_commits_only_with_auto_commit() {
    for (auto_commit, committed) in [(Some(60 * SECOND), Some(1)), (None, None)] {
        let (client, cluster) = mock_cluster::start(&[3]);
        let config = ConsumerConfig::group(GroupConfig::new("g").with_auto_commit(auto_commit));
        let consumer = Consumer::new(client.clone(), config).await.unwrap();
        let producer = Producer::new(client, ProducerConfig::default()).await;
        let mut dead_letters = DeadLetters::new(consumer, producer.unwrap(), RetryPolicy::never());
        dead_letters.subscribe(["t"]).await.unwrap();
        dead_letters.next(fail_if_bad).await.unwrap();
        dead_letters.close().await.unwrap();
        assert_eq!(cluster.lock().offset(0), committed);
        assert!(cluster.lock().has_left);
    }
}
