//! The group protocols in which the broker assigns partitions: those of consumers (KIP-848) and of share
//! groups (KIP-932).

use super::state::{Outcome, State};
use crate::{Assignor, ErrorCode, MemberView, TopicPartition};
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse, consumer_group_heartbeat_response as consumer,
    share_group_heartbeat_response as share,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

/// Shorter than a broker's, so that tests are quick.
const INTERVAL_MS: i32 = 100;
const SESSION_TIMEOUT: Duration = Duration::from_secs(45);

/// Partitions by their topic's ID.
type Partitions = BTreeSet<(Uuid, i32)>;

#[derive(Default)]
pub(super) struct ConsumerGroup(BTreeMap<String, Member>);

struct Member {
    epoch: i32,
    topics: BTreeSet<String>,
    /// The partitions in the member's last heartbeat, and in the last response. No other member gets either.
    owned: Partitions,
    assigned: Partitions,
    seen_at: Instant,
}

impl ConsumerGroup {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn expire(&mut self) {
        self.0
            .retain(|_, member| member.seen_at.elapsed() < SESSION_TIMEOUT);
    }

    pub(super) fn check_commit(&self, id: &str, epoch: i32) -> Outcome {
        let member = self.0.get(id).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        if member.epoch == epoch {
            Ok(())
        } else {
            Err(ErrorCode::STALE_MEMBER_EPOCH)
        }
    }
}

impl State {
    pub(super) fn consumer_heartbeat(
        &mut self,
        request: ConsumerGroupHeartbeatRequest,
        injected: Outcome,
    ) -> ConsumerGroupHeartbeatResponse {
        let response =
            ConsumerGroupHeartbeatResponse::default().with_heartbeat_interval_ms(INTERVAL_MS);
        let (epoch, assigned) = match injected.and_then(|()| self.reconcile(request)) {
            Ok(reconciled) => reconciled,
            Err(code) => return response.with_error_code(code.0),
        };
        let mut topics = BTreeMap::<Uuid, Vec<i32>>::new();
        for (topic, index) in assigned {
            topics.entry(topic).or_default().push(index);
        }
        let topics = topics.into_iter().map(|(id, indexes)| {
            consumer::TopicPartitions::default()
                .with_topic_id(id)
                .with_partitions(indexes)
        });
        let assignment = consumer::Assignment::default().with_topic_partitions(topics.collect());
        response
            .with_member_epoch(epoch)
            .with_assignment(Some(assignment))
    }

    /// Returns the member's epoch and partitions.
    fn reconcile(&mut self, request: ConsumerGroupHeartbeatRequest) -> Outcome<(i32, Partitions)> {
        let (id, epoch) = (request.member_id.to_string(), request.member_epoch);
        let group = self.group(&request.group_id);
        if !group.classic.is_empty() {
            return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        }
        let (members, seen_at) = (&mut group.consumer.0, Instant::now());
        if epoch < 0 {
            members.remove(&id);
            return Ok((epoch, Partitions::new()));
        }
        if epoch == 0 {
            let (topics, owned, assigned) = Default::default();
            members.insert(
                id.clone(),
                Member {
                    epoch: 1,
                    topics,
                    owned,
                    assigned,
                    seen_at,
                },
            );
        }
        let member = members.get_mut(&id).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        member.seen_at = seen_at;
        if let Some(names) = request.subscribed_topic_names {
            member.topics = names.iter().map(|name| name.to_string()).collect();
        }
        if let Some(topics) = request.topic_partitions {
            let owned = topics
                .iter()
                .flat_map(|it| it.partitions.iter().map(|index| (it.topic_id, *index)));
            member.owned = owned.collect();
        }
        let assigned = self.assign(&request.group_id, &id);
        let member = self
            .group(&request.group_id)
            .consumer
            .0
            .get_mut(&id)
            .ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        // As with a broker, a member keeps its epoch while it has partitions to revoke.
        if !assigned.is_subset(&member.assigned) {
            member.epoch += 1;
        }
        member.assigned = assigned;
        Ok((member.epoch, member.assigned.clone()))
    }

    /// The cooperative assignor withholds a partition until its owner has revoked it.
    fn assign(&self, group: &str, member: &str) -> Partitions {
        let members = Vec::from_iter(self.groups[group].consumer.0.iter().map(|(id, member)| {
            let held = member.owned.union(&member.assigned);
            let named = held.filter_map(|(topic, index)| {
                Some(TopicPartition::new(self.name_of(*topic).ok()?, *index))
            });
            MemberView {
                member_id: id.clone(),
                topics: member.topics.clone(),
                owned: named.collect(),
                ..MemberView::default()
            }
        }));
        let counts = self
            .topics
            .iter()
            .map(|(name, topic)| (name.clone(), topic.logs.len() as i32));
        let assignment = Assignor::CooperativeSticky.assign(&members, &counts.collect());
        let own = assignment
            .ok()
            .and_then(|mut all| all.remove(member))
            .unwrap_or_default();
        own.iter()
            .map(|it| (self.topics[&*it.topic].id, it.partition))
            .collect()
    }

    /// Every member of a share group gets all partitions of its topics.
    pub(super) fn share_heartbeat(
        &mut self,
        request: ShareGroupHeartbeatRequest,
        injected: Outcome,
    ) -> ShareGroupHeartbeatResponse {
        let response =
            ShareGroupHeartbeatResponse::default().with_heartbeat_interval_ms(INTERVAL_MS);
        if let Err(code) = injected {
            return response.with_error_code(code.0);
        }
        let names = self
            .share_sessions
            .subscriptions
            .entry(request.member_id.to_string())
            .or_default();
        if let Some(subscribed) = request.subscribed_topic_names {
            *names = subscribed.iter().map(|name| name.to_string()).collect();
        }
        let topics = names
            .iter()
            .filter_map(|name| self.topics.get(name))
            .map(|topic| {
                share::TopicPartitions::default()
                    .with_topic_id(topic.id)
                    .with_partitions((0..topic.logs.len() as i32).collect())
            });
        let assignment = share::Assignment::default().with_topic_partitions(topics.collect());
        let epoch = if request.member_epoch < 0 {
            request.member_epoch
        } else {
            1
        };
        response
            .with_member_epoch(epoch)
            .with_assignment(Some(assignment))
    }
}
