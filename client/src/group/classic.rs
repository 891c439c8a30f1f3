//! A member in the classic group protocol. It joins, receives its assignment from the group leader,
//! sends heartbeats, and rejoins when the group rebalances.

use super::assign::{Assignor, MemberView};
use super::membership::{ChangeKind, Notifier, NotifyOutcome};
use super::offsets::Group;
use super::subscription;
use super::topics::Topics;
use crate::TopicPartition;
use crate::cluster::Lane;
use crate::consumer::GroupConfig;
use crate::error::{Error, ErrorCode, Result};
use crate::retry::Backoff;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest,
};
use kafka_protocol::protocol::{Request, StrBytes};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// The LeaveGroup reason when the consumer has stopped polling.
const IDLE_REASON: &str = "no records were asked for";
const PROTOCOL_TYPE: &str = "consumer";
/// The first JoinGroup version that supports static members.
const FIRST_JOIN_WITH_INSTANCE: i16 = 5;
/// How often the group leader checks whether partition counts have changed since the assignment.
const PARTITION_CHECK_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct ClassicMember {
    group: Group,
    config: GroupConfig,
    assignors: Vec<Assignor>,
    topics: Topics,
    notifier: Notifier,
    owned: BTreeSet<TopicPartition>,
    /// The partitions owned before the last eager revocation, and their generation.
    last: (BTreeSet<TopicPartition>, i32),
    /// The partition counts that the assignment was based on, if this member is the leader.
    assigned_topics: Option<BTreeMap<String, i32>>,
    /// The union of all members' subscriptions; used by the leader.
    all_topics: BTreeSet<String>,
    backoff: Backoff,
}

/// The reason why the join or heartbeat loop stopped.
enum Interruption {
    /// Rejoin with the same member ID.
    Rejoin,
    /// The coordinator no longer knows this member, and its partitions are lost.
    UnknownMember,
    /// The member missed a generation and lost its partitions, but keeps its ID. If it rejoined
    /// with a new ID, the group would wait for the old one's session to expire.
    StaleGeneration,
    /// The consumer was dropped.
    ConsumerDropped,
    Error(Error),
}

impl From<Error> for Interruption {
    fn from(error: Error) -> Interruption {
        match error.code() {
            Some(ErrorCode::REBALANCE_IN_PROGRESS) => Interruption::Rejoin,
            Some(ErrorCode::UNKNOWN_MEMBER_ID) => Interruption::UnknownMember,
            Some(ErrorCode::ILLEGAL_GENERATION) => Interruption::StaleGeneration,
            _ => Interruption::Error(error),
        }
    }
}

impl ClassicMember {
    pub(super) fn new(
        group: Group,
        config: GroupConfig,
        assignors: Vec<Assignor>,
        topics: Topics,
        notifier: Notifier,
    ) -> ClassicMember {
        let backoff = Backoff::new(group.coordinator.cluster.config());
        ClassicMember {
            group,
            config,
            assignors,
            topics,
            notifier,
            owned: BTreeSet::new(),
            last: (BTreeSet::new(), -1),
            assigned_topics: None,
            all_topics: BTreeSet::new(),
            backoff,
        }
    }

    /// Runs until the consumer is dropped or the membership fails permanently.
    pub(super) async fn run(mut self) {
        loop {
            let ended = match self.rebalance().await {
                Ok(()) => {
                    self.backoff.reset();
                    self.heartbeat_loop().await
                }
                Err(interruption) => interruption,
            };
            match ended {
                Interruption::Rejoin => {}
                Interruption::ConsumerDropped => return,
                Interruption::UnknownMember => {
                    self.group.identity.lock().member_id.clear();
                    if self.lose_all().await.is_err() {
                        return;
                    }
                }
                Interruption::StaleGeneration => {
                    if self.lose_all().await.is_err() {
                        return;
                    }
                }
                Interruption::Error(error) => {
                    self.group.coordinator.on_error(&error);
                    let is_retriable =
                        error.is_transient() || matches!(error, Error::Timeout { .. });
                    if !is_retriable {
                        let error = self.group.as_rebalanced(error);
                        self.group.identity.lock().member_id.clear();
                        // The task ends whether or not the consumer receives the error.
                        let _ = self.lose_all().await;
                        let _ = self.notify(ChangeKind::Failed(error)).await;
                        return;
                    }
                    tracing::debug!("group {}: {error}", self.group.coordinator.name());
                    tokio::select! {
                        () = sleep(self.backoff.after(&error)) => {}
                        () = self.notifier.consumer_dropped() => return,
                    }
                    // If this fails, the next attempt reports the error.
                    let _ = self.group.coordinator.cluster.refresh().await;
                }
            }
        }
    }

