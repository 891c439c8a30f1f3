//! Lists, describes and deletes consumer groups, and manages their offsets.

use super::streams_groups::{self, StreamsTask};
use super::{Admin, share_groups, text};
use crate::TopicPartition;
use crate::attempt::{DELETE_GROUP, DELETE_OFFSETS, DESCRIBE_GROUP, LIST_GROUPS};
use crate::boxed;
use crate::cluster::Lane;
use crate::error::{Error, ErrorCode, Result};
use crate::group::commit::Commit;
use crate::group::coordinator::{Coordinator, Kind};
use crate::group::{CommittedOffset, Group, decode_assignment};
use futures_util::future::try_join_all;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DeleteGroupsRequest,
    DeleteGroupsResponse, DescribeGroupsRequest, DescribeGroupsResponse, GroupId,
    LeaveGroupRequest, LeaveGroupResponse, ListGroupsRequest, OffsetCommitRequest,
    OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse, TopicName,
};
use kafka_protocol::messages::{consumer_group_describe_response, describe_groups_response};
use std::collections::BTreeMap;
use std::time::Duration;
use tidelog_values::cold::{ColdSort as _, CollectMap as _};

/// The state of a group that does not exist.
const DEAD: &str = "Dead";
/// The last OffsetCommit version that has a retention time.
const LAST_WITH_RETENTION: i16 = 4;
/// KIP-800.
const FIRST_LEAVE_WITH_REASON: i16 = 5;

/// A group as its coordinator lists it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupListing {
    /// The group ID.
    pub group_id: String,
    /// Kafka's name for the group's state, such as `Stable` or `Empty`. Empty if the broker is too
    /// old to report it.
    pub state: String,
    /// The group type: `classic`, `consumer` (KIP-848), `streams` (KIP-1071), `share` (KIP-932) or
    /// another value from the broker. Empty if the broker is too old to report it.
    pub kind: String,
    /// The protocol type: `consumer` for consumers, another value for other uses of the classic
    /// protocol.
    pub protocol_type: String,
    /// The ID of the group's coordinator, which listed the group.
    pub coordinator: i32,
}

/// A group and its members.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupDescription {
    /// The group ID.
    pub group_id: String,
    /// Kafka's name for the group's state.
    pub state: String,
    /// `classic`, `consumer` (KIP-848), `streams` (KIP-1071) or `share` (KIP-932).
    pub kind: String,
    /// The name of the assignor, or empty if none is currently selected.
    pub assignor: String,
    /// The members, sorted by ID.
    pub members: Vec<GroupMember>,
}

/// A member of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupMember {
    /// The member ID, assigned by the coordinator or chosen by the member.
    pub member_id: String,
    /// The instance ID of a static member.
    pub instance_id: Option<String>,
    /// The client ID.
    pub client_id: String,
    /// The client's address as the coordinator sees it.
    pub host: String,
    /// The assigned partitions.
    pub partitions: Vec<TopicPartition>,
    /// The member's active tasks in a streams group.
    pub active_tasks: Vec<StreamsTask>,
    /// The member's standby tasks in a streams group: it replicates their state in order to take
    /// over if their owner fails.
    pub standby_tasks: Vec<StreamsTask>,
}

