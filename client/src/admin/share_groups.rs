//! Share groups (KIP-932): members, offsets and the delivery state of records.

use super::groups::{GroupDescription, GroupMember, sorted_by_id};
use super::{Admin, text};
use crate::TopicPartition;
use crate::attempt::{DESCRIBE_GROUP, DESCRIBE_OFFSETS};
use crate::boxed;
use crate::error::{Error, ErrorCode, Result};
use crate::group::coordinator::{Coordinator, Kind};
use kafka_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse, GroupId,
    ShareGroupDescribeRequest, ShareGroupDescribeResponse, TopicName,
};
use std::collections::BTreeMap;
use tidelog_proto_kafka::alter_share_group_offsets as alter;
use tidelog_proto_kafka::describe_share_group_offsets as describe;
use tidelog_proto_kafka::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse,
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse,
};

/// The group type of share groups.
pub(super) const SHARE: &str = "share";

/// A share group's progress in one partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareGroupProgress {
    /// The start offset: every earlier record is acknowledged or archived. `None` if the group has
    /// not started on the partition.
    pub start: Option<i64>,
    /// The number of records that are neither acknowledged nor archived, if the broker reports it.
    pub lag: Option<i64>,
    /// Additional status from Tidelog brokers; `None` from other brokers.
    pub queue: Option<QueueStatus>,
}

/// The delivery state of a share-partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueStatus {
    /// The number of records currently acquired by members.
    pub in_flight: u32,
    /// The number of released records that are waiting for redelivery.
    pub tried: u32,
    /// The timestamp of the oldest unacknowledged record, in milliseconds since the Unix epoch.
    pub oldest_ms: Option<i64>,
    /// The number of accepted records.
    pub acknowledged: u64,
    /// The number of records archived because a member rejected them.
    pub rejected: u64,
    /// The number of records archived because they reached the delivery limit.
    pub exhausted: u64,
    /// The number of records deleted from the log before they were acknowledged.
    pub lost: u64,
    /// The number of archived records that were written to a dead-letter topic.
    pub dead_letters: u64,
    /// The number of archived records whose dead letters have not been written yet.
    pub dead: u32,
    /// The reason why dead letters cannot be written, if any.
    pub trouble: Option<String>,
    /// The offset from which no record has been delivered yet.
    pub next_offset: Option<i64>,
    /// The first ranges of acquired or released records, in offset order.
    pub records: Vec<QueueRecords>,
}

/// A range of consecutive records in the same delivery state.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueRecords {
    /// The first offset of the range.
    pub first_offset: i64,
    /// The last offset of the range.
    pub last_offset: i64,
    /// The delivery count.
    pub deliveries: u32,
    /// The member that has acquired the records, or `None` if they were released.
    pub member_id: Option<String>,
    /// When the acquisition lock expires or, for released records, the earliest redelivery time, in
    /// milliseconds since the Unix epoch.
    pub until_ms: Option<i64>,
}

impl From<describe::ResponsePartition> for ShareGroupProgress {
    fn from(partition: describe::ResponsePartition) -> ShareGroupProgress {
        ShareGroupProgress {
            start: known(partition.start_offset),
            lag: known(partition.lag),
            queue: partition.queue.map(QueueStatus::from),
        }
    }
}

impl From<describe::Queue> for QueueStatus {
    fn from(queue: describe::Queue) -> QueueStatus {
        let records = queue.records.into_iter().map(|records| QueueRecords {
            first_offset: records.first_offset,
            last_offset: records.last_offset,
            deliveries: records.deliveries.try_into().unwrap_or(0),
            member_id: records.member_id.map(|member| member.to_string()),
            until_ms: known(records.until_ms),
        });
        let count = |count: i64| count.try_into().unwrap_or(0);
        QueueStatus {
            in_flight: queue.in_flight.try_into().unwrap_or(0),
            tried: queue.released.try_into().unwrap_or(0),
            oldest_ms: known(queue.oldest_ms),
            acknowledged: count(queue.acknowledged),
            rejected: count(queue.rejected),
            exhausted: count(queue.exhausted),
            lost: count(queue.lost),
            dead_letters: count(queue.dead_letters),
            dead: queue.dead.try_into().unwrap_or(0),
            trouble: queue.dead_letter_error.map(|error| error.to_string()),
            next_offset: known(queue.next_offset),
            records: records.collect(),
        }
    }
}