    fn is_cooperative(&self) -> bool {
        self.assignors.iter().all(|a| a.is_cooperative())
    }

    fn generation(&self) -> i32 {
        self.group.identity.lock().generation.unwrap_or(-1)
    }

    /// Notifies the consumer, sending heartbeats meanwhile.
    async fn notify(&self, kind: ChangeKind) -> Result<(), Interruption> {
        let every = self.config.heartbeat_interval;
        let beat = || async {
            // This only keeps the session alive; a later heartbeat picks up any error.
            let _ = self.heartbeat().await;
            Instant::now() + every
        };
        let leave = || async {
            // If this fails, the session expires instead.
            let _ = leave(&self.group, IDLE_REASON).await;
        };
        let next = Instant::now() + every;
        match self.notifier.notify(kind, next, beat, leave).await {
            NotifyOutcome::Done => Ok(()),
            NotifyOutcome::Late => Err(Interruption::UnknownMember),
            NotifyOutcome::ConsumerDropped => Err(Interruption::ConsumerDropped),
        }
    }

    fn set_owned(&mut self, owned: BTreeSet<TopicPartition>) {
        self.group.identity.lock().owned = owned.clone();
        self.owned = owned;
    }

    /// Drops all partitions, which the group has reassigned, and notifies the consumer.
    async fn lose_all(&mut self) -> Result<(), Interruption> {
        {
            let mut identity = self.group.identity.lock();
            identity.generation = None;
            identity.owned.clear();
        }
        let lost = std::mem::take(&mut self.owned);
        self.last = (BTreeSet::new(), -1);
        if lost.is_empty() {
            return Ok(());
        }
        match self.notify(ChangeKind::Lost(lost)).await {
            Err(Interruption::UnknownMember) => {
                // The member left the group meanwhile.
                self.group.identity.lock().member_id.clear();
                Ok(())
            }
            Ok(()) => Ok(()),
            gone => gone,
        }
    }

    /// Joins the group and applies the new assignment.
    async fn rebalance(&mut self) -> Result<(), Interruption> {
        self.topics.refresh(&self.group.coordinator.cluster).await?;
        if !self.is_cooperative() && !self.owned.is_empty() {
            let owned = self.owned.clone();
            self.notify(ChangeKind::Revoked(owned.clone())).await?;
            self.last = (owned, self.generation());
            self.set_owned(BTreeSet::new());
        }
        self.group.identity.lock().is_rejoining = true;
        let joined = self.join().await?;
        let assigned = self.sync(&joined).await?;
        {
            let mut identity = self.group.identity.lock();
            identity.generation = Some(joined.generation_id);
            identity.is_rejoining = false;
        }
        let revoked: BTreeSet<_> = self.owned.difference(&assigned).cloned().collect();
        let added: BTreeSet<_> = assigned.difference(&self.owned).cloned().collect();
        let must_rejoin = !revoked.is_empty();
        if must_rejoin {
            self.notify(ChangeKind::Revoked(revoked)).await?;
        }
        self.set_owned(assigned);
        if !added.is_empty() {
            self.notify(ChangeKind::Assigned(added)).await?;
        }
        // Revoked partitions are assigned to other members in a second rebalance.
        if must_rejoin {
            Err(Interruption::Rejoin)
        } else {
            Ok(())
        }
    }

