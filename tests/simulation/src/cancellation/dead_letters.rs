//! A program whose handler fails for some records, which become dead letters.

use super::case::Case;
use super::topics::{self, DEAD_LETTERS, INPUT, RecordId, id};
use std::collections::BTreeSet;
use std::time::Duration;
use tidelog_client::{
    ConsumerConfig, ConsumerRecord, DeadLetters, Producer, ProducerConfig, Result, RetryPolicy,
};
use tokio::time::{sleep, timeout};

pub const CALLS: &[&str] = &[
    "DeadLetters::subscribe",
    "DeadLetters::next",
    "DeadLetters::run",
    "DeadLetters::close",
];

/// Checks that each record before a later one, or before the committed offset, was handled or
/// forwarded.
pub async fn run(case: &Case) -> Result<()> {
    let start = topics::end_of(case, DEAD_LETTERS).await?;
    let consumer = case.consumer(Some(Duration::from_millis(10)), ConsumerConfig::default());
    let producer = Producer::new(case.client.clone(), ProducerConfig::default()).await?;
    let policy = RetryPolicy::fixed(Duration::from_millis(3)).with_tries(2);
    let mut dead_letters = DeadLetters::new(consumer.await?, producer, policy);
    let subscribe = async || dead_letters.subscribe([INPUT]).await;
    case.repeat("DeadLetters::subscribe", subscribe).await?;

    let mut finished = BTreeSet::new();
    let mut handler = async |record: &ConsumerRecord| {
        sleep(Duration::from_millis(2)).await;
        if record.offset % 2 == 1 {
            return Err(case.name());
        }
        finished.insert(id(record));
        Ok(())
    };
    for _ in 0..3 {
        case.call("DeadLetters::next", dead_letters.next(&mut handler))
            .await
            .transpose()?;
    }
    // `run` never completes by itself.
    let running = timeout(Duration::from_millis(60), dead_letters.run(&mut handler));
    if let Some(Ok(failed)) = case.call("DeadLetters::run", running).await {
        failed?;
    }
    if case.alternates() {
        let next = timeout(Duration::from_millis(40), dead_letters.next(&mut handler)).await;
        next.ok().transpose()?;
    }
    case.call("DeadLetters::close", dead_letters.close())
        .await
        .transpose()?;

    let committed = topics::committed(case).await?;
    let forwarded = topics::read_from(case, DEAD_LETTERS, start).await?;
    finished.extend(forwarded.iter().filter_map(|record| origin(case, record)));
    topics::assert_no_gap(case, &finished);
    assert!(
        committed.is_subset(&finished),
        "{case}: {committed:?} of {finished:?}"
    );
    Ok(())
}

/// The record of which this is a dead letter, if it belongs to this case.
fn origin(case: &Case, dead_letter: &ConsumerRecord) -> Option<RecordId> {
    let header = |key: &str| {
        let header = dead_letter
            .headers
            .iter()
            .find(|header| header.key == key)?;
        str::from_utf8(header.value.as_deref()?).ok()
    };
    let origin = (
        header("dlq.partition")?.parse().ok()?,
        header("dlq.offset")?.parse().ok()?,
    );
    (header("dlq.reason")? == case.name()).then_some(origin)
}
