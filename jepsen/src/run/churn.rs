//! The `churn` workload: topics that are repeatedly created and deleted under the same names.

use std::collections::BTreeSet;
use std::time::Duration;

use tidelog_client::{Admin, NewTopic, ProducerConfig, Record};
use tokio::time::{Instant, sleep};

use super::clients::Client;
use super::readers::Reader;
use super::writers::next_value;
use super::{Run, tiering};
use crate::history::{Kind, Op};

/// After this long, metadata that still shows a deleted topic is no longer considered merely stale.
const STALE_LIMIT: Duration = Duration::from_secs(40);
/// Values appended to each partition of a topic.
const VALUES: usize = 8;

/// Partitions per topic created by [`create_and_delete`].
const DELETED_AT_ONCE: i32 = 1_000;

/// Creates and deletes topics, so that the metadata records this many deleted partitions.
///
/// # Errors
/// Fails if a topic cannot be created or deleted. No faults are active yet.
pub async fn create_and_delete(run: &Run, partitions: i32) -> anyhow::Result<()> {
    let admin = Admin::new(run.client()).await?;
    let mut left = partitions;
    while left > 0 {
        let new = NewTopic {
            name: format!("deleted-{left}"),
            partitions: Some(left.min(DELETED_AT_ONCE)),
            replication_factor: Some(1),
            ..NewTopic::default()
        };
        admin.create_topic(&new, false).await?;
        for (_, deleted) in admin.delete_topics(&[new.name]).await? {
            deleted?;
        }
        left -= DELETED_AT_ONCE;
    }
    Ok(())
}

/// A client that repeatedly creates a topic, appends to it, reads it back and deletes it.
pub struct Churner(pub Client);

/// The name of a partition in histories. It includes the topic id, because the topic name is
/// reused.
#[must_use]
pub fn churned_key(topic: &str, id: &str, partition: i32) -> String {
    format!("{topic}@{id}-{partition}")
}

/// Whether a topic belongs to this workload.
#[must_use]
pub fn is_churned(topic: &str) -> bool {
    topic.starts_with("churn-")
}

