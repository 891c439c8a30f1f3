//! Authorization of transactional and idempotent producers.

use anyhow::Result;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::messages::*;
use tidelog_client::Operation::{self, Read, Write};
use tidelog_client::{AclBinding, ResourceType};
use tidelog_tests::read::topic_name;
use tidelog_tests::wait;
use tidelog_tests::wire::Wire;

use super::super::RECOVERY_TIMEOUT;
use super::super::secured::{AclCase, SecuredCluster, allow, allow_to_cluster};
use super::{
    CLUSTER_DENIED, SECRET, TOPIC_DENIED, TRANSACTION, TRANSACTION_DENIED, text, topic,
    transaction, transactional_id,
};

const GROUP: &str = "g";
const GROUP_DENIED: ResponseError = ResponseError::GroupAuthorizationFailed;

fn group(operation: Operation) -> AclBinding {
    allow(operation, ResourceType::Group, GROUP)
}

fn init(id: Option<TransactionalId>) -> InitProducerIdRequest {
    InitProducerIdRequest::default()
        .with_transactional_id(id)
        .with_transaction_timeout_ms(60_000)
}

/// Starts the coordinator of the transactional ID, which authorized requests would otherwise wait
/// for.
pub(super) async fn start_coordinator(secured: &SecuredCluster) -> Result<()> {
    let write = [transaction(Write)];
    secured.root.create_acls(&write).await?;
    let mut wire = Wire::connect(secured.plaintext_address()).await?;
    let find = FindCoordinatorRequest::default()
        .with_key_type(1)
        .with_coordinator_keys(vec![text(TRANSACTION)]);
    let request = init(Some(transactional_id()));
    wait::until("a coordinator", RECOVERY_TIMEOUT, async || {
        // No coordinator exists before the first FindCoordinator request.
        wire.call(&find, 4).await?;
        let code = wire.call(&request, 4).await?.error_code;
        Ok((code == 0).then_some(()))
    })
    .await?;
    secured.delete_acls(&write).await
}

pub(super) fn rows() -> Vec<AclCase> {
    let mut rows = producers();
    rows.extend(partitions());
    rows.extend(offsets());
    rows.extend(tools());
    rows
}

fn producers() -> Vec<AclCase> {
    let code = |r: &InitProducerIdResponse| r.error_code;
    let idempotent = allow_to_cluster(Operation::IdempotentWrite);
    let any_topic = allow(Write, ResourceType::Topic, "whatever");
    let in_transaction = init(Some(transactional_id()));
    let end = EndTxnRequest::default().with_transactional_id(transactional_id());
    let ended = |r: &EndTxnResponse| r.error_code;
    vec![
        AclCase::new((init(None), 4), idempotent, CLUSTER_DENIED, code),
        AclCase::new((init(None), 4), any_topic, CLUSTER_DENIED, code),
        AclCase::new(
            (in_transaction, 4),
            transaction(Write),
            TRANSACTION_DENIED,
            code,
        ),
        AclCase::new((end, 3), transaction(Write), TRANSACTION_DENIED, ended),
    ]
}

fn partitions() -> Vec<AclCase> {
    let topics = vec![
        AddPartitionsToTxnTopic::default()
            .with_name(topic_name(SECRET))
            .with_partitions(vec![0]),
    ];
    let by_client = AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(transactional_id())
        .with_v3_and_below_topics(topics.clone());
    let by_broker = AddPartitionsToTxnRequest::default().with_transactions(vec![
        AddPartitionsToTxnTransaction::default()
            .with_transactional_id(transactional_id())
            .with_topics(topics),
    ]);
    let code = |r: &AddPartitionsToTxnResponse| {
        r.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
    };
    let broker = allow_to_cluster(Operation::ClusterAction);
    vec![
        AclCase::new(
            (by_client.clone(), 3),
            transaction(Write),
            TRANSACTION_DENIED,
            code,
        )
        .with_acls([topic(Write)]),
        AclCase::new((by_client, 3), topic(Write), TOPIC_DENIED, code)
            .with_acls([transaction(Write)]),
        AclCase::new((by_broker, 4), broker, CLUSTER_DENIED, |r| r.error_code)
            .with_acls([transaction(Write), topic(Write)]),
    ]
}

fn offsets() -> Vec<AclCase> {
    let add = AddOffsetsToTxnRequest::default()
        .with_transactional_id(transactional_id())
        .with_group_id(GroupId(text(GROUP)));
    let added = |r: &AddOffsetsToTxnResponse| r.error_code;
    let commit = TxnOffsetCommitRequest::default()
        .with_transactional_id(transactional_id())
        .with_group_id(GroupId(text(GROUP)))
        .with_topics(vec![
            TxnOffsetCommitRequestTopic::default()
                .with_name(topic_name(SECRET))
                .with_partitions(vec![TxnOffsetCommitRequestPartition::default()]),
        ]);
    let committed = |r: &TxnOffsetCommitResponse| r.topics[0].partitions[0].error_code;
    vec![
        AclCase::new(
            (add.clone(), 3),
            transaction(Write),
            TRANSACTION_DENIED,
            added,
        )
        .with_acls([group(Read)]),
        AclCase::new((add, 3), group(Read), GROUP_DENIED, added).with_acls([transaction(Write)]),
        AclCase::new(
            (commit.clone(), 3),
            transaction(Write),
            TRANSACTION_DENIED,
            committed,
        )
        .with_acls([group(Read), topic(Read)]),
        AclCase::new((commit.clone(), 3), group(Read), GROUP_DENIED, committed)
            .with_acls([transaction(Write), topic(Read)]),
        AclCase::new((commit, 3), topic(Read), TOPIC_DENIED, committed)
            .with_acls([transaction(Write), group(Read)]),
    ]
}

fn tools() -> Vec<AclCase> {
    let markers = WriteTxnMarkersRequest::default().with_markers(vec![
        WritableTxnMarker::default()
            .with_producer_id(ProducerId(77))
            .with_topics(vec![
                WritableTxnMarkerTopic::default()
                    .with_name(topic_name(SECRET))
                    .with_partition_indexes(vec![9]),
            ]),
    ]);
    let marked = |r: &WriteTxnMarkersResponse| r.markers[0].topics[0].partitions[0].error_code;
    let producers = DescribeProducersRequest::default().with_topics(vec![
        TopicRequest::default()
            .with_name(topic_name(SECRET))
            .with_partition_indexes(vec![0]),
    ]);
    let code = |r: &DescribeProducersResponse| r.topics[0].partitions[0].error_code;
    let describe =
        DescribeTransactionsRequest::default().with_transactional_ids(vec![transactional_id()]);
    let described = |r: &DescribeTransactionsResponse| r.transaction_states[0].error_code;
    let (tool, broker) = (Operation::Alter, Operation::ClusterAction);
    let describe_acl = transaction(Operation::Describe);
    vec![
        AclCase::new(
            (markers.clone(), 1),
            allow_to_cluster(tool),
            CLUSTER_DENIED,
            marked,
        ),
        AclCase::new(
            (markers, 1),
            allow_to_cluster(broker),
            CLUSTER_DENIED,
            marked,
        ),
        AclCase::new((producers, 0), topic(Read), TOPIC_DENIED, code),
        AclCase::new((describe, 0), describe_acl, TRANSACTION_DENIED, described),
    ]
}
