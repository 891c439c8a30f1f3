//! Retries records whose handler fails, and finally writes them to a dead-letter topic with the
//! reason.

use crate::TopicPartition;
use crate::boxed;
use crate::consumer::Consumer;
use crate::durations::cap_all;
use crate::error::{Error, Result};
use crate::producer::Producer;
use crate::record::{ConsumerRecord, Header, Record};
use crate::retry::RetryPolicy;
use bytes::Bytes;
use std::collections::HashMap;
use std::fmt::Display;
use std::time::Duration;
use tidelog_values::clock::now_ms;
use tokio::time::{Instant, sleep, sleep_until};

const REASON: &str = "dlq.reason";
const TOPIC: &str = "dlq.topic";
const PARTITION: &str = "dlq.partition";
const OFFSET: &str = "dlq.offset";
/// How many retry topics the record has been through.
const ROUND: &str = "dlq.round";
/// The earliest retry time, in milliseconds since the Unix epoch.
const DUE: &str = "dlq.due";

/// The outcome of handling a record.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Handled {
    /// The handler succeeded.
    Done,
    /// The record was written to a retry topic.
    Later,
    /// The record was written to the dead-letter topic.
    PutAside,
}

/// Wraps a consumer and handles its records one at a time. A failed record is retried according to
/// a policy, first in place and then optionally through retry topics. It is finally written to
/// `TOPIC.dlq` with the reason and its original position in headers (`dlq.reason`, `dlq.topic`,
/// `dlq.partition`, `dlq.offset`). A forwarded record keeps its key, value, headers and timestamp.
/// If a record already has the header `dlq.topic`, that is its `TOPIC`, so a dead letter that fails
/// again returns to the same dead-letter topic.
///
/// A record counts as processed once the handler has succeeded or the record has been forwarded.
/// With [`Acks::All`](crate::Acks::All) no record is lost, but some may be handled or forwarded
/// twice after a crash, a cancelled call or a rebalance. The attempts in place for one record must
/// take less time than [`GroupConfig::max_poll_interval`](crate::GroupConfig::max_poll_interval).
///
/// ```no_run
/// # async fn example(consumer: tidelog_client::Consumer, producer: tidelog_client::Producer)
/// # -> tidelog_client::Result<()> {
/// use std::time::Duration;
/// use tidelog_client::{DeadLetters, RetryPolicy};
///
/// let policy = RetryPolicy::exponential(Duration::from_millis(100), Duration::from_secs(5));
/// let mut orders = DeadLetters::new(consumer, producer, policy.with_tries(5));
/// orders.subscribe(["orders"]).await?;
/// loop {
///     orders.next(async |record| charge(record).await).await?;
/// }
/// # }
/// # async fn charge(_: &tidelog_client::ConsumerRecord) -> Result<(), String> { Ok(()) }
/// ```
#[derive(Debug)]
pub struct DeadLetters {
    consumer: Consumer,
    producer: Producer,
    policy: RetryPolicy,
    delays: Vec<Duration>,
    /// Partitions of retry topics whose next record is not due.
    waiting: HashMap<TopicPartition, Instant>,
}

impl DeadLetters {
    /// Handles the records of `consumer` and forwards failed ones with `producer`, which must not
    /// be transactional. `policy` controls the retries in place; if it limits neither attempts nor
    /// time, no record is ever dead-lettered.
    pub fn new(consumer: Consumer, producer: Producer, policy: RetryPolicy) -> DeadLetters {
        DeadLetters {
            consumer,
            producer,
            policy,
            delays: Vec::new(),
            waiting: HashMap::new(),
        }
    }

    /// After the retries in place, retries a record after each of these delays through the topics
    /// `TOPIC.retry.1`, `TOPIC.retry.2` and so on, without blocking later records.
    #[must_use]
    pub fn with_retry_topics(mut self, delays: impl Into<Vec<Duration>>) -> DeadLetters {
        self.delays = delays.into();
        cap_all(&mut self.delays);
        self
    }

    /// Subscribes to the topics, and to their retry topics.
    ///
    /// # Errors
    /// As [`Consumer::subscribe`].
    ///
    /// # Cancel safety
    /// As [`Consumer::subscribe`].
    pub async fn subscribe<T: Into<String>>(
        &mut self,
        topics: impl IntoIterator<Item = T>,
    ) -> Result<()> {
        let mut all = Vec::new();
        for topic in topics {
            let topic = topic.into();
            all.extend((1..=self.delays.len()).map(|round| retry_topic(&topic, round)));
            all.push(topic);
        }
        self.consumer.subscribe(all).await?;
        self.waiting.clear();
        Ok(())
    }

    /// Returns the underlying consumer.
    pub fn consumer(&mut self) -> &mut Consumer {
        &mut self.consumer
    }

    /// Waits for a record and handles it.
    ///
    /// # Errors
    /// Fails if a record cannot be read or forwarded. The record is then not committed, and the next
    /// call or the partition's next owner handles it again. Handler errors are never returned.
    ///
    /// # Cancel safety
    /// Cancelling the call drops the handler's future. As after an error, the record is not
    /// committed, and is handled again from its first attempt.
    pub async fn next<E, F>(&mut self, mut handler: F) -> Result<Handled>
    where
        E: Display,
        F: AsyncFnMut(&ConsumerRecord) -> Result<(), E>,
    {
        let record = self.due_record().await?;
        let handled = match self.try_in_place(&record, &mut handler).await {
            Ok(()) => Handled::Done,
            Err(reason) => self.forward(&record, &reason).await?,
        };
        self.consumer.finish_record();
        Ok(handled)
    }

