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
use tidelog_client::{ResourceType, Rule};
use tidelog_tests::read::topic_name;
use tidelog_tests::wait;
use tidelog_tests::wire::Wire;

use super::super::RECOVERY_LIMIT;
use super::super::secured::{Row, Secured, allow, allow_to_cluster};
use super::{
    NO_CLUSTER, NO_TOPIC, NO_TRANSACTION, SECRET, TRANSACTION, text, topic, transaction,
    transactional_id,
};

const GROUP: &str = "g";
const NO_GROUP: ResponseError = ResponseError::GroupAuthorizationFailed;

fn group(operation: Operation) -> Rule {
    allow(operation, ResourceType::Group, GROUP)
}

fn init(id: Option<TransactionalId>) -> InitProducerIdRequest {
    InitProducerIdRequest::default()
        .with_transactional_id(id)
        .with_transaction_timeout_ms(60_000)
}

/// Starts the coordinator of the transactional ID, which authorized requests would otherwise wait
/// for.
pub(super) async fn coordinate(secured: &Secured) -> Result<()> {
    let write = [transaction(Write)];
    secured.root.create_rules(&write).await?;
    let mut wire = Wire::connect(secured.open()).await?;
    let find = FindCoordinatorRequest::default()
        .with_key_type(1)
        .with_coordinator_keys(vec![text(TRANSACTION)]);
    let request = init(Some(transactional_id()));
    wait::until("a coordinator", RECOVERY_LIMIT, async || {
        // No coordinator exists before the first FindCoordinator request.
        wire.call(&find, 4).await?;
        let told = wire.call(&request, 4).await?.error_code;
        Ok((told == 0).then_some(()))
    })
    .await?;
    secured.withdraw(&write).await
}

pub(super) fn rows() -> Vec<Row> {
    let mut rows = producers();
    rows.extend(partitions());
    rows.extend(offsets());
    rows.extend(tools());
    rows
}

fn producers() -> Vec<Row> {
    let told = |r: &InitProducerIdResponse| r.error_code;
    let idempotent = allow_to_cluster(Operation::IdempotentWrite);
    let any_topic = allow(Write, ResourceType::Topic, "whatever");
    let in_transaction = init(Some(transactional_id()));
    let end = EndTxnRequest::default().with_transactional_id(transactional_id());
    let ended = |r: &EndTxnResponse| r.error_code;
    vec![
        Row::new((init(None), 4), idempotent, NO_CLUSTER, told),
        Row::new((init(None), 4), any_topic, NO_CLUSTER, told),
        Row::new(
            (in_transaction, 4),
            transaction(Write),
            NO_TRANSACTION,
            told,
        ),
        Row::new((end, 3), transaction(Write), NO_TRANSACTION, ended),
    ]
}

fn partitions() -> Vec<Row> {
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
    let told = |r: &AddPartitionsToTxnResponse| {
        r.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
    };
    let broker = allow_to_cluster(Operation::ClusterAction);
    vec![
        Row::new(
            (by_client.clone(), 3),
            transaction(Write),
            NO_TRANSACTION,
            told,
        )
        .having([topic(Write)]),
        Row::new((by_client, 3), topic(Write), NO_TOPIC, told).having([transaction(Write)]),
        Row::new((by_broker, 4), broker, NO_CLUSTER, |r| r.error_code)
            .having([transaction(Write), topic(Write)]),
    ]
}

fn offsets() -> Vec<Row> {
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
        Row::new((add.clone(), 3), transaction(Write), NO_TRANSACTION, added).having([group(Read)]),
        Row::new((add, 3), group(Read), NO_GROUP, added).having([transaction(Write)]),
        Row::new(
            (commit.clone(), 3),
            transaction(Write),
            NO_TRANSACTION,
            committed,
        )
        .having([group(Read), topic(Read)]),
        Row::new((commit.clone(), 3), group(Read), NO_GROUP, committed)
            .having([transaction(Write), topic(Read)]),
        Row::new((commit, 3), topic(Read), NO_TOPIC, committed)
            .having([transaction(Write), group(Read)]),
    ]
}

fn tools() -> Vec<Row> {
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
    let told = |r: &DescribeProducersResponse| r.topics[0].partitions[0].error_code;
    let describe =
        DescribeTransactionsRequest::default().with_transactional_ids(vec![transactional_id()]);
    let described = |r: &DescribeTransactionsResponse| r.transaction_states[0].error_code;
    let (tool, broker) = (Operation::Alter, Operation::ClusterAction);
    let see = transaction(Operation::Describe);
    vec![
        Row::new(
            (markers.clone(), 1),
            allow_to_cluster(tool),
            NO_CLUSTER,
            marked,
        ),
        Row::new((markers, 1), allow_to_cluster(broker), NO_CLUSTER, marked),
        Row::new((producers, 0), topic(Read), NO_TOPIC, told),
        Row::new((describe, 0), see, NO_TRANSACTION, described),
    ]
}