    /// Sends JoinGroup, which waits for the other members and returns the generation.
    async fn join(&self) -> Result<JoinGroupResponse, Interruption> {
        let config = self.group.coordinator.cluster.config();
        let limit = self.config.max_poll_interval + config.request_timeout;
        loop {
            let (member_id, _) = self.group.member();
            let kept = if self.is_cooperative() {
                (&self.owned, self.generation())
            } else {
                (&self.last.0, self.last.1)
            };
            let protocols = self.assignors.iter().map(|&assignor| {
                let metadata = subscription::encode_subscription(
                    assignor,
                    &self.topics.names,
                    &self.owned,
                    kept.0,
                    kept.1,
                );
                JoinGroupRequestProtocol::default()
                    .with_name(StrBytes::from_static_str(assignor.name()))
                    .with_metadata(metadata)
            });
            let mut request = JoinGroupRequest::default()
                .with_group_id(self.group.id())
                .with_session_timeout_ms(millis(self.config.session_timeout))
                .with_rebalance_timeout_ms(millis(self.config.max_poll_interval))
                .with_member_id(member_id)
                .with_protocol_type(StrBytes::from_static_str(PROTOCOL_TYPE))
                .with_protocols(protocols.collect());
            let deadline = Instant::now() + limit;
            let coordinator = &self.group.coordinator;
            let connection = coordinator.connection(Lane::Group, deadline).await?;
            let version = connection.version::<JoinGroupRequest>(i16::MAX)?;
            if version >= FIRST_JOIN_WITH_INSTANCE {
                request.group_instance_id = self.group.instance();
            }
            let response = connection.send(version, &request, limit).await?;
            match ErrorCode::of(response.error_code) {
                None => {
                    self.group.identity.lock().member_id = response.member_id.to_string();
                    return Ok(response);
                }
                Some(ErrorCode::MEMBER_ID_REQUIRED) => {
                    self.group.identity.lock().member_id = response.member_id.to_string();
                }
                Some(code) => {
                    let operation = format!("join group {:?}", coordinator.name());
                    return Err(Error::broker(operation, code).into());
                }
            }
        }
    }

    /// Sends SyncGroup, with the computed assignments if this member is the leader, and returns
    /// this member's partitions.
    async fn sync(
        &mut self,
        joined: &JoinGroupResponse,
    ) -> Result<BTreeSet<TopicPartition>, Interruption> {
        let is_leader = joined.leader == joined.member_id && !joined.skip_assignment;
        let assignments = if is_leader {
            self.assign(joined).await?
        } else {
            if joined.leader != joined.member_id {
                self.assigned_topics = None;
            }
            Vec::new()
        };
        let mut request = SyncGroupRequest::default()
            .with_group_id(self.group.id())
            .with_generation_id(joined.generation_id)
            .with_member_id(joined.member_id.clone())
            .with_assignments(assignments);
        let limit =
            self.config.max_poll_interval + self.group.coordinator.cluster.config().request_timeout;
        let coordinator = &self.group.coordinator;
        let deadline = Instant::now() + limit;
        let connection = coordinator.connection(Lane::Group, deadline).await?;
        let version = connection.version::<SyncGroupRequest>(i16::MAX)?;
        if version >= 3 {
            request.group_instance_id = self.group.instance();
        }
        if version >= 5 {
            request.protocol_type = Some(StrBytes::from_static_str(PROTOCOL_TYPE));
            request.protocol_name = joined.protocol_name.clone();
        }
        let response = connection.send(version, &request, limit).await?;
        let operation = format!("get the assignment in group {:?}", coordinator.name());
        Error::check(operation, response.error_code, None)?;
        let assigned = subscription::decode_assignment(response.assignment);
        assigned.ok_or_else(|| {
            Interruption::Error(Error::Malformed {
                address: connection.address().clone(),
                reason: "cannot decode the assignment".to_owned(),
            })
        })
    }

    async fn assign(
        &mut self,
        joined: &JoinGroupResponse,
    ) -> Result<Vec<SyncGroupRequestAssignment>, Interruption> {
        let name = joined.protocol_name.as_deref().unwrap_or_default();
        let assignor = self.assignors.iter().copied().find(|it| it.name() == name);
        let assignor = assignor.ok_or_else(|| Error::Config {
            setting: "assignors",
            reason: format!(
                "the group uses {name:?}, which is not one of the configured assignors"
            ),
        })?;
        let members = joined.members.iter().filter_map(|member| {
            subscription::decode_member(
                &member.member_id,
                member.group_instance_id.as_deref(),
                assignor,
                member.metadata.clone(),
            )
        });
        let members: Vec<MemberView> = members.collect();
        self.all_topics = members.iter().flat_map(|m| m.topics.clone()).collect();
        let topics = self.partition_counts().await?;
        let assignment = assignor.assign(&members, &topics)?;
        tracing::debug!(
            "group {}: {assignor} assigned {assignment:?}",
            self.group.coordinator.name()
        );
        self.assigned_topics = Some(topics);
        let each = assignment.iter().map(|(member_id, partitions)| {
            SyncGroupRequestAssignment::default()
                .with_member_id(StrBytes::from_string(member_id.clone()))
                .with_assignment(subscription::encode_assignment(partitions))
        });
        Ok(each.collect())
    }