impl Admin {
    /// Lists all groups in the cluster, sorted by ID.
    ///
    /// # Errors
    /// Fails if any broker cannot be reached.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn list_groups(&self) -> Result<Vec<GroupListing>> {
        let groups = self
            .ask_all_brokers(|broker| self.groups_at(broker))
            .await?;
        let listings = groups
            .into_iter()
            .map(|group| (group.group_id.clone(), group))
            .collect_map();
        Ok(listings.into_values().collect())
    }

    /// Collects the results of all brokers. After a failure, all that are left are asked again,
    /// because they take over the groups of a broker that has stopped.
    pub(super) async fn ask_all_brokers<T, F: Future<Output = Result<Vec<T>>>>(
        &self,
        ask: impl Fn(i32) -> F,
    ) -> Result<Vec<T>> {
        let mut retry = self.cluster.retry(LIST_GROUPS);
        self.cluster.refresh().await?;
        loop {
            let brokers: Vec<i32> = self.cluster.metadata().brokers.keys().copied().collect();
            match try_join_all(brokers.into_iter().map(&ask)).await {
                Ok(all) => return Ok(all.into_iter().flatten().collect()),
                Err(error) => retry.pause(error).await?,
            }
            self.refresh_metadata().await;
        }
    }

    /// The groups that a broker coordinates.
    pub(super) async fn groups_at(&self, broker: i32) -> Result<Vec<GroupListing>> {
        let deadline = self.cluster.retry(LIST_GROUPS).deadline();
        let connection = self.cluster.broker(broker, Lane::Main).await?;
        let request = ListGroupsRequest::default();
        let response = self.cluster.send(&connection, &request, deadline).await?;
        Error::check(LIST_GROUPS, response.error_code, None)?;
        let groups = response.groups.into_iter().map(|group| GroupListing {
            group_id: group.group_id.0.to_string(),
            state: group.group_state.to_string(),
            kind: group.group_type.to_string().to_lowercase(),
            protocol_type: group.protocol_type.to_string(),
            coordinator: broker,
        });
        Ok(groups.collect())
    }

    /// Describes a group and its members. A group that does not exist has the state `Dead` and no
    /// members.
    ///
    /// # Errors
    /// Fails if the group's coordinator cannot be reached.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn describe_group(&self, group_id: &str) -> Result<GroupDescription> {
        let coordinator = Coordinator::new(self.cluster.clone(), Kind::Group, group_id);
        let described = describe_consumer_group(&coordinator).await;
        match described {
            Ok(description) => return Ok(description),
            // The broker is too old, or the group uses the classic protocol.
            Err(Error::Unsupported { .. }) => {}
            Err(error) if error.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND) => {}
            Err(error) => return Err(error),
        }
        let description = describe_classic_group(&coordinator).await?;
        if description.state != DEAD {
            return Ok(description);
        }
        let described = streams_groups::describe(&coordinator).await;
        let described = match if_exists(described)? {
            Some(described) => Some(described),
            None => if_exists(share_groups::describe(&coordinator).await)?,
        };
        Ok(described.unwrap_or(description))
    }

    /// Like [`Admin::group_offsets`], but does not wait for transactions. It returns the offsets that the
    /// group had before those that are still open.
    ///
    /// # Errors
    /// Fails if the group's coordinator cannot be reached.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn current_group_offsets(
        &self,
        group_id: &str,
    ) -> Result<BTreeMap<TopicPartition, CommittedOffset>> {
        let group = Group::new(self.cluster.clone(), group_id, None);
        let committed = group.fetch_offsets(None, false).await?.into_iter();
        Ok(committed
            .map(|(partition, (offset, _))| (partition, offset))
            .collect_map())
    }

    /// Returns a group's committed offsets for all partitions. It waits until the open transactions
    /// that have offsets for the group have ended.
    ///
    /// # Errors
    /// Fails if the group's coordinator cannot be reached.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn group_offsets(
        &self,
        group_id: &str,
    ) -> Result<BTreeMap<TopicPartition, CommittedOffset>> {
        let group = Group::new(self.cluster.clone(), group_id, None);
        group.committed(None).await
    }

    /// Commits offsets for a group that has no members.
    ///
    /// # Errors
    /// [`ErrorCode::NON_EMPTY_GROUP`] if the group has members.
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn alter_group_offsets(
        &self,
        group_id: &str,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Result<()> {
        let group = Group::new(self.cluster.clone(), group_id, None);
        let commits = offsets
            .iter()
            .map(|(partition, &offset)| (partition.clone(), Commit::at(offset)));
        group
            .commit(&commits.collect_map())
            .await
            .map_err(|error| match error {
                Error::Rebalanced { .. } => {
                    let operation = format!("set the offsets of group {group_id:?}");
                    Error::broker(operation, ErrorCode::NON_EMPTY_GROUP)
                }
                error => error,
            })
    }

    /// Commits offsets with metadata for a group that has no members. The offsets are retained for
    /// `keep` even if the group stays unused, whereas
    /// [`alter_group_offsets`](Admin::alter_group_offsets) relies on `offsets.retention.minutes`.
    ///
    /// # Errors
    /// [`ErrorCode::NON_EMPTY_GROUP`] if the group has members; `OffsetMetadataTooLarge` if the
    /// metadata exceeds the broker's `offset.metadata.max.bytes`.
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn keep_group_offsets(
        &self,
        group_id: &str,
        offsets: &BTreeMap<TopicPartition, CommittedOffset>,
        keep: Duration,
    ) -> Result<()> {
        let mut topics: BTreeMap<&str, Vec<OffsetCommitRequestPartition>> = BTreeMap::new();
        for (topic_partition, committed) in offsets {
            let metadata = committed.metadata.as_deref().unwrap_or_default();
            let partition = OffsetCommitRequestPartition::default()
                .with_partition_index(topic_partition.partition)
                .with_committed_offset(committed.offset)
                .with_committed_metadata(Some(text(metadata)));
            topics
                .entry(&*topic_partition.topic)
                .or_default()
                .push(partition);
        }
        let topics = topics.into_iter().map(|(name, partitions)| {
            OffsetCommitRequestTopic::default()
                .with_name(TopicName(text(name)))
                .with_partitions(partitions)
        });
        let topics: Vec<_> = topics.collect();
        let build = |_: i16| {
            OffsetCommitRequest::default()
                .with_group_id(GroupId(text(group_id)))
                .with_generation_id_or_member_epoch(-1)
                .with_retention_time_ms(keep.as_millis().try_into().unwrap_or(i64::MAX))
                .with_topics(topics.clone())
        };
        let check = |response: &OffsetCommitResponse| {
            let mut partitions = response.topics.iter().flat_map(|t| &t.partitions);
            partitions.try_for_each(|partition| {
                let code = match ErrorCode(partition.error_code) {
                    ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::ILLEGAL_GENERATION => {
                        ErrorCode::NON_EMPTY_GROUP
                    }
                    code => code,
                };
                let operation = format!("commit the offsets of group {group_id:?}");
                Error::check(operation, code.0, None)
            })
        };
        let coordinator = Coordinator::new(self.cluster.clone(), Kind::Group, group_id);
        let commit = coordinator.call("commit the offsets", LAST_WITH_RETENTION, build, check);
        commit.await.map(drop)
    }

    /// Deletes a group's committed offsets for the given partitions.
    ///
    /// # Errors
    /// [`ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC`] while members are subscribed to the topic.
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn delete_group_offsets(
        &self,
        group_id: &str,
        topic_partitions: &[TopicPartition],
    ) -> Result<()> {
        let coordinator = Coordinator::new(self.cluster.clone(), Kind::Group, group_id);
        let mut topics: BTreeMap<&str, Vec<OffsetDeleteRequestPartition>> = BTreeMap::new();
        for topic_partition in topic_partitions {
            let requested = OffsetDeleteRequestPartition::default()
                .with_partition_index(topic_partition.partition);
            topics
                .entry(&*topic_partition.topic)
                .or_default()
                .push(requested);
        }
        let topics = topics.into_iter().map(|(name, partitions)| {
            OffsetDeleteRequestTopic::default()
                .with_name(TopicName(text(name)))
                .with_partitions(partitions)
        });
        let topics: Vec<_> = topics.collect();
        let build = |_: i16| {
            OffsetDeleteRequest::default()
                .with_group_id(GroupId(text(group_id)))
                .with_topics(topics.clone())
        };
        let check = |response: &OffsetDeleteResponse| {
            let operation = || format!("{DELETE_OFFSETS} group {group_id:?}");
            Error::check(operation(), response.error_code, None)?;
            let mut partitions = response.topics.iter().flat_map(|t| &t.partitions);
            partitions.try_for_each(|p| Error::check(operation(), p.error_code, None))
        };
        let deleted = coordinator.call("delete the offsets", i16::MAX, build, check);
        deleted.await.map(|_| ())
    }

    /// Removes members, as returned by [`describe_group`](Admin::describe_group), from a classic
    /// group, which rebalances immediately. A live member rejoins on its next heartbeat, so stop it
    /// first. Equivalent to Kafka's `removeMembersFromConsumerGroup` (KIP-345, KIP-571).
    ///
    /// # Errors
    /// [`ErrorCode::UNKNOWN_MEMBER_ID`] if a member is not in the group. The other members are
    /// still removed.
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn remove_group_members(
        &self,
        group_id: &str,
        members: &[GroupMember],
        reason: &str,
    ) -> Result<()> {
        let coordinator = Coordinator::new(self.cluster.clone(), Kind::Group, group_id);
        let build = |version: i16| {
            let members = members.iter().map(|m| identity(m, reason, version));
            LeaveGroupRequest::default()
                .with_group_id(GroupId(text(group_id)))
                .with_members(members.collect())
        };
        let check = |response: &LeaveGroupResponse| {
            let operation =
                |member: &str| format!("remove member {member:?} from group {group_id:?}");
            Error::check(operation("-"), response.error_code, None)?;
            response.members.iter().try_for_each(|member| {
                let instance = member.group_instance_id.as_deref();
                let name = instance.unwrap_or(&member.member_id);
                Error::check(operation(name), member.error_code, None)
            })
        };
        if members.is_empty() {
            return Ok(());
        }
        let left = coordinator.call("remove members from the group", i16::MAX, build, check);
        left.await.map(|_| ())
    }

    /// Deletes a group that has no members, including its offsets.
    ///
    /// # Errors
    /// [`ErrorCode::NON_EMPTY_GROUP`] if the group has members; [`ErrorCode::GROUP_ID_NOT_FOUND`]
    /// if it does not exist.
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn delete_group(&self, group_id: &str) -> Result<()> {
        let coordinator = Coordinator::new(self.cluster.clone(), Kind::Group, group_id);
        let build = |_: i16| {
            DeleteGroupsRequest::default().with_groups_names(vec![GroupId(text(group_id))])
        };
        let check = |response: &DeleteGroupsResponse| {
            let mut results = response.results.iter();
            results.try_for_each(|result| {
                let operation = format!("{DELETE_GROUP} {group_id:?}");
                Error::check(operation, result.error_code, None)
            })
        };
        let deleted = coordinator.call("delete the group", i16::MAX, build, check);
        deleted.await.map(|_| ())
    }
}

