//! One consumer instance: its subscription, its positions and its commits.

use super::settings::Settings;
use crate::clients::Clients;
use crate::error::{ApiError, Code, Result};
use crate::http::{Reply, check_name};
use crate::json;
use crate::v2::format::EmbeddedFormat;
use crate::v2::reader::{Reader, wait_time};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::{ErrorCode, GroupConfig, OffsetReset, StartPosition, TopicPartition};
use tokio::time::{Instant, timeout};

/// How long the group keeps the partitions of an instance whose broker has failed.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a request that waits for records commits the positions that the consumer has found.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
/// How long the end of a subscription waits for the positions that the consumer has not found yet.
const LOOK_UP_TIMEOUT: Duration = Duration::from_secs(2);

pub struct Instance {
    pub reader: Reader,
    clients: Arc<Clients>,
    group: String,
    settings: Settings,
    topics: BTreeSet<String>,
    /// What this instance has last committed by itself.
    committed: BTreeMap<TopicPartition, i64>,
    /// For a subscription that starts at the end, how many partitions each topic had at that time.
    first_partitions: BTreeMap<String, i32>,
    /// The ids of the topics at that time, which are zeros for those that did not exist.
    first_ids: BTreeMap<String, [u8; 16]>,
    /// The assigned partitions beyond those, once their start is decided.
    added: BTreeSet<TopicPartition>,
}

/// The body of any call on an instance.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Request {
    topics: Option<BTreeSet<String>>,
    topic_pattern: Option<String>,
    offsets: Option<Vec<PartitionFields>>,
    partitions: Option<Vec<PartitionFields>>,
}

#[derive(Deserialize)]
struct PartitionFields {
    topic: String,
    partition: i32,
    offset: Option<i64>,
}

impl PartitionFields {
    fn key(&self) -> TopicPartition {
        TopicPartition::new(&*self.topic, self.partition)
    }

    fn offset_plus(&self, step: i64) -> Result<i64> {
        let offset = self.offset.and_then(|offset| offset.checked_add(step));
        let invalid = || Code::Invalid.error(format!("{} has no valid offset", self.key()));
        offset.filter(|offset| *offset >= 0).ok_or_else(invalid)
    }
}

impl Instance {
    pub async fn new(clients: Arc<Clients>, group: &str, settings: Settings) -> Result<Instance> {
        // The consumer's own auto-commit would include records that are not in a response yet.
        let config = GroupConfig::new(group).with_auto_commit(None);
        let config = config.with_session_timeout(SESSION_TIMEOUT);
        let consumer = clients
            .consumer(Some(config), settings.offset_reset)
            .await?;
        Ok(Instance {
            reader: Reader::new(consumer, settings.format, &clients)?,
            clients,
            group: group.to_owned(),
            settings,
            topics: BTreeSet::new(),
            committed: BTreeMap::new(),
            first_partitions: BTreeMap::new(),
            first_ids: BTreeMap::new(),
            added: BTreeSet::new(),
        })
    }

    pub async fn wait(&mut self, accept: &str, timeout_ms: Option<u64>) -> Result<()> {
        let (format, accepted) = (
            self.reader.format,
            Vec::from_iter(EmbeddedFormat::listed(accept)),
        );
        if !accepted.is_empty() && !accepted.contains(&format) {
            return Err(
                Code::OtherFormat.error(format!("the instance returns {}", format.media_type()))
            );
        }
        if self.topics.is_empty() && self.reader.consumer.assignment().is_empty() {
            return Err(Code::WrongState.error("the instance has no subscription or assignment"));
        }
        let deadline = Instant::now() + wait_time(timeout_ms.or(self.settings.timeout_ms));
        loop {
            self.auto_commit().await?;
            let left = deadline.saturating_duration_since(Instant::now());
            let step_ms = left.min(COMMIT_INTERVAL).as_millis() as u64;
            self.reader.wait(Some(step_ms)).await?;
            self.start_added_partitions().await?;
            if self.reader.has_records() || Instant::now() >= deadline {
                return Ok(());
            }
        }
    }

    /// All records of a partition that was added after the subscription are new, so `latest` must not
    /// skip those that precede its assignment.
    async fn start_added_partitions(&mut self) -> Result<()> {
        let mut assigned = self.reader.consumer.assignment();
        self.added.retain(|partition| assigned.contains(partition));
        assigned.retain(|it| {
            let first = self.first_partitions.get(&*it.topic);
            first.is_some_and(|count| it.partition >= *count) && !self.added.contains(it)
        });
        if assigned.is_empty() {
            return Ok(());
        }
        let committed = self.reader.consumer.committed(&assigned).await?;
        for partition in assigned {
            if !committed.contains_key(&partition) {
                self.reader.seek(&partition, StartPosition::Earliest)?;
                self.reader.uncommitted.insert(partition.clone(), 0);
            }
            self.added.insert(partition);
        }
        Ok(())
    }

