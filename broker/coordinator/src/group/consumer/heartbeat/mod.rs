//! ConsumerGroupHeartbeat, which is handled in three steps.
//!
//! 1. The member is created or updated. The group epoch is incremented if the update, or a change
//!    in the topics, affects what must be assigned.
//! 2. A new target assignment is computed if the group epoch is ahead of the target's epoch and the
//!    target is old enough (`consumer.assignment.interval.ms`).
//! 3. The member is reconciled with the target as far as possible ([`super::reconcile`]).

mod join;
mod validate;

use super::group::ConsumerGroup;
use super::member::{Member, MemberMetadata};
use super::partitions::Partitions;
use super::reconcile::Reconciler;
use super::records::Change;
use super::settings::ConsumerGroupSettings;
use super::visibility::Visibility;
use crate::Turn;
use crate::group::modern::epoch::{JOINING, LEAVING, LEAVING_STATIC};
use kafka_protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use kafka_protocol::messages::consumer_group_heartbeat_response::{
    Assignment, ConsumerGroupHeartbeatResponse, TopicPartitions,
};
use kafka_protocol::protocol::StrBytes;
use std::collections::BTreeSet;
use tidelog_broker_metadata::api_error::ApiError;
use uuid::Uuid;

pub use validate::validate;

/// A heartbeat request and its sender.
#[derive(Debug, Clone)]
pub struct Heartbeat {
    pub request: ConsumerGroupHeartbeatRequest,
    pub version: i16,
    /// The id to assign if the member has none. The caller generates it, because it is random.
    pub new_member_id: String,
    pub client_id: String,
    /// In Kafka's format: a slash followed by the address.
    pub client_host: String,
    pub visibility: Visibility,
}

/// The context of every operation on a group.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    pub turn: &'a Turn,
    pub settings: &'a ConsumerGroupSettings,
}

impl Heartbeat {
    /// The partitions that the member reports as owned.
    pub fn owned(&self) -> Option<Partitions> {
        let topics = self.request.topic_partitions.as_ref()?;
        let mut owned = Partitions::new();
        for topic in topics.iter().filter(|t| !t.partitions.is_empty()) {
            let partitions = owned.entry(topic.topic_id).or_default();
            partitions.extend(&topic.partitions);
        }
        Some(owned)
    }

    pub fn is_joining(&self) -> bool {
        self.request.member_epoch == JOINING
    }

    pub fn is_leaving(&self) -> bool {
        matches!(self.request.member_epoch, LEAVING | LEAVING_STATIC)
    }

    /// Whether the request has all the fields that a joining member must send.
    fn is_full(&self) -> bool {
        let request = &self.request;
        let subscribed =
            request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some();
        request.rebalance_timeout_ms != -1 && subscribed && request.topic_partitions.is_some()
    }

    /// `metadata`, updated with the fields that this heartbeat sets.
    fn update(&self, metadata: &MemberMetadata) -> MemberMetadata {
        let request = &self.request;
        let updated = |value: &Option<StrBytes>, before: &Option<String>| {
            value
                .as_ref()
                .map(ToString::to_string)
                .or_else(|| before.clone())
        };
        MemberMetadata {
            instance_id: updated(&request.instance_id, &metadata.instance_id),
            rack_id: updated(&request.rack_id, &metadata.rack_id),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            topics: match &request.subscribed_topic_names {
                Some(names) => names.iter().map(|n| n.to_string()).collect(),
                None => metadata.topics.clone(),
            },
            regex: updated(&request.subscribed_topic_regex, &metadata.regex),
            rebalance_timeout_ms: match request.rebalance_timeout_ms {
                -1 => metadata.rebalance_timeout_ms,
                timeout_ms => timeout_ms,
            },
            assignor: updated(&request.server_assignor, &metadata.assignor),
            classic: None,
        }
    }
}