/// Returns `None` if the group does not exist or the broker does not support its type.
fn if_exists(described: Result<GroupDescription>) -> Result<Option<GroupDescription>> {
    match described {
        Err(Error::Unsupported { .. }) => Ok(None),
        Err(error) if error.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND) => Ok(None),
        described => described.map(Some),
    }
}

/// Identifies a member in a LeaveGroup request. A static member is identified by its instance ID,
/// because its member ID changes.
fn identity(member: &GroupMember, reason: &str, version: i16) -> MemberIdentity {
    let identity = match &member.instance_id {
        Some(instance) => MemberIdentity::default().with_group_instance_id(Some(text(instance))),
        None => MemberIdentity::default().with_member_id(text(&member.member_id)),
    };
    if version >= FIRST_LEAVE_WITH_REASON {
        return identity.with_reason(Some(text(reason)));
    }
    identity
}

async fn describe_consumer_group(coordinator: &Coordinator) -> Result<GroupDescription> {
    let build = |_: i16| {
        ConsumerGroupDescribeRequest::default().with_group_ids(vec![GroupId(coordinator.key())])
    };
    let check = |response: &ConsumerGroupDescribeResponse| {
        let mut groups = response.groups.iter();
        groups.try_for_each(|group| {
            let operation = format!("{DESCRIBE_GROUP} {:?}", coordinator.name());
            Error::check(operation, group.error_code, group.error_message.as_deref())
        })
    };
    let described = coordinator.call("describe the group", i16::MAX, build, check);
    let mut groups = described.await?.groups.into_iter();
    let group = groups.next().ok_or_else(|| {
        let operation = format!("{DESCRIBE_GROUP} {:?}", coordinator.name());
        Error::broker(operation, ErrorCode::GROUP_ID_NOT_FOUND)
    })?;
    Ok(group.into())
}