/// A topic id in the form used in histories.
#[must_use]
pub fn id_of(id: [u8; 16]) -> String {
    id.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn bytes_of(id: &str) -> [u8; 16] {
    u128::from_str_radix(id, 16)
        .unwrap_or_default()
        .to_be_bytes()
}

/// All topics, with their ids.
///
/// # Errors
/// Fails if no broker responds.
pub async fn list(admin: &Admin) -> tidelog_client::Result<Vec<(String, String)>> {
    let topics = admin.list_topics().await?;
    Ok(topics
        .iter()
        .map(|topic| (topic.name.clone(), id_of(topic.id)))
        .collect())
}

impl Churner {
    /// Runs until stopped. The last topic may remain.
    pub async fn churn(self) {
        let mut known = BTreeSet::new();
        while self.0.is_running() {
            let Some(id) = self.create(&mut known).await else {
                return;
            };
            if !self.append(&id).await || !self.read(&id).await {
                return;
            }
            if !self.delete(&id).await {
                return;
            }
            sleep(Duration::from_millis(100)).await;
        }
    }

    async fn admin(&self) -> Option<Admin> {
        while self.0.is_running() {
            match Admin::new(self.0.config()).await {
                Ok(admin) => return Some(admin),
                Err(error) => self.0.recorder.error(&error),
            }
            sleep(Duration::from_millis(200)).await;
        }
        None
    }

    /// Creates the topic and returns its id, or `None` if stopped.
    async fn create(&self, known: &mut BTreeSet<String>) -> Option<String> {
        let began_ms = self.0.recorder.now_ms();
        let new = NewTopic {
            name: self.0.topic.clone(),
            partitions: Some(self.0.partitions),
            replication_factor: Some(self.0.run.replicas),
            configs: match self.0.run.is_tiered {
                true => tiering::topic_settings().into(),
                false => Vec::new(),
            },
            ..NewTopic::default()
        };
        while self.0.is_running() {
            let admin = self.admin().await?;
            match admin.create_topic(&new, false).await {
                Ok(()) => break,
                // No other client creates this topic, so an earlier attempt succeeded.
                Err(error) if error.to_string().contains("exists") => break,
                Err(error) => self.0.recorder.error(&error),
            }
            sleep(Duration::from_millis(200)).await;
        }
        let deadline = Instant::now() + STALE_LIMIT;
        while self.0.is_running() {
            let admin = self.admin().await?;
            match admin.describe_topic(&self.0.topic).await {
                Ok(topic) => {
                    let id = id_of(topic.id);
                    // A broker with stale metadata may still return the previous topic.
                    if !known.contains(&id) || Instant::now() > deadline {
                        known.insert(id.clone());
                        let topic = self.0.topic.clone();
                        self.0.event(
                            Kind::Ok,
                            Op::Create {
                                topic,
                                id: id.clone(),
                            },
                        );
                        self.0.timed("create", began_ms, Kind::Ok, 1);
                        return Some(id);
                    }
                }
                Err(error) => self.0.recorder.error(&error),
            }
            sleep(Duration::from_millis(200)).await;
        }
        None
    }

    /// Appends to every partition. Returns false if stopped before the producer was created.
    async fn append(&self, id: &str) -> bool {
        let config = ProducerConfig::default().with_delivery_timeout(Duration::from_secs(120));
        let Some(producer) = self.0.producer(config).await else {
            return false;
        };
        for partition in 0..self.0.partitions {
            let mut sent = Vec::new();
            for _ in 0..VALUES {
                let value = next_value();
                let record = Record::new(self.0.topic.as_str(), value.to_string());
                sent.push((value, producer.send(record.with_partition(partition)).await));
            }
            for (value, delivery) in sent {
                let outcome = match delivery {
                    Ok(delivery) => delivery.await,
                    Err(error) => Err(error),
                };
                let (kind, offsets) = match outcome {
                    Ok(position) if id_of(position.topic_id) == id => {
                        (Kind::Ok, vec![position.offset])
                    }
                    // A broker with stale metadata wrote the record to the previous topic of this
                    // name.
                    Ok(_) => {
                        self.0
                            .recorder
                            .error(&"written to the deleted topic of that name");
                        continue;
                    }
                    Err(error) => {
                        self.0.recorder.error(&error);
                        (Kind::Info, Vec::new())
                    }
                };
                let op = Op::Send {
                    key: churned_key(&self.0.topic, id, partition),
                    values: vec![value],
                    offsets,
                };
                self.0.event(kind, op);
            }
        }
        true
    }

    /// Reads the topic back. Returns false if stopped before that succeeded.
    async fn read(&self, id: &str) -> bool {
        while self.0.is_running() {
            match Reader(self.0.clone()).read_all(Some(id)).await {
                Ok(()) => return true,
                Err(error) => self.0.recorder.error(&error),
            }
            sleep(Duration::from_millis(200)).await;
        }
        false
    }

    async fn delete(&self, id: &str) -> bool {
        let began_ms = self.0.recorder.now_ms();
        let deletion = || Op::Delete {
            topic: self.0.topic.clone(),
            id: id.to_owned(),
        };
        self.0.event(Kind::Invoke, deletion());
        while self.0.is_running() {
            let Some(admin) = self.admin().await else {
                break;
            };
            // Delete by id, because a delayed deletion by name could hit the next topic.
            match admin.delete_topic_by_id(bytes_of(id)).await {
                // An unknown topic was deleted by an earlier attempt with an unknown outcome.
                Ok(()) | Err(tidelog_client::Error::UnknownTopic { .. }) => {
                    self.0.event(Kind::Ok, deletion());
                    self.0.timed("delete", began_ms, Kind::Ok, 1);
                    return true;
                }
                Err(error) => self.0.recorder.error(&error),
            }
            sleep(Duration::from_millis(200)).await;
        }
        self.0.event(Kind::Info, deletion());
        false
    }
}
