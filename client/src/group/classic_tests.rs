use super::*;
use crate::mock::{self, MockRequest};
use crate::{Consumer, ConsumerConfig};
use bytes::BytesMut;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::{
    BrokerId, FindCoordinatorRequest, FindCoordinatorResponse, HeartbeatResponse, MetadataRequest,
    SyncGroupResponse,
};
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::time::timeout;

/// A mock coordinator that assigns the member IDs `m1`, `m2` and so on, and responds to each
/// heartbeat with `code`.
#[derive(Debug)]
struct MockCoordinator {
    code: ErrorCode,
    /// The member ID in each JoinGroup request.
    joined: Vec<String>,
}

impl MockCoordinator {
    fn respond(&mut self, incoming: &MockRequest) -> Option<BytesMut> {
        incoming
            .with(|_: MetadataRequest| mock::cluster("t", &[Some(1)]))
            .or_else(|| {
                incoming.with(|request: FindCoordinatorRequest| {
                    let found = Coordinator::default()
                        .with_key(request.coordinator_keys[0].clone())
                        .with_node_id(BrokerId(1));
                    FindCoordinatorResponse::default().with_coordinators(vec![found])
                })
            })
            .or_else(|| incoming.with(|request| self.join(&request)))
            .or_else(|| {
                incoming.with(|_: SyncGroupRequest| {
                    let nothing = subscription::encode_assignment([]);
                    SyncGroupResponse::default().with_assignment(nothing)
                })
            })
            .or_else(|| {
                incoming.with(|_: HeartbeatRequest| {
                    HeartbeatResponse::default().with_error_code(self.code.0)
                })
            })
    }

    fn join(&mut self, request: &JoinGroupRequest) -> JoinGroupResponse {
        self.joined.push(request.member_id.to_string());
        if request.member_id.is_empty() {
            let id = StrBytes::from_string(format!("m{}", self.joined.len()));
            return JoinGroupResponse::default()
                .with_error_code(ErrorCode::MEMBER_ID_REQUIRED.0)
                .with_member_id(id);
        }
        JoinGroupResponse::default()
            .with_generation_id(self.joined.len() as i32)
            .with_member_id(request.member_id.clone())
            .with_leader(StrBytes::from_static_str("other"))
            .with_protocol_name(Some(StrBytes::from_static_str("cooperative-sticky")))
    }
}

/// Returns a consumer whose heartbeats receive `code`, and its mock coordinator.
async fn member(code: ErrorCode) -> (Consumer, Arc<Mutex<MockCoordinator>>) {
    let group = MockCoordinator {
        code,
        joined: Vec::new(),
    };
    let group = Arc::new(Mutex::new(group));
    let shared = group.clone();
    let client = mock::client(move |incoming| shared.lock().respond(incoming));
    let mut config = GroupConfig::new("g");
    config.heartbeat_interval = Duration::from_millis(2);
    let mut consumer = Consumer::new(client, ConsumerConfig::group(config))
        .await
        .unwrap();
    consumer.subscribe(["t"]).await.unwrap();
    (consumer, group)
}

/// Returns the IDs with which a member joins when its heartbeats fail with `code`.
async fn ids(code: ErrorCode) -> Vec<String> {
    let (mut consumer, group) = member(code).await;
    let joined = async {
        while group.lock().joined.len() < 4 {
            let nothing = timeout(Duration::from_millis(5), consumer.next()).await;
            assert!(nothing.is_err(), "{nothing:?}");
        }
    };
    timeout(Duration::from_secs(20), joined).await.unwrap();
    group.lock().joined[..4].to_vec()
}

#[tokio::test(start_paused = true)]
async fn a_member_keeps_its_id_unless_the_coordinator_does_not_know_it() {
    assert_eq!(
        ids(ErrorCode::ILLEGAL_GENERATION).await,
        ["", "m1", "m1", "m1"]
    );
    assert_eq!(
        ids(ErrorCode::UNKNOWN_MEMBER_ID).await,
        ["", "m1", "", "m3"]
    );
}

#[tokio::test(start_paused = true)]
async fn a_committer_reports_its_members_generation() {
    let (mut consumer, _group) = member(ErrorCode(0)).await;
    let committer = consumer.committer().unwrap();
    assert_eq!(committer.generation(), None);
    let joined = async {
        while committer.generation().is_none() {
            let nothing = timeout(Duration::from_millis(5), consumer.next()).await;
            assert!(nothing.is_err(), "{nothing:?}");
        }
    };
    timeout(Duration::from_secs(20), joined).await.unwrap();
    // The mock's generation is the count of JoinGroup requests, and a new member sends two.
    assert_eq!(committer.generation(), Some(2));
}
