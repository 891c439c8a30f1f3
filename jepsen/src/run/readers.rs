//! Consumers, with manually assigned partitions or in a consumer group.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use futures_util::future::BoxFuture;
use tidelog_client::{
    Admin, Committer, Consumer, ConsumerConfig, Fetched, GroupConfig, Isolation, RebalanceHook,
    StartPosition, TopicPartition,
};
use tokio::time::{Instant, sleep, timeout};

use super::churn::{churned_key, id_of};
use super::clients::Client;
use super::key_of;
use crate::history::{Kind, Op};

/// How long the read of a whole topic after healing may go without receiving a record. The time
/// for the whole topic has no limit, because it grows with the length of the run.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// How often a group's members commit.
const COMMIT_INTERVAL: Duration = Duration::from_millis(500);

/// One consumer.
pub struct Reader(pub Client);

struct Assignments {
    client: Client,
    committer: Committer,
}

impl RebalanceHook for Assignments {
    fn assigned(&mut self, partitions: &[TopicPartition]) {
        let keys = partitions.iter().map(ToString::to_string).collect();
        self.client.event(Kind::Ok, Op::Assign { keys });
        record_ownership(&self.client, self.committer.generation(), true, partitions);
    }

    fn revoked<'a>(
        &'a mut self,
        partitions: &'a [TopicPartition],
        _: &'a Committer,
    ) -> BoxFuture<'a, ()> {
        record_ownership(&self.client, self.committer.generation(), false, partitions);
        Box::pin(async {})
    }
}

/// Records the partitions that a member owns in a generation. Does nothing outside a generation.
fn record_ownership(
    client: &Client,
    generation: Option<i32>,
    gained: bool,
    partitions: &[TopicPartition],
) {
    if let Some(generation) = generation {
        let op = Op::Own {
            generation,
            gained,
            keys: partitions.iter().map(ToString::to_string).collect(),
        };
        client.event(Kind::Ok, op);
    }
}

/// Parses the number at the start of a value. Anything after a space is padding.
pub(super) fn number(value: &[u8]) -> Result<u64> {
    let digits = value.split(|byte| *byte == b' ').next();
    Ok(std::str::from_utf8(digits.unwrap_or_default())?.parse()?)
}

impl Reader {
    pub(super) fn isolation(&self) -> ConsumerConfig {
        let mut config = ConsumerConfig::default();
        config.isolation = Isolation::ReadCommitted;
        config
    }

    fn commit_interval(&self) -> Duration {
        COMMIT_INTERVAL + self.0.pause
    }

    /// The name of a partition in histories. `id` is set for a topic whose name is reused.
    fn key(&self, id: Option<&str>, partition: i32) -> String {
        match id {
            Some(id) => churned_key(&self.0.topic, id, partition),
            None => key_of(&self.0.topic, partition),
        }
    }

    /// Records one poll.
    pub(super) fn record_poll(
        &self,
        began_ms: u64,
        id: Option<&str>,
        fetched: &Fetched,
    ) -> Result<()> {
        if fetched.records.is_empty() {
            return Ok(());
        }
        let mut records = Vec::new();
        for record in &fetched.records {
            let value = record
                .value
                .as_deref()
                .context("a record without a value")?;
            records.push((record.offset, number(value)?));
        }
        let count = records.len();
        let records = BTreeMap::from([(self.key(id, fetched.partition), records)]);
        self.0.event(Kind::Ok, Op::Poll { records });
        self.0.timed("poll", began_ms, Kind::Ok, count);
        Ok(())
    }

    /// Whether these records come from a deleted topic of the same name, served by a broker with
    /// stale metadata. Kafka's protocol allows that, but the response includes the topic id.
    fn is_from_other_topic(id: Option<&str>, fetched: &Fetched) -> bool {
        id.is_some_and(|id| id != id_of(fetched.topic_id))
    }

    async fn poll_while_running(&self, consumer: &mut Consumer, commits: bool) -> Result<()> {
        let mut next_commit = Instant::now() + self.commit_interval();
        let mut generation = None;
        while self.0.is_running() {
            let began_ms = self.0.recorder.now_ms();
            match timeout(Duration::from_millis(500), consumer.next()).await {
                Err(_) => {}
                Ok(Ok(fetched)) => self.record_poll(began_ms, None, &fetched)?,
                Ok(Err(error)) => {
                    self.0.recorder.error(&error);
                    sleep(Duration::from_millis(100)).await;
                }
            }
            if self.0.group.is_some() {
                let now = consumer.committer()?.generation();
                if now != generation {
                    generation = now;
                    record_ownership(&self.0, generation, false, &consumer.assignment());
                }
            }
            if commits && Instant::now() > next_commit {
                self.commit(consumer).await?;
                next_commit = Instant::now() + self.commit_interval();
            }
        }
        Ok(())
    }

    async fn commit(&self, consumer: &mut Consumer) -> Result<()> {
        let Some(group) = &self.0.group else {
            return Ok(());
        };
        let positions = consumer.positions();
        match consumer.committer()?.commit(&positions).await {
            Ok(()) => self.0.event(
                Kind::Ok,
                Op::Commit {
                    group: group.clone(),
                    offsets: by_key(positions),
                },
            ),
            Err(error) => self.0.recorder.error(&error),
        }
        Ok(())
    }