/// Maps the wire value -1 to `None`.
fn known(number: i64) -> Option<i64> {
    Some(number).filter(|&number| number >= 0)
}

impl Admin {
    /// Returns a share group's progress in each of its partitions; empty if the group does not
    /// exist. A partition whose state is unavailable, for example because it has no leader, has its
    /// own error.
    ///
    /// # Errors
    /// [`Error::Unsupported`] if the cluster does not support share groups.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn share_group_progress(
        &self,
        group_id: &str,
    ) -> Result<BTreeMap<TopicPartition, Result<ShareGroupProgress>>> {
        let coordinator = Coordinator::new(self.cluster.clone(), Kind::Group, group_id);
        let operation = || format!("{DESCRIBE_OFFSETS} share group {group_id:?}");
        let build = |_: i16| DescribeShareGroupOffsetsRequest {
            groups: vec![describe::RequestGroup {
                group_id: text(group_id),
                topics: None,
            }],
        };
        let check = |response: &DescribeShareGroupOffsetsResponse| {
            let mut groups = response.groups.iter();
            groups.try_for_each(|group| {
                Error::check(
                    operation(),
                    group.error_code,
                    group.error_message.as_deref(),
                )
            })
        };
        let described = coordinator.call("describe the offsets", i16::MAX, build, check);
        let topics = described.await?.groups.into_iter().flat_map(|g| g.topics);
        let mut found = BTreeMap::new();
        for topic in topics {
            for partition in topic.partitions {
                let topic_partition =
                    TopicPartition::new(&*topic.topic_name, partition.partition_index);
                let message = partition.error_message.as_deref();
                let operation =
                    format!("get the offset of share group {group_id:?} in {topic_partition}");
                let checked = Error::check(operation, partition.error_code, message);
                found.insert(topic_partition, checked.map(|()| partition.into()));
            }
        }
        Ok(found)
    }

    /// Resets the start offsets of a share group that has no members. Records from those offsets on
    /// are delivered again, even if they were acknowledged.
    ///
    /// # Errors
    /// [`ErrorCode::NON_EMPTY_GROUP`] if the group has members.
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn alter_share_group_offsets(
        &self,
        group_id: &str,
        starts: &BTreeMap<TopicPartition, i64>,
    ) -> Result<()> {
        let partitions = starts.iter().map(|(topic_partition, &start_offset)| {
            let partition = alter::RequestPartition {
                partition_index: topic_partition.partition,
                start_offset,
                ..alter::RequestPartition::default()
            };
            (topic_partition, partition)
        });
        self.alter_share_group(group_id, partitions).await.map(drop)
    }

    /// Redelivers records to a share group, including acknowledged and archived ones. The group may
    /// have members. Records that are available or acquired are unaffected. Returns the offsets
    /// that are no longer in the log.
    ///
    /// Only Tidelog brokers support this. Other brokers would treat the request as
    /// [`alter_share_group_offsets`](Admin::alter_share_group_offsets), so the client first checks
    /// that the cluster [reports queue status](ShareGroupProgress::queue).
    ///
    /// # Errors
    /// [`ErrorCode::UNSUPPORTED_VERSION`] if the cluster does not report queue status.
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn redeliver(
        &self,
        group_id: &str,
        records: &BTreeMap<TopicPartition, Vec<i64>>,
    ) -> Result<BTreeMap<TopicPartition, Vec<i64>>> {
        let progress = self.share_group_progress(group_id).await?;
        let mut known = progress.values().flatten();
        if !known.any(|progress| progress.queue.is_some()) {
            let operation = format!("redeliver records to share group {group_id:?}");
            return Err(Error::broker(operation, ErrorCode::UNSUPPORTED_VERSION));
        }
        let partitions = records.iter().map(|(topic_partition, offsets)| {
            let partition = alter::RequestPartition {
                partition_index: topic_partition.partition,
                start_offset: -1,
                redeliver: offsets.clone(),
            };
            (topic_partition, partition)
        });
        let response = self.alter_share_group(group_id, partitions).await?;
        let mut missing = BTreeMap::new();
        for topic in response.responses {
            for partition in topic.partitions {
                let topic_partition =
                    TopicPartition::new(&*topic.topic_name, partition.partition_index);
                missing.insert(topic_partition, partition.deleted);
            }
        }
        Ok(missing)
    }

    async fn alter_share_group<'a>(
        &self,
        group_id: &str,
        partitions: impl Iterator<Item = (&'a TopicPartition, alter::RequestPartition)>,
    ) -> Result<AlterShareGroupOffsetsResponse> {
        let mut topics: BTreeMap<&str, Vec<alter::RequestPartition>> = BTreeMap::new();
        for (topic_partition, partition) in partitions {
            topics
                .entry(&*topic_partition.topic)
                .or_default()
                .push(partition);
        }
        let topics = topics
            .into_iter()
            .map(|(topic, partitions)| alter::RequestTopic {
                topic_name: text(topic),
                partitions,
            });
        let topics: Vec<_> = topics.collect();
        let build = |_: i16| AlterShareGroupOffsetsRequest {
            group_id: text(group_id),
            topics: topics.clone(),
        };
        let check = |response: &AlterShareGroupOffsetsResponse| {
            let operation = format!("alter the offsets of share group {group_id:?}");
            let message = response.error_message.as_deref();
            Error::check(operation, response.error_code, message)?;
            for topic in &response.responses {
                for partition in &topic.partitions {
                    let (name, index) = (&topic.topic_name, partition.partition_index);
                    let operation =
                        format!("alter the offset of group {group_id:?} in {name}-{index}");
                    let message = partition.error_message.as_deref();
                    Error::check(operation, partition.error_code, message)?;
                }
            }
            Ok(())
        };
        let coordinator = Coordinator::new(self.cluster.clone(), Kind::Group, group_id);
        let altered = coordinator.call("alter the offsets", i16::MAX, build, check);
        altered.await
    }

    /// Deletes the offsets in these topics of a share group that has no members.
    ///
    /// # Errors
    /// [`ErrorCode::NON_EMPTY_GROUP`] if the group has members.
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn delete_share_group_offsets(
        &self,
        group_id: &str,
        topics: &[String],
    ) -> Result<()> {
        let topics = topics.iter().map(|topic| {
            let name = TopicName(text(topic));
            DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(name)
        });
        let topics: Vec<_> = topics.collect();
        let build = |_: i16| {
            DeleteShareGroupOffsetsRequest::default()
                .with_group_id(GroupId(text(group_id)))
                .with_topics(topics.clone())
        };
        let check = |response: &DeleteShareGroupOffsetsResponse| {
            let operation =
                |suffix: &str| format!("delete the offsets of share group {group_id:?}{suffix}");
            let message = response.error_message.as_deref();
            Error::check(operation(""), response.error_code, message)?;
            response.responses.iter().try_for_each(|topic| {
                let name: &str = &topic.topic_name.0;
                let message = topic.error_message.as_deref();
                Error::check(operation(&format!(" in {name}")), topic.error_code, message)
            })
        };
        let coordinator = Coordinator::new(self.cluster.clone(), Kind::Group, group_id);
        let deleted = coordinator.call("delete the offsets", i16::MAX, build, check);
        deleted.await.map(drop)
    }
}