    /// Returns the partition counts of the subscribed topics that exist.
    async fn partition_counts(&self) -> Result<BTreeMap<String, i32>> {
        let names: Vec<String> = self.all_topics.iter().cloned().collect();
        let cluster = &self.group.coordinator.cluster;
        let topics = cluster.existing_topics(&names).await?;
        let counts = topics
            .iter()
            .map(|topic| (topic.name.clone(), topic.partitions.len() as i32));
        Ok(counts.collect())
    }

    /// Sends heartbeats until the member must rejoin or stop.
    async fn heartbeat_loop(&mut self) -> Interruption {
        let mut check_at = Instant::now() + PARTITION_CHECK_INTERVAL;
        let mut heartbeat_at = Instant::now() + self.config.heartbeat_interval;
        let mut failing_since: Option<Instant> = None;
        loop {
            tokio::select! {
                () = sleep_until(heartbeat_at) => {}
                () = self.notifier.consumer_dropped() => return Interruption::ConsumerDropped,
            }
            if self.notifier.is_idle() {
                tracing::warn!(
                    "group {}: left the group because the consumer did not poll for {} s \
                     (max_poll_interval)",
                    self.group.coordinator.name(),
                    self.config.max_poll_interval.as_secs_f64()
                );
                let _ = leave(&self.group, IDLE_REASON).await;
                return Interruption::UnknownMember;
            }
            heartbeat_at = Instant::now() + self.config.heartbeat_interval;
            match self.heartbeat().await {
                Ok(()) => failing_since = None,
                Err(error) if error.is_transient() => {
                    self.group.coordinator.on_error(&error);
                    let since = *failing_since.get_or_insert_with(Instant::now);
                    if since.elapsed() > self.config.session_timeout {
                        return Interruption::UnknownMember;
                    }
                    let cluster = &self.group.coordinator.cluster;
                    if matches!(error, Error::Connection { .. }) {
                        let _ = cluster.refresh().await;
                    }
                    heartbeat_at =
                        Instant::now() + self.backoff.next().min(self.config.heartbeat_interval);
                }
                Err(error) => return error.into(),
            }
            if let Ok(true) = self.topics.refresh(&self.group.coordinator.cluster).await {
                return Interruption::Rejoin;
            }
            if let (Some(assigned), true) = (&self.assigned_topics, check_at <= Instant::now()) {
                check_at = Instant::now() + PARTITION_CHECK_INTERVAL;
                if self
                    .partition_counts()
                    .await
                    .is_ok_and(|now| now != *assigned)
                {
                    return Interruption::Rejoin;
                }
            }
        }
    }

    async fn heartbeat(&self) -> Result<()> {
        let (member_id, generation) = self.group.member();
        let mut request = HeartbeatRequest::default()
            .with_group_id(self.group.id())
            .with_generation_id(generation)
            .with_member_id(member_id);
        let limit = self.config.session_timeout / 2;
        let coordinator = &self.group.coordinator;
        let connection = coordinator
            .connection(Lane::Group, Instant::now() + limit)
            .await?;
        let version = connection.version::<HeartbeatRequest>(i16::MAX)?;
        if version >= 3 {
            request.group_instance_id = self.group.instance();
        }
        let response = connection.send(version, &request, limit).await?;
        Error::check("heartbeat", response.error_code, None)
    }
}

/// Leaves the group. Does nothing for a static member.
pub(super) async fn leave(group: &Group, reason: &str) -> Result<()> {
    let (member_id, _) = group.member();
    if member_id.is_empty() || group.instance_id.is_some() {
        return Ok(());
    }
    let build = |version: i16| {
        let request = LeaveGroupRequest::default().with_group_id(group.id());
        if version < 3 {
            return request.with_member_id(member_id.clone());
        }
        let mut identity = MemberIdentity::default().with_member_id(member_id.clone());
        if version >= 5 {
            identity.reason = Some(StrBytes::from_string(reason.to_owned()));
        }
        request.with_members(vec![identity])
    };
    let check = |response: &<LeaveGroupRequest as Request>::Response| {
        let operation = "leave the group";
        Error::check(operation, response.error_code, None)?;
        let members = response.members.iter();
        members.into_iter().try_for_each(|member| {
            let gone = ErrorCode(member.error_code) == ErrorCode::UNKNOWN_MEMBER_ID;
            Error::check(operation, if gone { 0 } else { member.error_code }, None)
        })
    };
    let left = group
        .coordinator
        .call("leave the group", i16::MAX, build, check);
    left.await.map(|_| ())
}

fn millis(time: Duration) -> i32 {
    time.as_millis().try_into().unwrap_or(i32::MAX)
}

#[cfg(test)]
#[path = "classic_tests.rs"]
mod tests;