impl From<consumer_group_describe_response::DescribedGroup> for GroupDescription {
    fn from(group: consumer_group_describe_response::DescribedGroup) -> GroupDescription {
        let members = group.members.into_iter().map(|member| {
            let topics = member.assignment.topic_partitions.iter();
            let partitions = topics.flat_map(|topic| {
                let name: &str = &topic.topic_name.0;
                let topic_partitions = topic.partitions.iter();
                topic_partitions.map(move |&p| TopicPartition::new(name, p))
            });
            GroupMember {
                partitions: partitions.collect(),
                member_id: member.member_id.to_string(),
                instance_id: member.instance_id.map(|id| id.to_string()),
                client_id: member.client_id.to_string(),
                host: member.client_host.to_string(),
                active_tasks: Vec::new(),
                standby_tasks: Vec::new(),
            }
        });
        GroupDescription {
            group_id: group.group_id.0.to_string(),
            state: group.group_state.to_string(),
            kind: "consumer".to_owned(),
            assignor: group.assignor_name.to_string(),
            members: sorted_by_id(members.collect()),
        }
    }
}

async fn describe_classic_group(coordinator: &Coordinator) -> Result<GroupDescription> {
    let build =
        |_: i16| DescribeGroupsRequest::default().with_groups(vec![GroupId(coordinator.key())]);
    let check = |response: &DescribeGroupsResponse| {
        let mut groups = response.groups.iter();
        groups.try_for_each(|group| {
            // Newer versions return GROUP_ID_NOT_FOUND; older ones describe a dead group.
            let not_found = ErrorCode(group.error_code) == ErrorCode::GROUP_ID_NOT_FOUND;
            let operation = format!("{DESCRIBE_GROUP} {:?}", coordinator.name());
            Error::check(
                operation,
                if not_found { 0 } else { group.error_code },
                None,
            )
        })
    };
    let described = coordinator.call("describe the group", i16::MAX, build, check);
    let mut groups = described.await?.groups.into_iter();
    let group = groups.next().unwrap_or_default();
    let mut description = GroupDescription::from(group);
    description.group_id = coordinator.name().to_string();
    Ok(description)
}

impl From<describe_groups_response::DescribedGroup> for GroupDescription {
    fn from(group: describe_groups_response::DescribedGroup) -> GroupDescription {
        let members = group.members.into_iter().map(|member| GroupMember {
            partitions: decode_assignment(member.member_assignment)
                .unwrap_or_default()
                .into_iter()
                .collect(),
            member_id: member.member_id.to_string(),
            instance_id: member.group_instance_id.map(|id| id.to_string()),
            client_id: member.client_id.to_string(),
            host: member.client_host.to_string(),
            active_tasks: Vec::new(),
            standby_tasks: Vec::new(),
        });
        let state = group.group_state.to_string();
        GroupDescription {
            group_id: group.group_id.0.to_string(),
            state: if state.is_empty() {
                DEAD.to_owned()
            } else {
                state
            },
            kind: "classic".to_owned(),
            assignor: group.protocol_data.to_string(),
            members: sorted_by_id(members.collect()),
        }
    }
}

pub(super) fn sorted_by_id(mut members: Vec<GroupMember>) -> Vec<GroupMember> {
    members.cold_sort_by(|a, b| a.member_id.cmp(&b.member_id));
    members
}
