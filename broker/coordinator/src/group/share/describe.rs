//! ShareGroupDescribe.

use super::assignor;
use super::group::ShareGroup;
use super::member::Member;
use kafka_protocol::messages::share_group_describe_response::{
    Assignment, DescribedGroup, Member as DescribedMember, TopicPartitions,
};
use kafka_protocol::messages::{GroupId, TopicName};
use kafka_protocol::protocol::StrBytes;
use tidelog_broker_metadata::metadata::MetadataImage;

fn text(s: &str) -> StrBytes {
    StrBytes::from_string(s.to_owned())
}

impl ShareGroup {
    pub fn describe(&self, id: &str, image: &MetadataImage) -> DescribedGroup {
        let members = self.members.iter();
        let members = members.map(|(id, member)| describe_member(id, member, image));
        DescribedGroup::default()
            .with_group_id(GroupId(text(id)))
            .with_group_state(text(self.state_name()))
            .with_group_epoch(self.epoch)
            .with_assignment_epoch(self.target_epoch)
            .with_assignor_name(text(assignor::NAME))
            .with_members(members.collect())
    }
}

fn describe_member(id: &str, member: &Member, image: &MetadataImage) -> DescribedMember {
    let metadata = &member.metadata;
    let names = metadata.topics.iter().map(|topic| TopicName(text(topic)));
    let assigned = member.current.partitions.iter();
    // Deleted topics are omitted, because their names are no longer known.
    let assigned = assigned.filter_map(|(id, partitions)| {
        let topic = image.topic_by_id(*id)?;
        Some(
            TopicPartitions::default()
                .with_topic_id(*id)
                .with_topic_name(TopicName(text(&topic.name)))
                .with_partitions(partitions.iter().copied().collect()),
        )
    });
    DescribedMember::default()
        .with_member_id(text(id))
        .with_rack_id(metadata.rack_id.as_deref().map(text))
        .with_member_epoch(member.current.epoch)
        .with_client_id(text(&metadata.client_id))
        .with_client_host(text(&metadata.client_host))
        .with_subscribed_topic_names(names.collect())
        .with_assignment(Assignment::default().with_topic_partitions(assigned.collect()))
}