    /// Handles records until an error occurs or the future is dropped.
    ///
    /// # Errors
    /// As [`DeadLetters::next`].
    ///
    /// # Cancel safety
    /// As [`DeadLetters::next`]. Drop the future to stop, and then call [`DeadLetters::close`].
    pub async fn run<E, F>(&mut self, mut handler: F) -> Result<()>
    where
        E: Display,
        F: AsyncFnMut(&ConsumerRecord) -> Result<(), E>,
    {
        loop {
            self.next(&mut handler).await?;
        }
    }

    /// Commits the processed records if auto-commit is enabled, and leaves the group.
    ///
    /// # Errors
    /// As [`Consumer::close`].
    ///
    /// # Cancel safety
    /// As [`Consumer::close`].
    #[boxed]
    pub async fn close(self) -> Result<()> {
        self.consumer.close().await
    }

    /// Returns the next record that is due, pausing each partition whose next record is not. The
    /// consumer's position stays before the record.
    #[boxed]
    async fn due_record(&mut self) -> Result<ConsumerRecord> {
        loop {
            let now = Instant::now();
            let due = self.waiting.iter().filter(|(_, at)| **at <= now);
            let due: Vec<_> = due
                .map(|(topic_partition, _)| topic_partition.clone())
                .collect();
            self.consumer.resume(&due);
            for topic_partition in due {
                self.waiting.remove(&topic_partition);
            }
            let next = self.waiting.values().min().copied();
            let record = tokio::select! {
                record = self.consumer.peek_record() => record?,
                () = wait_until(next) => continue,
            };
            let wait = number(&record, DUE).map_or(0, |due| due.saturating_sub(now_ms()));
            if wait <= 0 {
                return Ok(record);
            }
            let topic_partition = TopicPartition::new(record.topic.clone(), record.partition);
            self.consumer.pause([&topic_partition]);
            let until = Instant::now() + Duration::from_millis(wait as u64);
            self.waiting.insert(topic_partition, until);
        }
    }

    async fn try_in_place<E, F>(
        &self,
        record: &ConsumerRecord,
        handler: &mut F,
    ) -> Result<(), String>
    where
        E: Display,
        F: AsyncFnMut(&ConsumerRecord) -> Result<(), E>,
    {
        let began = Instant::now();
        let mut pauses = self.policy.pauses();
        loop {
            let Err(error) = handler(record).await else {
                return Ok(());
            };
            let reason = error.to_string();
            let Some(pause) = pauses.next() else {
                return Err(reason);
            };
            let over = |limit: Duration| began.elapsed() + pause > limit;
            if self.policy.time().is_some_and(over) {
                return Err(reason);
            }
            tracing::debug!(
                "{}-{} offset {}: retrying after error: {reason}",
                record.topic,
                record.partition,
                record.offset
            );
            sleep(pause).await;
        }
    }

    async fn forward(&self, record: &ConsumerRecord, reason: &str) -> Result<Handled> {
        let round = number(record, ROUND)
            .and_then(|n| usize::try_from(n).ok())
            .unwrap_or(0);
        let original = text(record, TOPIC).unwrap_or_else(|| record.topic.to_string());
        let delay = self.delays.get(round);
        let topic = match delay {
            Some(_) => retry_topic(&original, round + 1),
            None => format!("{original}.dlq"),
        };
        let mut forwarded = Record {
            topic: topic.into(),
            key: record.key.clone(),
            value: record.value.clone(),
            timestamp_ms: Some(record.timestamp_ms),
            ..Record::default()
        };
        let replaced = [REASON, ROUND, DUE];
        let retained = record
            .headers
            .iter()
            .filter(|h| !replaced.contains(&h.key.as_str()));
        forwarded.headers = retained.cloned().collect();
        let mut add = |key: &str, value: String| {
            forwarded.headers.push(Header {
                key: key.to_owned(),
                value: Some(Bytes::from(value)),
            });
        };
        add(REASON, reason.to_owned());
        if text(record, TOPIC).is_none() {
            add(TOPIC, original);
            add(PARTITION, record.partition.to_string());
            add(OFFSET, record.offset.to_string());
        }
        if let Some(delay) = delay {
            add(ROUND, (round + 1).to_string());
            add(DUE, (now_ms() + delay.as_millis() as i64).to_string());
        }
        let sent: std::result::Result<_, Error> = self.producer.send(forwarded).await;
        sent?.await?;
        Ok(match delay {
            Some(_) => Handled::Later,
            None => Handled::PutAside,
        })
    }
}

fn retry_topic(topic: &str, round: usize) -> String {
    format!("{topic}.retry.{round}")
}

/// Waits until `at`, or forever if it is `None`.
async fn wait_until(at: Option<Instant>) {
    match at {
        Some(at) => sleep_until(at).await,
        None => std::future::pending().await,
    }
}

fn text(record: &ConsumerRecord, key: &str) -> Option<String> {
    let header = record
        .headers
        .iter()
        .rev()
        .find(|header| header.key == key)?;
    String::from_utf8(header.value.as_deref()?.to_vec()).ok()
}

fn number(record: &ConsumerRecord, key: &str) -> Option<i64> {
    text(record, key)?.parse().ok()
}

#[cfg(test)]
#[path = "dead_letters_tests.rs"]
mod tests;
