//! A member in the consumer group protocol (KIP-848). The broker computes the assignment, and each
//! member reconciles to it independently, reporting its progress in heartbeats.

use super::membership::{ChangeKind, Notifier, NotifyOutcome};
use super::offsets::Group;
use super::topics::Topics;
use crate::TopicPartition;
use crate::cluster::Lane;
use crate::consumer::GroupConfig;
use crate::error::{Error, ErrorCode, Result};
use crate::retry::Backoff;
use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

const LEAVE_EPOCH: i32 = -1;
/// The leave epoch of a static member that intends to return.
const LEAVE_STATIC_EPOCH: i32 = -2;

/// Partitions with the IDs of their topics. A topic that is recreated has other partitions, although
/// they have the same names.
type Partitions = BTreeMap<TopicPartition, Uuid>;

pub(super) struct ConsumerGroupMember {
    group: Group,
    config: GroupConfig,
    assignor: Option<String>,
    topics: Topics,
    notifier: Notifier,
    owned: Partitions,
    /// The target assignment, by topic ID.
    target: Option<Vec<(Uuid, Vec<i32>)>>,
    /// The names of the topics seen so far, by ID.
    names: BTreeMap<Uuid, String>,
    interval: Duration,
    backoff: Backoff,
    /// Whether the next heartbeat carries all fields instead of only the changed ones.
    send_full_heartbeat: bool,
    /// The owned partitions last reported to the broker.
    reported: Option<Partitions>,
}

impl ConsumerGroupMember {
    pub(super) fn new(
        group: Group,
        config: GroupConfig,
        assignor: Option<String>,
        topics: Topics,
        notifier: Notifier,
    ) -> ConsumerGroupMember {
        let backoff = Backoff::new(group.coordinator.cluster.config());
        ConsumerGroupMember {
            interval: config.heartbeat_interval,
            group,
            config,
            assignor,
            topics,
            notifier,
            owned: Partitions::new(),
            target: None,
            names: BTreeMap::new(),
            backoff,
            send_full_heartbeat: true,
            reported: None,
        }
    }

    /// Runs until the consumer is dropped or the membership fails permanently.
    pub(super) async fn run(mut self) {
        self.reset();
        loop {
            // If the search fails, the next round repeats it.
            let searched = self.topics.refresh(&self.group.coordinator.cluster).await;
            self.send_full_heartbeat |= searched.unwrap_or(false);
            let result = self.send_heartbeat(&self.owned.clone()).await;
            let delay = match result {
                Ok(()) => {
                    self.backoff.reset();
                    match self.reconcile().await {
                        Ok(true) => Duration::ZERO,
                        Ok(false) => self.interval,
                        Err(None) => return,
                        Err(Some(error)) => {
                            tracing::debug!("group {}: {error}", self.group.coordinator.name());
                            self.backoff.after(&error)
                        }
                    }
                }
                Err(error) => match self.on_heartbeat_error(error).await {
                    Some(delay) => delay,
                    None => return,
                },
            };
            tokio::select! {
                () = sleep(delay) => {}
                () = self.notifier.consumer_dropped() => return,
            }
            if self.notifier.is_idle() {
                tracing::warn!(
                    "group {}: left the group because the consumer did not poll for {} s \
                     (max_poll_interval)",
                    self.group.coordinator.name(),
                    self.config.max_poll_interval.as_secs_f64()
                );
                let _ = leave(&self.group).await;
                if !self.lose_all().await {
                    return;
                }
            }
        }
    }

    /// Handles a failed heartbeat. Returns the delay before the retry, or `None` to stop.
    async fn on_heartbeat_error(&mut self, error: Error) -> Option<Duration> {
        self.group.coordinator.on_error(&error);
        match error.code() {
            Some(ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::FENCED_MEMBER_EPOCH) => {
                return self.lose_all().await.then_some(Duration::ZERO);
            }
            // The session of the previous member with this instance ID has not expired yet.
            Some(ErrorCode::UNRELEASED_INSTANCE_ID) => {
                tracing::debug!("group {}: {error}", self.group.coordinator.name());
                return Some(self.backoff.after(&error));
            }
            _ if error.is_transient() || matches!(error, Error::Timeout { .. }) => {
                tracing::debug!("group {}: {error}", self.group.coordinator.name());
                self.send_full_heartbeat = true;
                let delay = self.backoff.after(&error);
                sleep(delay).await;
                let _ = self.group.coordinator.cluster.refresh().await;
                return Some(Duration::ZERO);
            }
            _ => {}
        }
        let error = self.group.as_rebalanced(error);
        self.lose_all().await;
        // The task ends whether or not the consumer receives the error.
        let _ = self
            .notify_without_heartbeats(ChangeKind::Failed(error))
            .await;
        None
    }

