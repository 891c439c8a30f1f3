//! A test harness for a share group and its members, without I/O.

mod random;
mod shard;
mod steps;

use super::group::ShareGroup;
use super::heartbeat::{Context, Heartbeat, Reply};
use super::records::{Change, GroupRecord, decode};
use super::settings::ShareGroupSettings;
use crate::Turn;
use crate::group::consumer::partitions::Partitions;
use crate::group::streams::tests::with_topic;
use std::sync::Arc;
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::metadata::MetadataImage;

/// One group with its clock, the cluster's topics and all records written so far.
struct World {
    group: ShareGroup,
    settings: ShareGroupSettings,
    turn: Turn,
    written: Vec<Change>,
}

impl World {
    fn new(partitions: usize) -> World {
        World {
            group: ShareGroup::default(),
            settings: ShareGroupSettings::default(),
            turn: Turn {
                now_ms: 1_000_000,
                clock_ms: 0,
                leader_epoch: 1,
                image: Arc::new(with_topic(&MetadataImage::default(), "t", partitions)),
                settings: Arc::default(),
            },
            written: Vec::new(),
        }
    }

    /// Recreates a topic; 0 partitions deletes it.
    fn set_topic(&mut self, name: &str, partitions: usize) {
        let before = self.turn.image.clone();
        self.turn.image = Arc::new(with_topic(&before, name, partitions));
        let now = self.turn.image.clone();
        let is_deleted = |id| before.topic_by_id(id).is_some() && now.topic_by_id(id).is_none();
        self.group.drop_topics(is_deleted, &mut self.written);
    }

    /// Adds partitions to a topic.
    fn grow(&mut self, name: &str, partitions: usize) {
        let mut image = MetadataImage::clone(&self.turn.image);
        image.applied_index += 1;
        let mut topic = (*image.topics[name]).clone();
        let meta = topic.partitions[0].clone();
        topic.partitions.resize(partitions, meta);
        image.topics.insert(name.to_owned(), Arc::new(topic));
        self.turn.image = Arc::new(image);
    }

    /// Advances the clock and expires sessions.
    fn advance_clock(&mut self, ms: i64) {
        self.turn.clock_ms += ms;
        self.turn.now_ms += ms;
        let expired = self.group.timers.expired(self.turn.clock_ms);
        let expired: Vec<String> = expired.into_iter().map(|(member, _)| member).collect();
        if !expired.is_empty() {
            self.group.fence(&self.turn, &expired, &mut self.written);
        }
    }

    fn send_heartbeat(&mut self, heartbeat: &Heartbeat) -> Result<Reply, ApiError> {
        heartbeat.validate()?;
        let cx = Context {
            turn: &self.turn,
            settings: &self.settings,
        };
        match heartbeat.is_leaving() {
            true => self.group.leave(&self.turn, heartbeat, &mut self.written),
            false => self.group.heartbeat(cx, heartbeat, &mut self.written),
        }
    }

    /// The state that another broker rebuilds from the written records.
    fn replayed(&self) -> ShareGroup {
        let mut group = ShareGroup::default();
        for change in &self.written {
            let record = change.encode("g");
            let read = decode(&record.key, record.value.as_deref());
            let GroupRecord { change, .. } = read.unwrap().expect("a record of the group");
            group.apply(&change);
        }
        group
    }
}

/// The client side of a member.
#[derive(Debug, Clone, Default)]
struct Client {
    id: String,
    epoch: i32,
    topics: Vec<&'static str>,
    assigned: Partitions,
    /// The interval until the next heartbeat.
    next_ms: i32,
}

impl Client {
    fn new(id: &str, topics: &[&'static str]) -> Client {
        Client {
            id: id.to_owned(),
            topics: topics.to_vec(),
            ..Client::default()
        }
    }

    fn heartbeat(&self, epoch: i32) -> Heartbeat {
        let topics = self.topics.iter().map(|t| (*t).to_owned()).collect();
        Heartbeat {
            group: "g".to_owned(),
            member_id: self.id.clone(),
            epoch,
            topics: (epoch == 0).then_some(topics),
            ..Heartbeat::default()
        }
    }

    /// Sends a heartbeat, whose response may be lost. A fenced client rejoins.
    fn send_heartbeat(&mut self, world: &mut World, lost: bool) -> Result<Reply, ApiError> {
        let reply = world.send_heartbeat(&self.heartbeat(self.epoch));
        match &reply {
            _ if lost => {}
            Ok(reply) => {
                self.epoch = reply.epoch;
                self.next_ms = reply.heartbeat_interval_ms;
                if let Some(partitions) = &reply.partitions {
                    self.assigned.clone_from(partitions);
                }
            }
            Err(_) => {
                self.epoch = 0;
                self.assigned.clear();
            }
        }
        reply
    }

    fn count(&self) -> usize {
        self.assigned
            .values()
            .map(|partitions| partitions.len())
            .sum()
    }
}
