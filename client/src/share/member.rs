//! Share group membership: heartbeats to the coordinator, which returns the assignment.

use crate::cluster::{Cluster, Lane};
use crate::error::{Error, ErrorCode, Result};
use crate::group::coordinator::{Coordinator, Kind};
use kafka_protocol::messages::{
    GroupId, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

const JOIN: i32 = 0;
const LEAVE: i32 = -1;

/// The assigned partitions, by topic ID.
pub(super) type Assignment = Vec<(Uuid, Vec<i32>)>;

#[derive(Debug)]
pub(super) struct Member {
    coordinator: Coordinator,
    /// The member ID, chosen by the client and also used in share sessions.
    pub id: StrBytes,
    topics: Vec<String>,
    epoch: i32,
    /// The heartbeat interval.
    interval: Duration,
    /// The shorter interval while nothing is assigned. The group initializes partitions when a
    /// member joins, and assigns them in a later heartbeat.
    unassigned_interval: Duration,
}

/// The initial value of the shorter interval, which doubles each time.
const UNASSIGNED_INTERVAL: Duration = Duration::from_millis(100);

impl Member {
    pub(super) fn new(cluster: &Cluster, group: &str, topics: Vec<String>) -> Member {
        Member {
            coordinator: Coordinator::new(cluster.clone(), Kind::Group, group),
            id: StrBytes::from_string(Uuid::new_v4().to_string()),
            topics,
            epoch: JOIN,
            interval: Duration::from_secs(5),
            unassigned_interval: UNASSIGNED_INTERVAL,
        }
    }

    pub(super) fn group(&self) -> StrBytes {
        self.coordinator.key()
    }

    pub(super) fn topics(&self) -> &[String] {
        &self.topics
    }

    /// Sends the next heartbeat.
    pub(super) fn heartbeat(
        &self,
    ) -> impl Future<Output = Result<ShareGroupHeartbeatResponse>> + Send + 'static {
        let names = self.topics.iter().cloned().map(StrBytes::from_string);
        let topics = (self.epoch == JOIN).then(|| names.map(TopicName).collect());
        let request = self.request(self.epoch).with_subscribed_topic_names(topics);
        send(self.coordinator.clone(), request)
    }

    /// Leaves the group, so that it need not wait for the session timeout.
    pub(super) fn leave(
        &self,
    ) -> impl Future<Output = Result<ShareGroupHeartbeatResponse>> + Send + 'static {
        send(self.coordinator.clone(), self.request(LEAVE))
    }

    fn request(&self, epoch: i32) -> ShareGroupHeartbeatRequest {
        ShareGroupHeartbeatRequest::default()
            .with_group_id(GroupId(self.group()))
            .with_member_id(self.id.clone())
            .with_member_epoch(epoch)
            .with_rack_id(None)
            .with_subscribed_topic_names(None)
    }

    /// Returns the delay before the next heartbeat.
    pub(super) fn next_delay(&mut self, has_partitions: bool) -> Duration {
        if has_partitions {
            self.unassigned_interval = UNASSIGNED_INTERVAL;
            return self.interval;
        }
        let next_delay = self.unassigned_interval.min(self.interval);
        self.unassigned_interval = 2 * next_delay;
        next_delay
    }

    /// Applies a heartbeat response and returns the new assignment, if it changed.
    pub(super) fn on_response(
        &mut self,
        response: ShareGroupHeartbeatResponse,
    ) -> Option<Assignment> {
        self.epoch = response.member_epoch;
        let interval = u64::try_from(response.heartbeat_interval_ms).unwrap_or(0);
        if interval > 0 {
            self.interval = Duration::from_millis(interval);
        }
        let topics = response.assignment?.topic_partitions.into_iter();
        Some(topics.map(|t| (t.topic_id, t.partitions)).collect())
    }

    /// Handles a heartbeat error. Returns `true` if the member should rejoin immediately.
    pub(super) fn on_error(&mut self, error: &Error) -> bool {
        self.coordinator.on_error(error);
        let must_rejoin = matches!(
            error.code(),
            Some(ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::FENCED_MEMBER_EPOCH)
        );
        if must_rejoin {
            self.epoch = JOIN;
        }
        must_rejoin
    }
}

async fn send(
    coordinator: Coordinator,
    request: ShareGroupHeartbeatRequest,
) -> Result<ShareGroupHeartbeatResponse> {
    let limit = coordinator.cluster.config().request_timeout;
    let deadline = Instant::now() + limit;
    let connection = coordinator.connection(Lane::Group, deadline).await?;
    let version = connection.version::<ShareGroupHeartbeatRequest>(i16::MAX)?;
    let response = connection.send(version, &request, limit).await?;
    let operation = format!("heartbeat to share group {:?}", coordinator.name());
    Error::check(
        operation,
        response.error_code,
        response.error_message.as_deref(),
    )?;
    Ok(response)
}
