//! Tests the admin client's calls for consumer groups.

use super::*;
use crate::mock::{self, MockRequest};
use crate::{CommittedOffset, ErrorCode, TopicPartition};
use bytes::BytesMut;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::{
    BrokerId, FindCoordinatorRequest, FindCoordinatorResponse, GroupId, ListGroupsRequest,
    ListGroupsResponse, MetadataRequest, OffsetCommitRequest, OffsetCommitResponse,
};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

async fn admin(
    handler: impl Fn(&MockRequest) -> Option<BytesMut> + Send + Sync + 'static,
) -> Admin {
    let find = |_: FindCoordinatorRequest| {
        let found = Coordinator::default().with_node_id(BrokerId(1));
        FindCoordinatorResponse::default().with_coordinators(vec![found])
    };
    let client = mock::client(move |incoming| {
        incoming
            .with(|_: MetadataRequest| mock::cluster("t", &[Some(1)]))
            .or_else(|| incoming.with(find))
            .or_else(|| handler(incoming))
    });
    Admin::new(client).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn groups_are_listed_once_and_sorted() {
    let admin = admin(|incoming| {
        incoming.with(|_: ListGroupsRequest| {
            let group = |id| ListedGroup::default().with_group_id(GroupId(text(id)));
            ListGroupsResponse::default().with_groups(["b", "a"].map(group).into())
        })
    });
    let groups = admin.await.list_groups().await.unwrap();
    let ids: Vec<_> = groups.iter().map(|group| &group.group_id).collect();
    assert_eq!(ids, ["a", "b"]);
}

#[tokio::test(start_paused = true)]
async fn offsets_are_kept_with_their_metadata_only_for_a_group_without_members() {
    for (code, expected) in [
        (ErrorCode(0), None),
        (
            ErrorCode::UNKNOWN_MEMBER_ID,
            Some(ErrorCode::NON_EMPTY_GROUP),
        ),
    ] {
        let admin = admin(move |incoming| {
            incoming.with(|request: OffsetCommitRequest| {
                let sent = &request.topics[0].partitions[0];
                assert_eq!(
                    (request.retention_time_ms, sent.committed_offset),
                    (9000, 4)
                );
                assert_eq!(sent.committed_metadata.as_deref(), Some("note"));
                let result = OffsetCommitResponsePartition::default().with_error_code(code.0);
                let topic = OffsetCommitResponseTopic::default().with_partitions(vec![result]);
                OffsetCommitResponse::default().with_topics(vec![topic])
            })
        });
        let committed = CommittedOffset {
            offset: 4,
            metadata: Some("note".to_owned()),
        };
        let offsets = [(TopicPartition::new("t", 0), committed)].into();
        let (admin, keep) = (admin.await, Duration::from_secs(9));
        let kept = admin.keep_group_offsets("g", &offsets, keep).await;
        assert_eq!(kept.err().map(|error| error.code().unwrap()), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_listing_continues_without_a_broker_that_has_stopped() {
    let has_stopped = AtomicBool::new(false);
    let client = mock::client(move |incoming| {
        let mut metadata = mock::cluster("t", &[Some(1)]);
        metadata
            .brokers
            .truncate(if has_stopped.load(Relaxed) { 2 } else { 3 });
        let listed = incoming.with(|_: ListGroupsRequest| ListGroupsResponse::default());
        listed
            .filter(|_| has_stopped.swap(true, Relaxed))
            .or_else(|| incoming.with(|_: MetadataRequest| metadata))
    });
    let admin = Admin::new(client).await.unwrap();
    assert!(admin.list_groups().await.unwrap().is_empty());
}