    /// Consumes all partitions from the beginning until stopped.
    ///
    /// # Errors
    /// Fails on a record that the workload did not write.
    pub async fn follow(self) -> Result<()> {
        let mut consumer = Consumer::new(self.0.config(), self.isolation()).await?;
        self.assign_all(&mut consumer, None).await?;
        self.poll_while_running(&mut consumer, false).await
    }

    async fn assign_all(&self, consumer: &mut Consumer, id: Option<&str>) -> Result<()> {
        let all = 0..self.0.partitions;
        let positions = all
            .clone()
            .map(|p| (&*self.0.topic, p, StartPosition::Earliest));
        consumer.assign(positions).await?;
        let keys = all.map(|p| self.key(id, p)).collect();
        self.0.event(Kind::Ok, Op::Assign { keys });
        Ok(())
    }

    /// Consumes as a member of a group until stopped. Commits every half second, manually or with
    /// auto-commit.
    ///
    /// # Errors
    /// Fails on a record that the workload did not write.
    pub async fn join(mut self, group: &str, by_broker: bool, automatic: bool) -> Result<()> {
        let group_id = group.to_owned();
        let mut group = GroupConfig::new(group)
            .with_session_timeout(Duration::from_secs(6))
            .with_auto_commit(automatic.then_some(self.commit_interval()));
        if by_broker {
            group = group.assigned_by_broker();
        }
        let config = self.isolation().with_group(group);
        let mut consumer = Consumer::new(self.0.config(), config).await?;
        self.0.event(
            Kind::Ok,
            Op::Join {
                group: group_id.clone(),
            },
        );
        self.0.group = Some(group_id);
        consumer.subscribe([&*self.0.topic]).await?;
        // No partitions are assigned before the first poll, so the hook misses nothing.
        let committer = consumer.committer()?;
        consumer.set_rebalance_hook(Assignments {
            client: self.0.clone(),
            committer,
        });
        self.poll_while_running(&mut consumer, !automatic).await?;
        let _ = timeout(Duration::from_secs(15), consumer.close()).await;
        Ok(())
    }

    /// Fetches a group's committed offsets until stopped, and then once more.
    ///
    /// # Errors
    /// Fails if the final fetch fails.
    pub async fn observe(self, group: &str) -> Result<()> {
        let fetch_offsets = async || {
            let op = |offsets| Op::Committed {
                group: group.to_owned(),
                offsets,
            };
            self.0.event(Kind::Invoke, op(BTreeMap::new()));
            let admin = Admin::new(self.0.config()).await?;
            let committed = admin.group_offsets(group).await?;
            let offsets = committed
                .into_iter()
                .map(|(topic_partition, c)| (topic_partition, c.offset));
            self.0.event(Kind::Ok, op(by_key(offsets)));
            Ok::<(), tidelog_client::Error>(())
        };
        while self.0.is_running() {
            if let Err(error) = fetch_offsets().await {
                self.0.recorder.error(&error);
            }
            sleep(self.commit_interval()).await;
        }
        fetch_offsets()
            .await
            .with_context(|| format!("group {group}"))
    }

    /// Reads all partitions up to their current end offsets. `id` is set for a topic whose name is
    /// reused.
    ///
    /// # Errors
    /// Fails after a minute without progress, or if a broker still serves a deleted topic of the
    /// same name.
    pub async fn read_all(self, id: Option<&str>) -> Result<()> {
        let mut consumer = Consumer::new(self.0.config(), self.isolation()).await?;
        self.assign_all(&mut consumer, id).await?;
        let admin = Admin::new(self.0.config()).await?;
        let all = 0..self.0.partitions;
        let ends = all.map(|p| (self.0.topic.clone(), p, StartPosition::Latest));
        let mut left: BTreeMap<i32, i64> = BTreeMap::new();
        for (_, partition, end) in admin.offsets(ends).await? {
            if end > 0 {
                left.insert(partition, end);
            }
        }
        let mut deadline = Instant::now() + READ_TIMEOUT;
        while !left.is_empty() {
            let began_ms = self.0.recorder.now_ms();
            let remaining = deadline.saturating_duration_since(Instant::now());
            let Ok(fetched) = timeout(remaining, consumer.next()).await else {
                bail!(
                    "cannot read {} up to offsets {left:?}: no progress for {READ_TIMEOUT:?}",
                    self.0.topic
                );
            };
            let fetched = match fetched {
                Ok(fetched) => fetched,
                Err(error) => {
                    self.0.recorder.error(&error);
                    continue;
                }
            };
            if Self::is_from_other_topic(id, &fetched) {
                let of = id_of(fetched.topic_id);
                bail!("{} was read with the deleted topic's id {of}", self.0.topic);
            }
            self.record_poll(began_ms, id, &fetched)?;
            if !fetched.records.is_empty() && left.contains_key(&fetched.partition) {
                deadline = Instant::now() + READ_TIMEOUT;
            }
            if left
                .get(&fetched.partition)
                .is_some_and(|end| fetched.next_offset >= *end)
            {
                left.remove(&fetched.partition);
            }
        }
        Ok(())
    }
}

fn by_key(offsets: impl IntoIterator<Item = (TopicPartition, i64)>) -> BTreeMap<String, i64> {
    let named = offsets
        .into_iter()
        .map(|(topic_partition, offset)| (topic_partition.to_string(), offset));
    named.collect()
}