/// # Errors
/// [`ErrorCode::GROUP_ID_NOT_FOUND`] if the group does not exist or is not a share group.
pub(super) async fn describe(coordinator: &Coordinator) -> Result<GroupDescription> {
    let build = |_: i16| {
        ShareGroupDescribeRequest::default().with_group_ids(vec![GroupId(coordinator.key())])
    };
    let operation = || format!("{DESCRIBE_GROUP} {:?}", coordinator.name());
    let check = |response: &ShareGroupDescribeResponse| {
        let mut groups = response.groups.iter();
        groups.try_for_each(|group| {
            Error::check(
                operation(),
                group.error_code,
                group.error_message.as_deref(),
            )
        })
    };
    let described = coordinator.call("describe the group", i16::MAX, build, check);
    let mut groups = described.await?.groups.into_iter();
    let group = groups
        .next()
        .ok_or_else(|| Error::broker(operation(), ErrorCode::GROUP_ID_NOT_FOUND))?;
    let members = group.members.into_iter().map(|member| {
        let topics = member.assignment.topic_partitions.iter();
        let partitions = topics.flat_map(|topic| {
            let name: &str = &topic.topic_name.0;
            let indexes = topic.partitions.iter();
            indexes.map(move |&p| TopicPartition::new(name, p))
        });
        GroupMember {
            partitions: partitions.collect(),
            member_id: member.member_id.to_string(),
            instance_id: None,
            client_id: member.client_id.to_string(),
            host: member.client_host.to_string(),
            active_tasks: Vec::new(),
            standby_tasks: Vec::new(),
        }
    });
    Ok(GroupDescription {
        group_id: group.group_id.0.to_string(),
        state: group.group_state.to_string(),
        kind: SHARE.to_owned(),
        assignor: group.assignor_name.to_string(),
        members: sorted_by_id(members.collect()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock::{self, MockRequest};
    use bytes::BytesMut;
    use kafka_protocol::messages::find_coordinator_response::Coordinator as Found;
    use kafka_protocol::messages::{
        BrokerId, FindCoordinatorRequest, FindCoordinatorResponse, MetadataRequest,
    };
    use parking_lot::Mutex;
    use std::sync::Arc;

    fn found(incoming: &MockRequest) -> Option<BytesMut> {
        let cluster = incoming.with(|_: MetadataRequest| mock::cluster("t", &[Some(0)]));
        cluster.or_else(|| {
            incoming.with(|request: FindCoordinatorRequest| {
                let found = Found::default()
                    .with_key(request.coordinator_keys[0].clone())
                    .with_node_id(BrokerId(0));
                FindCoordinatorResponse::default().with_coordinators(vec![found])
            })
        })
    }

    fn described(queue: Option<describe::Queue>) -> DescribeShareGroupOffsetsResponse {
        let partition = describe::ResponsePartition {
            start_offset: 5,
            queue,
            ..describe::ResponsePartition::default()
        };
        let topic = describe::ResponseTopic {
            topic_name: text("t"),
            partitions: vec![partition],
            ..describe::ResponseTopic::default()
        };
        let group = describe::ResponseGroup {
            group_id: text("jobs"),
            topics: vec![topic],
            ..describe::ResponseGroup::default()
        };
        DescribeShareGroupOffsetsResponse {
            groups: vec![group],
            ..DescribeShareGroupOffsetsResponse::default()
        }
    }

    /// Redelivers offsets 3 and 9, of which 3 is no longer in the log. Also returns the offsets
    /// that the broker received.
    async fn run_redelivery(queue: Option<describe::Queue>) -> (Result<Vec<i64>>, Vec<i64>) {
        let requested = Arc::new(Mutex::new(Vec::new()));
        let recorded = requested.clone();
        let client = mock::client(move |incoming| {
            let describe = |_: DescribeShareGroupOffsetsRequest| described(queue.clone());
            let alter = |request: AlterShareGroupOffsetsRequest| {
                let partition = &request.topics[0].partitions[0];
                recorded.lock().extend(&partition.redeliver);
                let partition = alter::ResponsePartition {
                    deleted: vec![3],
                    ..alter::ResponsePartition::default()
                };
                let topic = alter::ResponseTopic {
                    topic_name: text("t"),
                    partitions: vec![partition],
                    ..alter::ResponseTopic::default()
                };
                AlterShareGroupOffsetsResponse {
                    responses: vec![topic],
                    ..AlterShareGroupOffsetsResponse::default()
                }
            };
            let response = found(incoming).or_else(|| incoming.with(describe));
            response.or_else(|| incoming.with(alter))
        });
        let admin = Admin::new(client).await.unwrap();
        let topic_partition = TopicPartition::new("t", 0);
        let records = BTreeMap::from([(topic_partition.clone(), vec![3, 9])]);
        let missing = admin.redeliver("jobs", &records).await;
        let altered = requested.lock().clone();
        (
            missing.map(|missing| missing[&topic_partition].clone()),
            altered,
        )
    }

    #[tokio::test(start_paused = true)]
    async fn redelivery_is_requested_only_from_brokers_that_report_queue_status() {
        let (missing, altered) = run_redelivery(Some(describe::Queue::default())).await;
        assert_eq!((missing.unwrap(), altered), (vec![3], vec![3, 9]));
        // Other brokers would reset the whole group's offsets.
        let (rejected, altered) = run_redelivery(None).await;
        let code = rejected.unwrap_err().code();
        assert_eq!(code, Some(ErrorCode::UNSUPPORTED_VERSION));
        assert!(altered.is_empty());
    }
}