    fn reset(&mut self) {
        let mut identity = self.group.identity.lock();
        if identity.member_id.is_empty() {
            identity.member_id = Uuid::new_v4().to_string();
        }
        identity.generation = Some(0);
        identity.owned.clear();
        self.send_full_heartbeat = true;
        self.reported = None;
        self.target = None;
    }

    async fn lose_all(&mut self) -> bool {
        let lost: BTreeSet<_> = std::mem::take(&mut self.owned).into_keys().collect();
        self.reset();
        lost.is_empty() || self.notify_without_heartbeats(ChangeKind::Lost(lost)).await
    }

    /// Notifies the consumer without heartbeating. Returns `false` if the consumer was dropped.
    async fn notify_without_heartbeats(&self, kind: ChangeKind) -> bool {
        let never = || async { Instant::now() + Duration::from_secs(3600) };
        let nothing_to_leave = || async {};
        let outcome = self
            .notifier
            .notify(kind, never().await, never, nothing_to_leave);
        outcome.await != NotifyOutcome::ConsumerDropped
    }

    /// Sends one heartbeat that reports `owned`.
    async fn send_heartbeat(&mut self, owned: &Partitions) -> Result<()> {
        let (member_id, epoch) = self.group.member();
        let mut request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(self.group.id())
            .with_member_id(member_id)
            .with_member_epoch(epoch)
            .with_instance_id(self.group.instance())
            .with_rebalance_timeout_ms(-1)
            .with_subscribed_topic_names(None)
            .with_subscribed_topic_regex(None)
            .with_server_assignor(None)
            .with_topic_partitions(None);
        let owned_changed = self.reported.as_ref() != Some(owned);
        if self.send_full_heartbeat || epoch == 0 {
            let limit = self.config.max_poll_interval.as_millis();
            request.rebalance_timeout_ms = limit.try_into().unwrap_or(i32::MAX);
            let names = self.topics.names.iter().cloned().map(StrBytes::from_string);
            request.subscribed_topic_names = Some(names.map(TopicName).collect());
            request.server_assignor = self.assignor.clone().map(StrBytes::from_string);
        }
        if owned_changed || self.send_full_heartbeat || epoch == 0 {
            request.topic_partitions = Some(by_id(owned));
        }
        let response = heartbeat(&self.group, &request).await?;
        self.send_full_heartbeat = false;
        self.reported = Some(owned.clone());
        let interval = u64::try_from(response.heartbeat_interval_ms).unwrap_or(0);
        if interval > 0 {
            self.interval = Duration::from_millis(interval);
        }
        let mut identity = self.group.identity.lock();
        identity.generation = Some(response.member_epoch);
        if let Some(member_id) = response.member_id {
            identity.member_id = member_id.to_string();
        }
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.into_iter();
            self.target = Some(topics.map(|t| (t.topic_id, t.partitions)).collect());
        }
        Ok(())
    }

    /// Takes one step towards the target assignment. Returns `true` if a heartbeat should follow
    /// immediately.
    ///
    /// # Errors
    /// `None` if the consumer was dropped, otherwise an error to retry.
    async fn reconcile(&mut self) -> Result<bool, Option<Error>> {
        let Some(target) = self.target.clone() else {
            return Ok(false);
        };
        let unknown = target.iter().any(|(id, _)| !self.names.contains_key(id));
        if unknown {
            let topics = self
                .group
                .coordinator
                .cluster
                .existing_topics(&self.topics.names);
            for topic in topics.await? {
                self.names.insert(topic.uuid(), topic.name.clone());
            }
        }
        let mut desired = Partitions::new();
        for (id, partitions) in &target {
            // A topic that is not in the metadata yet is picked up after a later heartbeat.
            if let Some(name) = self.names.get(id) {
                let indexes = partitions.iter();
                desired.extend(indexes.map(|&p| (TopicPartition::new(name.as_str(), p), *id)));
            }
        }
        let (revoked, added) = (
            missing(&self.owned, &desired),
            missing(&desired, &self.owned),
        );
        if !revoked.is_empty() {
            self.notify(ChangeKind::Revoked(revoked.clone())).await?;
            self.owned
                .retain(|partition, _| !revoked.contains(partition));
            self.publish_owned();
        } else if !added.is_empty() {
            self.owned = desired;
            self.publish_owned();
            self.notify(ChangeKind::Assigned(added)).await?;
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    fn publish_owned(&self) {
        self.group.identity.lock().owned = self.owned.keys().cloned().collect();
    }

    /// Notifies the consumer, meanwhile sending heartbeats that report no change.
    async fn notify(&mut self, kind: ChangeKind) -> Result<(), Option<Error>> {
        let group = self.group.clone();
        let interval = self.interval;
        let send_heartbeat = || async {
            let (member_id, epoch) = group.member();
            let request = ConsumerGroupHeartbeatRequest::default()
                .with_group_id(group.id())
                .with_member_id(member_id)
                .with_member_epoch(epoch)
                .with_instance_id(group.instance())
                .with_rebalance_timeout_ms(-1)
                .with_subscribed_topic_names(None)
                .with_subscribed_topic_regex(None)
                .with_server_assignor(None)
                .with_topic_partitions(None);
            if let Ok(response) = heartbeat(&group, &request).await {
                group.identity.lock().generation = Some(response.member_epoch);
                // If the target has changed, the next full heartbeat fetches it again.
            }
            Instant::now() + interval
        };
        let leave_group = || async {
            // If this fails, the session expires instead.
            let _ = leave(&group).await;
        };
        let next = Instant::now() + interval;
        let outcome = self
            .notifier
            .notify(kind, next, send_heartbeat, leave_group)
            .await;
        // The broker repeats the assignment in response to a full heartbeat.
        self.send_full_heartbeat = true;
        match outcome {
            NotifyOutcome::Done => Ok(()),
            NotifyOutcome::Late => match self.lose_all().await {
                true => Err(Some(Error::Closed)),
                false => Err(None),
            },
            NotifyOutcome::ConsumerDropped => Err(None),
        }
    }
}

/// Returns the partitions of `all` that `others` does not have.
fn missing(all: &Partitions, others: &Partitions) -> BTreeSet<TopicPartition> {
    let missing = all
        .iter()
        .filter(|(partition, id)| others.get(partition) != Some(*id));
    missing.map(|(partition, _)| partition.clone()).collect()
}

fn by_id(owned: &Partitions) -> Vec<TopicPartitions> {
    let mut topics: BTreeMap<Uuid, Vec<i32>> = BTreeMap::new();
    for (topic_partition, id) in owned {
        topics
            .entry(*id)
            .or_default()
            .push(topic_partition.partition);
    }
    let topics = topics.into_iter().map(|(id, partitions)| {
        TopicPartitions::default()
            .with_topic_id(id)
            .with_partitions(partitions)
    });
    topics.collect()
}

async fn heartbeat(
    group: &Group,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<ConsumerGroupHeartbeatResponse> {
    let coordinator = &group.coordinator;
    let limit = coordinator.cluster.config().request_timeout;
    let connection = coordinator
        .connection(Lane::Group, Instant::now() + limit)
        .await?;
    let version = connection.version::<ConsumerGroupHeartbeatRequest>(i16::MAX)?;
    let response = connection.send(version, request, limit).await?;
    let operation = format!("heartbeat to group {:?}", coordinator.name());
    Error::check(
        operation,
        response.error_code,
        response.error_message.as_deref(),
    )?;
    Ok(response)
}

/// Leaves the group; a static member leaves only temporarily.
pub(super) async fn leave(group: &Group) -> Result<()> {
    let (member_id, epoch) = group.member();
    if epoch <= 0 {
        return Ok(());
    }
    let epoch = if group.instance_id.is_some() {
        LEAVE_STATIC_EPOCH
    } else {
        LEAVE_EPOCH
    };
    let request = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group.id())
        .with_member_id(member_id)
        .with_member_epoch(epoch)
        .with_instance_id(group.instance())
        .with_rebalance_timeout_ms(-1)
        .with_subscribed_topic_names(None)
        .with_subscribed_topic_regex(None)
        .with_server_assignor(None)
        .with_topic_partitions(None);
    let coordinator = &group.coordinator;
    let build = |_: i16| request.clone();
    let check = |response: &ConsumerGroupHeartbeatResponse| {
        let already_left = ErrorCode(response.error_code) == ErrorCode::UNKNOWN_MEMBER_ID;
        let code = if already_left { 0 } else { response.error_code };
        Error::check("leave the group", code, None)
    };
    let left = coordinator.call("leave the group", i16::MAX, build, check);
    left.await.map(|_| ())
}