impl ConsumerGroup {
    /// Handles a heartbeat that has passed [`validate`] and is not a leave request. A new group has
    /// epoch 0. The `changes` are already applied, and the caller must write them.
    ///
    /// # Errors
    /// `GROUP_MAX_SIZE_REACHED`, `UNKNOWN_MEMBER_ID`, `FENCED_MEMBER_EPOCH`, `FENCED_INSTANCE_ID`,
    /// `UNRELEASED_INSTANCE_ID`, `INVALID_REGULAR_EXPRESSION`. The group is unchanged on error.
    pub fn heartbeat(
        &mut self,
        cx: Context<'_>,
        heartbeat: &Heartbeat,
        changes: &mut Vec<Change>,
    ) -> Result<ConsumerGroupHeartbeatResponse, ApiError> {
        let request = &heartbeat.request;
        if let Some(pattern) = request.subscribed_topic_regex.as_ref()
            && !pattern.is_empty()
        {
            super::subscription::compile(pattern)?;
        }
        let owned = heartbeat.owned();
        let id = self.admit(cx, heartbeat, owned.as_ref(), changes)?;
        let before = self.members.get(&id).cloned().unwrap_or_default();
        let metadata = heartbeat.update(&before.metadata);
        let subscription_changed = metadata.topics != before.metadata.topics
            || metadata.pattern() != before.metadata.pattern();
        if metadata != before.metadata || !self.members.contains_key(&id) {
            self.change(changes, Change::Member(id.clone(), Some(metadata)));
        }
        self.update_visibility(&id, &heartbeat.visibility, subscription_changed);
        let update = Update {
            id: &id,
            subscription_changed,
            owned: owned.as_ref(),
        };
        self.advance(cx, &update, changes)?;
        self.renew_session(&id, cx.turn.clock_ms, cx.settings);

        let member = self.members.get(&id).unwrap_or(&before);
        let send_assignment = heartbeat.is_joining()
            || heartbeat.is_full()
            || member.current.assigned != before.current.assigned;
        Ok(ConsumerGroupHeartbeatResponse::default()
            .with_member_id(Some(StrBytes::from_string(id.clone())))
            .with_member_epoch(member.current.epoch)
            .with_heartbeat_interval_ms(cx.settings.heartbeat_interval_ms)
            .with_assignment(send_assignment.then(|| assignment(member))))
    }

    /// Performs the epoch update of step 1, and steps 2 and 3, for members of both protocols.
    pub(super) fn advance(
        &mut self,
        cx: Context<'_>,
        update: &Update<'_>,
        changes: &mut Vec<Change>,
    ) -> Result<(), ApiError> {
        self.update_patterns(cx.turn, changes);
        let needed = update.subscription_changed || self.epoch == 0;
        self.update_epoch(cx.turn, needed, changes);
        if self.is_target_due(cx) {
            self.compute_target(cx, changes);
        }
        self.reconcile(cx, update, changes)
    }

    fn reconcile(
        &mut self,
        cx: Context<'_>,
        update: &Update<'_>,
        changes: &mut Vec<Change>,
    ) -> Result<(), ApiError> {
        let Some(member) = self.members.get(update.id) else {
            return Ok(());
        };
        if member.current.is_reconciled_to(self.target_epoch) && !update.subscription_changed {
            return Ok(());
        }
        let subscribed: BTreeSet<Uuid> = self
            .topics_of(member)
            .filter_map(|name| Some(cx.turn.image.topic(name)?.id))
            .collect();
        let empty = Partitions::new();
        let reconciler = Reconciler {
            target_epoch: self.target_epoch,
            target: self.target.get(update.id).unwrap_or(&empty),
            subscribed: &subscribed,
            owned: update.owned,
            subscription_changed: update.subscription_changed,
        };
        let next = reconciler.step(member, |t, p| self.is_owned_by_other(update.id, t, p))?;
        if next != member.current {
            self.change(changes, Change::Current(update.id.to_owned(), Some(next)));
            self.renew_rebalance(update.id, cx.turn.clock_ms);
        }
        Ok(())
    }
}

/// What a request reports about its member.
pub(super) struct Update<'a> {
    pub id: &'a str,
    pub subscription_changed: bool,
    pub owned: Option<&'a Partitions>,
}

/// The member's current assignment, for the response.
fn assignment(member: &Member) -> Assignment {
    let topics = member
        .current
        .assigned
        .iter()
        .map(|(topic, partitions)| {
            TopicPartitions::default()
                .with_topic_id(*topic)
                .with_partitions(partitions.keys().copied().collect())
        })
        .collect();
    Assignment::default().with_topic_partitions(topics)
}
