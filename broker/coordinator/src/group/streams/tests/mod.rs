//! A test harness for a group and the threads of its application, without I/O.

mod random;
mod steps;
mod topics;

use super::group::StreamsGroup;
use super::heartbeat::{Context, Heartbeat, Reply, validate};
use super::records::{Change, GroupRecord, decode};
use super::settings::StreamsGroupSettings;
use super::tasks::Assignment;
use super::topology::{InternalTopic, Subtopology, Topology};
use crate::Turn;
use crate::group::modern::epoch::JOINING;
use std::sync::Arc;
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::metadata::image::PartitionMeta;
use tidelog_broker_metadata::metadata::{MetadataImage, Topic};
use tidelog_replication::GroupId;
use uuid::Uuid;

/// One group with its clock, the cluster's topics and all records written so far.
pub(super) struct World {
    pub group: StreamsGroup,
    pub settings: StreamsGroupSettings,
    pub turn: Turn,
    pub written: Vec<Change>,
}

pub(in crate::group) fn with_topic(
    image: &MetadataImage,
    name: &str,
    partitions: usize,
) -> MetadataImage {
    let mut image = image.clone();
    image.applied_index += 1;
    let id = Uuid::from_u128(u128::from(image.applied_index));
    if let Some(former) = image.topics.remove(name) {
        image.topic_names.remove(&former.id);
    }
    if partitions > 0 {
        let meta = PartitionMeta::new(GroupId(0), Vec::new());
        let topic = Topic {
            name: name.to_owned(),
            id,
            partitions: vec![meta; partitions],
            configs: Default::default(),
            first_sequences: false,
            remote: None,
        };
        image.topic_names.insert(id, name.to_owned());
        image.topics.insert(name.to_owned(), Arc::new(topic));
    }
    image
}

fn internal(name: &str) -> InternalTopic {
    InternalTopic {
        name: name.to_owned(),
        ..InternalTopic::default()
    }
}

/// A word count topology: one subtopology reads `in` and writes `words`, and the other counts the
/// words in a store.
pub(super) fn word_count() -> Topology {
    let split = Subtopology {
        sources: vec!["in".to_owned()],
        repartition_sinks: vec!["words".to_owned()],
        ..Subtopology::default()
    };
    let count = Subtopology {
        repartition_sources: vec![internal("words")],
        changelogs: vec![internal("counts")],
        ..Subtopology::default()
    };
    Topology {
        epoch: 0,
        subtopologies: [("0".to_owned(), split), ("1".to_owned(), count)].into(),
    }
}

impl World {
    /// Creates a source topic of this size, and disables assignment delays.
    pub fn new(partitions: usize) -> World {
        World {
            group: StreamsGroup::default(),
            settings: StreamsGroupSettings {
                initial_rebalance_delay_ms: 0,
                assignment_interval_ms: 0,
                ..StreamsGroupSettings::default()
            },
            turn: Turn {
                leader_epoch: 1,
                now_ms: 1_000_000,
                clock_ms: 0,
                image: Arc::new(with_topic(&MetadataImage::default(), "in", partitions)),
                settings: Arc::default(),
            },
            written: Vec::new(),
        }
    }

    /// Recreates a topic with this size; 0 partitions deletes it.
    pub fn set_topic(&mut self, name: &str, partitions: usize) {
        self.turn.image = Arc::new(with_topic(&self.turn.image, name, partitions));
    }

    pub fn send(&mut self, heartbeat: &Heartbeat) -> Result<Reply, ApiError> {
        validate(heartbeat)?;
        let cx = Context {
            turn: &self.turn,
            settings: &self.settings,
        };
        let mut changes = Vec::new();
        let reply = if heartbeat.is_leaving() {
            self.group.leave(heartbeat, &mut changes)
        } else {
            self.group.heartbeat(cx, heartbeat, &mut changes)
        };
        assert!(
            reply.is_ok() || changes.is_empty(),
            "{reply:?} with {changes:?}"
        );
        self.written.append(&mut changes);
        reply
    }

    /// Creates the missing topics that a reply lists.
    pub fn create_topics(&mut self, missing: &[InternalTopic]) {
        for topic in missing {
            self.set_topic(&topic.name, topic.partitions as usize);
        }
    }