    pub async fn serve(&mut self, method: &str, path: &str, body: &[u8]) -> Result<Reply> {
        let request: Request = json::parse(body)?;
        if request.topic_pattern.is_some() {
            return Err(Code::Invalid.error("topic_pattern is not supported: list the topics"));
        }
        let offsets = request.offsets.unwrap_or_default();
        let partitions = request.partitions.unwrap_or_default();
        match (method, path) {
            ("POST", "subscription") => self.subscribe(request.topics.unwrap_or_default()).await?,
            ("GET", "subscription") => return Ok(json!({"topics": self.topics}).into()),
            ("DELETE", "subscription") => self.unsubscribe().await?,
            ("POST", "assignments") => self.assign(&partitions).await?,
            ("GET", "assignments") => {
                let assigned = self.reader.consumer.assignment();
                return Ok(
                    json!({"partitions": Value::from_iter(assigned.iter().map(describe))}).into(),
                );
            }
            ("POST", "offsets") => {
                self.commit(&offsets, &partitions).await?;
                return Ok(json!([]).into());
            }
            ("GET", "offsets") => return self.committed(&partitions).await,
            ("POST", "positions") => {
                for fields in offsets {
                    self.reader
                        .seek(&fields.key(), StartPosition::Offset(fields.offset_plus(0)?))?;
                }
            }
            ("POST", "positions/beginning") => self.seek(&partitions, StartPosition::Earliest)?,
            ("POST", "positions/end") => self.seek(&partitions, StartPosition::Latest)?,
            _ => return Err(ApiError::unknown_call()),
        }
        Ok(Reply::EMPTY)
    }

    async fn subscribe(&mut self, topics: BTreeSet<String>) -> Result<()> {
        if topics.is_empty() {
            return Err(Code::Invalid.error("the subscription has no topics"));
        }
        topics.iter().try_for_each(|topic| check_name(topic))?;
        if self.topics.is_empty() && !self.reader.consumer.assignment().is_empty() {
            return Err(Code::WrongState.error("the instance has a manual assignment"));
        }
        if topics != self.topics {
            self.unsubscribe().await?;
            self.first_partitions = self.note_first_topics(&topics).await?;
            self.reader.consumer.subscribe(topics.clone()).await?;
            self.topics = topics;
        }
        Ok(())
    }

    /// With `latest`, records which topics exist now, because all records of a later one are new. Returns
    /// their numbers of partitions.
    async fn note_first_topics(
        &mut self,
        names: &BTreeSet<String>,
    ) -> Result<BTreeMap<String, i32>> {
        let mut counts = BTreeMap::new();
        if matches!(self.settings.offset_reset, OffsetReset::Latest) {
            let existing = self.clients.admin().await?.list_topics().await?;
            counts = names.iter().map(|name| (name.clone(), 0)).collect();
            self.first_ids = names.iter().map(|name| (name.clone(), [0; 16])).collect();
            for topic in existing
                .into_iter()
                .filter(|topic| names.contains(&topic.name))
            {
                counts.insert(topic.name.clone(), topic.partitions.len() as i32);
                self.first_ids.insert(topic.name.clone(), topic.id);
            }
            self.reader
                .consumer
                .set_first_topic_ids(self.first_ids.clone());
        }
        Ok(counts)
    }

    pub async fn unsubscribe(&mut self) -> Result<()> {
        if self.settings.auto_commit && !self.first_partitions.is_empty() {
            // A partition without a leader must not keep the others from being committed.
            let _ = timeout(LOOK_UP_TIMEOUT, self.find_missing_starts()).await;
        }
        self.auto_commit().await?;
        self.topics.clear();
        self.committed.clear();
        self.first_partitions.clear();
        self.added.clear();
        self.reader.unsubscribe().await
    }

