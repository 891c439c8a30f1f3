//! A test harness for a group and its clients, without I/O.

mod fencing;
mod random;
mod steps;
mod visibility;

use super::group::ConsumerGroup;
use super::heartbeat::{Context, Heartbeat, validate};
use super::partitions::Partitions;
use super::records::{Change, GroupRecord, decode};
use super::settings::ConsumerGroupSettings;
use super::visibility::Visibility;
use crate::Turn;
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::consumer_group_heartbeat_request::{
    ConsumerGroupHeartbeatRequest, TopicPartitions,
};
use kafka_protocol::messages::consumer_group_heartbeat_response::ConsumerGroupHeartbeatResponse;
use kafka_protocol::protocol::StrBytes;
use std::sync::Arc;
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::metadata::image::PartitionMeta;
use tidelog_broker_metadata::metadata::{MetadataImage, Topic};
use tidelog_replication::GroupId;
use uuid::Uuid;

fn text(s: &str) -> StrBytes {
    StrBytes::from_string(s.to_owned())
}

/// One group with its clock, the cluster's topics and all records written so far.
pub(super) struct World {
    pub group: ConsumerGroup,
    pub settings: ConsumerGroupSettings,
    pub turn: Turn,
    pub written: Vec<Change>,
}

impl World {
    pub fn new(topics: &[(&str, usize)]) -> World {
        let mut world = World {
            group: ConsumerGroup::default(),
            settings: ConsumerGroupSettings::default(),
            turn: Turn {
                leader_epoch: 1,
                now_ms: 1_000_000,
                clock_ms: 0,
                image: Arc::new(MetadataImage::default()),
                settings: Arc::default(),
            },
            written: Vec::new(),
        };
        for (name, partitions) in topics {
            world.set_topic(name, *partitions);
        }
        world
    }

    /// Creates or resizes a topic; 0 partitions deletes it.
    pub fn set_topic(&mut self, name: &str, partitions: usize) {
        let mut image = (*self.turn.image).clone();
        image.applied_index += 1;
        let index = u128::from(image.applied_index);
        let id = image
            .topics
            .remove(name)
            .map_or(Uuid::from_u128(index), |t| t.id);
        image.topic_names.remove(&id);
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
        self.turn.image = Arc::new(image);
    }

    pub fn id_of(&self, topic: &str) -> Uuid {
        self.turn.image.topics[topic].id
    }

    pub fn send(
        &mut self,
        heartbeat: &Heartbeat,
    ) -> Result<ConsumerGroupHeartbeatResponse, ApiError> {
        validate(heartbeat, &self.settings)?;
        let cx = Context {
            turn: &self.turn,
            settings: &self.settings,
        };
        let mut changes = Vec::new();
        let response = if heartbeat.is_leaving() {
            self.group.leave(cx, heartbeat, &mut changes)
        } else {
            self.group.heartbeat(cx, heartbeat, &mut changes)
        };
        assert!(
            response.is_ok() || changes.is_empty(),
            "{response:?} with {changes:?}"
        );
        self.written.append(&mut changes);
        response
    }

    /// Advances the clock and removes expired members.
    pub fn advance_clock(&mut self, ms: i64) {
        self.turn.clock_ms += ms;
        let ids: Vec<String> = self
            .group
            .timers
            .expired(self.turn.clock_ms)
            .into_iter()
            .map(|(id, _)| id)
            .collect();
        if !ids.is_empty() {
            self.group.fence(&self.turn, &ids, &mut self.written);
        }
    }

    /// The state of a coordinator that replays the partition.
    pub fn replayed(&self) -> ConsumerGroup {
        let mut group = ConsumerGroup::default();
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
    pub fn compacted(&self) -> ConsumerGroup {
        let mut group = ConsumerGroup::default();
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

/// Asserts that the durable state of both groups is the same.
pub(super) fn assert_same(a: &ConsumerGroup, b: &ConsumerGroup) {
    assert_eq!(a.durable(), b.durable());
}

/// A client that follows the protocol.
#[derive(Debug, Clone)]
pub(super) struct Client {
    pub id: String,
    pub instance: Option<String>,
    pub topics: Vec<String>,
    pub regex: Option<String>,
    pub visibility: Visibility,
    pub epoch: i32,
    pub owned: Partitions,
    /// The last assignment that the client received.
    pub assigned: Partitions,
}

impl Client {
    pub fn new(id: &str, topics: &[&str]) -> Client {
        Client {
            id: id.to_owned(),
            instance: None,
            topics: topics.iter().map(|t| (*t).to_owned()).collect(),
            regex: None,
            visibility: Visibility::default(),
            epoch: 0,
            owned: Partitions::new(),
            assigned: Partitions::new(),
        }
    }

    /// A full heartbeat request.
    pub fn request(&self) -> Heartbeat {
        let owned = self
            .owned
            .iter()
            .map(|(topic, partitions)| {
                TopicPartitions::default()
                    .with_topic_id(*topic)
                    .with_partitions(partitions.iter().copied().collect())
            })
            .collect();
        let topics = self.topics.iter().map(|t| TopicName(text(t))).collect();
        let request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(kafka_protocol::messages::GroupId(text("g")))
            .with_member_id(text(&self.id))
            .with_member_epoch(self.epoch)
            .with_instance_id(self.instance.as_deref().map(text))
            .with_rebalance_timeout_ms(30_000)
            .with_subscribed_topic_names(Some(topics))
            .with_subscribed_topic_regex(self.regex.as_deref().map(text))
            .with_topic_partitions(Some(owned));
        Heartbeat {
            request,
            version: 1,
            new_member_id: "made-by-the-broker".to_owned(),
            client_id: "client".to_owned(),
            client_host: "/127.0.0.1".to_owned(),
            visibility: self.visibility.clone(),
        }
    }

    /// Sends a heartbeat and records the response.
    pub fn heartbeat(&mut self, world: &mut World) -> Result<(), ApiError> {
        let response = world.send(&self.request())?;
        self.receive(&response);
        Ok(())
    }

    pub fn receive(&mut self, response: &ConsumerGroupHeartbeatResponse) {
        self.epoch = response.member_epoch;
        if let Some(assignment) = &response.assignment {
            self.assigned = assignment
                .topic_partitions
                .iter()
                .map(|t| (t.topic_id, t.partitions.iter().copied().collect()))
                .collect();
        }
    }

    /// Revokes and acquires partitions to match the last assignment.
    pub fn apply_assignment(&mut self) {
        self.owned = self.assigned.clone();
    }

    pub fn leave(&mut self, world: &mut World, epoch: i32) -> Result<(), ApiError> {
        self.epoch = epoch;
        let result = world.send(&self.request());
        self.reset();
        result.map(drop)
    }

    /// Abandons all partitions, as a fenced client does.
    pub fn reset(&mut self) {
        self.epoch = 0;
        self.owned.clear();
        self.assigned.clear();
    }

    pub fn count(&self) -> usize {
        self.owned.values().map(|p| p.len()).sum()
    }
}