    /// Advances the clock and removes expired members.
    pub fn advance_clock(&mut self, ms: i64) {
        self.turn.clock_ms += ms;
        let expired = self.group.timers.expired(self.turn.clock_ms);
        let ids: Vec<String> = expired.into_iter().map(|(id, _)| id).collect();
        if !ids.is_empty() {
            self.group.fence(&ids, &mut self.written);
        }
    }

    /// The state of a coordinator that replays the partition.
    pub fn replayed(&self) -> StreamsGroup {
        let mut group = StreamsGroup::default();
        for change in &self.written {
            let record = change.encode("g");
            let read = decode(&record.key, record.value.as_deref())
                .unwrap()
                .unwrap();
            let GroupRecord { change, .. } = read;
            group.apply(&change);
        }
        group
    }

    /// Like [`World::replayed`], for a compacted partition that has only the last record of each
    /// key.
    pub fn compacted(&self) -> StreamsGroup {
        let mut group = StreamsGroup::default();
        let records: Vec<_> = self.written.iter().map(|c| (c.encode("g"), c)).collect();
        for (i, (record, change)) in records.iter().enumerate() {
            if records[i + 1..]
                .iter()
                .all(|(later, _)| later.key != record.key)
            {
                group.apply(change);
            }
        }
        group
    }
}

/// A stream thread that behaves like Kafka Streams.
#[derive(Debug, Clone)]
pub(super) struct Client {
    pub id: String,
    pub process: String,
    pub instance: Option<String>,
    pub epoch: i32,
    pub owned: Assignment,
    /// The last assignment that the client received.
    pub assigned: Assignment,
    /// The tasks that the client last reported; it sends only changes.
    reported: Option<Assignment>,
    pub topology: Topology,
}

impl Client {
    pub fn new(id: &str, process: &str) -> Client {
        Client {
            id: id.to_owned(),
            process: process.to_owned(),
            instance: None,
            epoch: JOINING,
            owned: Assignment::default(),
            assigned: Assignment::default(),
            reported: None,
            topology: word_count(),
        }
    }

    pub fn request(&self) -> Heartbeat {
        let joining = self.epoch == JOINING;
        let has_changes = joining || self.reported.as_ref() != Some(&self.owned);
        Heartbeat {
            group: "g".to_owned(),
            member_id: self.id.clone(),
            epoch: self.epoch,
            instance_id: self.instance.clone(),
            client_id: "client".to_owned(),
            client_host: "/127.0.0.1".to_owned(),
            rebalance_timeout_ms: joining.then_some(30_000),
            topology: joining.then(|| self.topology.clone()),
            owned: has_changes.then(|| self.owned.clone()),
            process_id: joining.then(|| self.process.clone()),
            endpoints_epoch: -1,
            ..Heartbeat::default()
        }
    }

    /// Sends a heartbeat and records the response, unless the response is lost.
    pub fn heartbeat(&mut self, world: &mut World, lost: bool) -> Result<Reply, ApiError> {
        let request = self.request();
        let reply = world.send(&request);
        match &reply {
            Ok(_) if lost => self.reported = None,
            Ok(reply) => {
                self.reported = request.owned.or(self.reported.take());
                self.epoch = reply.epoch;
                if let Some(tasks) = &reply.tasks {
                    self.assigned = tasks.clone();
                }
            }
            Err(_) => self.reset(),
        }
        reply
    }

    /// Revokes and acquires tasks to match the last assignment.
    pub fn apply_assignment(&mut self) {
        self.owned = self.assigned.clone();
    }

    pub fn leave(&mut self, world: &mut World, epoch: i32) -> Result<Reply, ApiError> {
        let request = Heartbeat {
            epoch,
            topology: None,
            ..self.request()
        };
        let reply = world.send(&request);
        self.reset();
        reply
    }

    /// Abandons all tasks, as a fenced client does.
    pub fn reset(&mut self) {
        self.epoch = JOINING;
        self.owned = Assignment::default();
        self.assigned = Assignment::default();
        self.reported = None;
    }
}