    /// A record of one partition can end a request before the consumer has found the ends of the others.
    async fn find_missing_starts(&mut self) -> Result<()> {
        self.start_added_partitions().await?;
        let (mut missing, known) = (self.reader.consumer.assignment(), self.reader.positions());
        missing.retain(|partition| !known.contains_key(partition));
        if missing.is_empty() {
            return Ok(());
        }
        let committed = self.reader.consumer.committed(&missing).await?;
        let mut later = self.clients.admin().await?.list_topics().await?;
        later.retain(|topic| {
            self.first_ids
                .get(&topic.name)
                .is_some_and(|id| *id != topic.id)
        });
        let start = |name: &str| match later.iter().any(|topic| topic.name == name) {
            true => StartPosition::Earliest,
            false => StartPosition::Latest,
        };
        let lookups: Vec<_> = missing
            .iter()
            .filter(|partition| !committed.contains_key(*partition))
            .map(|it| (it.topic.to_string(), it.partition, start(&it.topic)))
            .collect();
        let ends = self
            .clients
            .admin()
            .await?
            .committed_offsets(lookups)
            .await?;
        for (topic, partition, end) in ends {
            let partition = TopicPartition::new(&*topic, partition);
            self.reader.uncommitted.insert(partition, end);
        }
        Ok(())
    }

    async fn assign(&mut self, partitions: &[PartitionFields]) -> Result<()> {
        if !self.topics.is_empty() {
            return Err(Code::AlreadySubscribed.error("the instance has a subscription"));
        }
        self.unsubscribe().await?;
        let topics = partitions
            .iter()
            .map(|fields| fields.topic.clone())
            .collect();
        self.note_first_topics(&topics).await?;
        let start = |p: &PartitionFields| (p.topic.clone(), p.partition, StartPosition::Earliest);
        let starts: Vec<_> = partitions.iter().map(start).collect();
        self.reader.consumer.assign(starts).await?;
        let positioned = self.reader.consumer.rewind().await;
        if positioned.is_err() {
            self.reader.unsubscribe().await?;
        }
        Ok(positioned?)
    }

    fn seek(&mut self, partitions: &[PartitionFields], to: StartPosition) -> Result<()> {
        partitions
            .iter()
            .try_for_each(|fields| self.reader.seek(&fields.key(), to))
    }

    /// A client that calls again has received the earlier responses.
    async fn auto_commit(&mut self) -> Result<()> {
        if !self.settings.auto_commit {
            return Ok(());
        }
        self.start_added_partitions().await?;
        match self.commit_positions().await {
            // The group has rebalanced, and the next owner reads the records again.
            Err(error) if error.code == Code::WrongState => Ok(()),
            result => result,
        }
    }

    /// Like Kafka's consumer, this includes the partitions that have returned no record. The next instance
    /// would otherwise start them at their ends again, and skip the records in between.
    async fn commit_positions(&mut self) -> Result<()> {
        let positions = self.reader.positions();
        let mut moved = positions.clone();
        moved.retain(|partition, offset| {
            self.committed.get(partition) != Some(&*offset)
                || self.reader.uncommitted.contains_key(partition)
        });
        if !moved.is_empty() {
            match self.reader.consumer.committer()?.commit(&moved).await {
                // The offsets of the other topics are committed, and that topic has none any more.
                Err(error) if error.code().is_some_and(ErrorCode::is_unknown_topic) => {}
                committed => committed?,
            }
        }
        self.reader.uncommitted.clear();
        self.committed = positions;
        Ok(())
    }

    /// Confluent's `offsets` name the last processed records, and Redpanda's `partitions` the next.
    async fn commit(&mut self, last: &[PartitionFields], next: &[PartitionFields]) -> Result<()> {
        let mut offsets = BTreeMap::new();
        for (all, step) in [(last, 1), (next, 0)] {
            for fields in all {
                offsets.insert(fields.key(), fields.offset_plus(step)?);
            }
        }
        if offsets.is_empty() {
            self.committed.clear();
            self.start_added_partitions().await?;
            return self.commit_positions().await;
        }
        Ok(self.reader.consumer.committer()?.commit(&offsets).await?)
    }

    async fn committed(&mut self, partitions: &[PartitionFields]) -> Result<Reply> {
        let wanted: BTreeSet<_> = partitions.iter().map(PartitionFields::key).collect();
        let mut all = self
            .clients
            .admin()
            .await?
            .group_offsets(&self.group)
            .await?;
        all.retain(|partition, _| wanted.is_empty() || wanted.contains(partition));
        let offsets = all.into_iter().map(|(partition, committed)| {
            let mut fields = describe(&partition);
            fields["offset"] = committed.offset.into();
            fields["metadata"] = committed.metadata.unwrap_or_default().into();
            fields
        });
        Ok(json!({"offsets": Value::from_iter(offsets)}).into())
    }
}

fn describe(partition: &TopicPartition) -> Value {
    json!({"topic": &*partition.topic, "partition": partition.partition})
}
