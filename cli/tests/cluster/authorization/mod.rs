//! Authorization of topic, record and transaction requests: an ordinary user may do only what ACLs
//! allow.

mod transactions;

use anyhow::{Context, Result, ensure};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::describe_topic_partitions_request::TopicRequest;
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;
use tidelog_client::{AclBinding, NewTopic, Operation, ResourceType};
use tidelog_tests::batch::Batch;
use tidelog_tests::produce::{PRODUCE_VERSION, request as produce};
use tidelog_tests::read::topic_name;
use tidelog_tests::wait;
use tidelog_tests::wire::Wire;
use uuid::Uuid;

use super::RECOVERY_TIMEOUT;
use super::secured::{AclCase, SecuredCluster, allow, allow_to_cluster};

const OPEN: &str = "open";
const SECRET: &str = "secret";
/// A topic that is auto-created by a Metadata request.
const AUTO_CREATED: &str = "made";
const TRANSACTION: &str = "t";
const TRANSACTIONAL: i16 = 0x10;

const TOPIC_DENIED: ResponseError = ResponseError::TopicAuthorizationFailed;
const CLUSTER_DENIED: ResponseError = ResponseError::ClusterAuthorizationFailed;
const TRANSACTION_DENIED: ResponseError = ResponseError::TransactionalIdAuthorizationFailed;

fn topic(operation: Operation) -> AclBinding {
    allow(operation, ResourceType::Topic, SECRET)
}

fn transaction(operation: Operation) -> AclBinding {
    allow(operation, ResourceType::TransactionalId, TRANSACTION)
}

fn text(text: &'static str) -> StrBytes {
    StrBytes::from_static_str(text)
}

fn transactional_id() -> TransactionalId {
    TransactionalId(text(TRANSACTION))
}

fn records() -> Vec<AclCase> {
    let fetch = fetch(&[SECRET], (0, -1));
    let list = ListOffsetsRequest::default().with_topics(vec![
        ListOffsetsTopic::default()
            .with_name(topic_name(SECRET))
            .with_partitions(vec![ListOffsetsPartition::default().with_timestamp(-1)]),
    ]);
    let epoch = OffsetForLeaderEpochRequest::default().with_topics(vec![
        OffsetForLeaderTopic::default()
            .with_topic(topic_name(SECRET))
            .with_partitions(vec![OffsetForLeaderPartition::default()]),
    ]);
    let delete = DeleteRecordsRequest::default().with_topics(vec![
        DeleteRecordsTopic::default()
            .with_name(topic_name(SECRET))
            .with_partitions(vec![DeleteRecordsPartition::default()]),
    ]);
    let mut batch = Batch::of(&[b"a"]).with_producer(1, 0, 0);
    let plain = produce(SECRET, 0, Batch::of(&[b"a"]).encode());
    batch.attributes = TRANSACTIONAL;
    let in_transaction =
        produce(SECRET, 0, batch.encode()).with_transactional_id(Some(transactional_id()));
    let produced = |r: &ProduceResponse| r.responses[0].partition_responses[0].error_code;
    let fetched = |r: &FetchResponse| r.responses[0].partitions[0].error_code;
    let epoch_code = |r: &OffsetForLeaderEpochResponse| r.topics[0].partitions[0].error_code;
    vec![
        AclCase::new(
            (plain, PRODUCE_VERSION),
            topic(Operation::Write),
            TOPIC_DENIED,
            produced,
        ),
        AclCase::new(
            (in_transaction, PRODUCE_VERSION),
            transaction(Operation::Write),
            TRANSACTION_DENIED,
            produced,
        )
        .with_acls([topic(Operation::Write)]),
        AclCase::new(
            (fetch.clone(), 11),
            topic(Operation::Read),
            TOPIC_DENIED,
            fetched,
        ),
        AclCase::new(
            (fetch.with_replica_id(BrokerId(7)), 11),
            allow_to_cluster(Operation::ClusterAction),
            TOPIC_DENIED,
            fetched,
        )
        .with_acls([topic(Operation::Read)]),
        AclCase::new((list, 7), topic(Operation::Describe), TOPIC_DENIED, |r| {
            r.topics[0].partitions[0].error_code
        }),
        AclCase::new(
            (epoch.clone(), 4),
            topic(Operation::Describe),
            TOPIC_DENIED,
            epoch_code,
        ),
        AclCase::new(
            (epoch, 4),
            allow_to_cluster(Operation::ClusterAction),
            TOPIC_DENIED,
            epoch_code,
        ),
        AclCase::new((delete, 2), topic(Operation::Delete), TOPIC_DENIED, |r| {
            r.topics[0].partitions[0].error_code
        }),
    ]
}

fn topics() -> Vec<AclCase> {
    let page = DescribeTopicPartitionsRequest::default()
        .with_topics(vec![TopicRequest::default().with_name(topic_name(SECRET))])
        .with_response_partition_limit(10);
    let create = CreateTopicsRequest::default()
        .with_topics(vec![
            CreatableTopic::default()
                .with_name(topic_name(SECRET))
                .with_num_partitions(1)
                .with_replication_factor(1),
        ])
        .with_validate_only(true);
    let created = |r: &CreateTopicsResponse| r.topics[0].error_code;
    let delete = DeleteTopicsRequest::default().with_topic_names(vec![topic_name(AUTO_CREATED)]);
    let deleted = |r: &DeleteTopicsResponse| r.responses[0].error_code;
    let grow = CreatePartitionsRequest::default()
        .with_topics(vec![
            CreatePartitionsTopic::default()
                .with_name(topic_name(SECRET))
                .with_count(3)
                .with_assignments(None),
        ])
        .with_validate_only(true);
    let elect = ElectLeadersRequest::default().with_topic_partitions(Some(vec![
        TopicPartitions::default()
            .with_topic(topic_name(SECRET))
            .with_partitions(vec![0]),
    ]));
    let cancelled = ReassignablePartition::default().with_replicas(None);
    let change = AlterPartitionReassignmentsRequest::default().with_topics(vec![
        ReassignableTopic::default()
            .with_name(topic_name(SECRET))
            .with_partitions(vec![cancelled]),
    ]);
    let list = ListPartitionReassignmentsRequest::default().with_topics(None);
    let delete_acl = allow(Operation::Delete, ResourceType::Topic, AUTO_CREATED);
    vec![
        AclCase::new(
            (describe(SECRET), 9),
            topic(Operation::Describe),
            TOPIC_DENIED,
            |r| r.topics[0].error_code,
        ),
        AclCase::new((delete.clone(), 5), delete_acl, TOPIC_DENIED, deleted),
        AclCase::new(
            (delete, 5),
            allow_to_cluster(Operation::All),
            TOPIC_DENIED,
            deleted,
        ),
        AclCase::new((page, 0), topic(Operation::Describe), TOPIC_DENIED, |r| {
            r.topics[0].error_code
        }),
        AclCase::new(
            (create.clone(), 7),
            topic(Operation::Create),
            TOPIC_DENIED,
            created,
        ),
        AclCase::new(
            (create, 7),
            allow_to_cluster(Operation::Create),
            TOPIC_DENIED,
            created,
        ),
        AclCase::new((grow, 2), topic(Operation::Alter), TOPIC_DENIED, |r| {
            r.results[0].error_code
        }),
        AclCase::new(
            (elect, 2),
            allow_to_cluster(Operation::Alter),
            CLUSTER_DENIED,
            |r| r.error_code,
        ),
        AclCase::new(
            (change, 0),
            allow_to_cluster(Operation::Alter),
            CLUSTER_DENIED,
            |r| r.error_code,
        ),
        AclCase::new(
            (list, 0),
            allow_to_cluster(Operation::Describe),
            CLUSTER_DENIED,
            |r| r.error_code,
        ),
    ]
}

fn describe(name: &str) -> MetadataRequest {
    let requested = MetadataRequestTopic::default().with_name(Some(topic_name(name)));
    MetadataRequest::default().with_topics(Some(vec![requested]))
}

/// Describe permission on a missing topic is not enough to auto-create it.
async fn auto_creation_requires_create_permission(secured: &SecuredCluster) -> Result<()> {
    let mut wire = Wire::connect(secured.plaintext_address()).await?;
    let mut actual = async |creates: bool| -> Result<i16> {
        let request = describe(AUTO_CREATED).with_allow_auto_topic_creation(creates);
        Ok(wire.call(&request, 9).await?.topics[0].error_code)
    };
    let acls = [Operation::Describe, Operation::Create]
        .map(|operation| allow(operation, ResourceType::Topic, AUTO_CREATED));
    secured.root.create_acls(&acls[..1]).await?;
    let unknown = ResponseError::UnknownTopicOrPartition.code();
    wait::until("an unknown topic", RECOVERY_TIMEOUT, async || {
        Ok((actual(false).await? == unknown).then_some(()))
    })
    .await?;
    let denied_code = actual(true).await?;
    ensure!(denied_code == TOPIC_DENIED.code(), "error {denied_code}");
    secured.root.create_acls(&acls[1..]).await?;
    wait::until("a new topic", RECOVERY_TIMEOUT, async || {
        Ok((actual(true).await? == 0).then_some(()))
    })
    .await?;
    secured.delete_acls(&acls).await
}

/// Builds a fetch of `topics` from offset 0, in the fetch session `(id, epoch)`.
fn fetch(topics: &[&str], (id, epoch): (i32, i32)) -> FetchRequest {
    let topics = topics.iter().map(|name| {
        let partition = FetchPartition::default().with_partition_max_bytes(1_000);
        FetchTopic::default()
            .with_topic(topic_name(name))
            .with_partitions(vec![partition])
    });
    FetchRequest::default()
        .with_max_bytes(10_000)
        .with_session_id(id)
        .with_session_epoch(epoch)
        .with_topics(topics.collect())
}

/// Collects (topic, error code) pairs, sorted by topic.
fn codes<'a>(all: impl IntoIterator<Item = (&'a TopicName, i16)>) -> Vec<(String, i16)> {
    let mut codes: Vec<_> = all
        .into_iter()
        .map(|(t, code)| (t.to_string(), code))
        .collect();
    codes.sort();
    codes
}

fn expected(open_code: i16, secret_code: i16) -> Vec<(String, i16)> {
    vec![
        (OPEN.to_owned(), open_code),
        (SECRET.to_owned(), secret_code),
    ]
}

/// In a request with an authorized and an unauthorized topic, only the latter fails.
async fn only_the_unauthorized_topic_fails(
    secured: &SecuredCluster,
    open_id: Uuid,
    secret_id: Uuid,
) -> Result<()> {
    let denied = TOPIC_DENIED.code();
    let acls = [
        allow(Operation::Write, ResourceType::Topic, OPEN),
        allow(Operation::Read, ResourceType::Topic, OPEN),
        transaction(Operation::Write),
    ];
    secured.root.create_acls(&acls).await?;
    let mut wire = Wire::connect(secured.plaintext_address()).await?;

    let records = Batch::of(&[b"a"]).encode();
    let mut both = produce(OPEN, 0, records.clone());
    both.topic_data
        .extend(produce(SECRET, 0, records.clone()).topic_data);
    wait::until("the ACLs take effect", RECOVERY_TIMEOUT, async || {
        let response = wire.call(&both, PRODUCE_VERSION).await?;
        let actual = response.responses.iter();
        let actual = codes(actual.map(|t| (&t.name, t.partition_responses[0].error_code)));
        Ok((actual == expected(0, denied)).then_some(()))
    })
    .await?;

    let response = wire.call(&fetch(&[OPEN, SECRET], (0, -1)), 11).await?;
    let actual = response.responses.iter();
    let actual = codes(actual.map(|t| (&t.topic, t.partitions[0].error_code)));
    ensure!(actual == expected(0, denied), "fetch: {actual:?}");

    let add = [OPEN, SECRET].map(|name| {
        AddPartitionsToTxnTopic::default()
            .with_name(topic_name(name))
            .with_partitions(vec![0])
    });
    let add = AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(transactional_id())
        .with_v3_and_below_topics(add.to_vec());
    let response = wire.call(&add, 3).await?;
    let actual = response.results_by_topic_v3_and_below.iter();
    let actual = codes(actual.map(|t| (&t.name, t.results_by_partition[0].partition_error_code)));
    let not_attempted = ResponseError::OperationNotAttempted.code();
    ensure!(actual == expected(not_attempted, denied), "add: {actual:?}");

    let all = wire
        .call(&MetadataRequest::default().with_topics(None), 12)
        .await?;
    let names: Vec<_> = all.topics.iter().flat_map(|t| &t.name).collect();
    ensure!(
        names == [&topic_name(OPEN)],
        "listing all topics: {names:?}"
    );
    let by_name = [OPEN, SECRET]
        .map(|name| MetadataRequestTopic::default().with_name(Some(topic_name(name))));
    let by_id = [open_id, secret_id].map(|id| {
        MetadataRequestTopic::default()
            .with_name(None)
            .with_topic_id(id)
    });
    for (requested, secret) in [
        (by_name, (Some(topic_name(SECRET)), Uuid::nil())),
        (by_id, (None, secret_id)),
    ] {
        let request = MetadataRequest::default().with_topics(Some(requested.to_vec()));
        let response = wire.call(&request, 12).await?;
        let mut actual: Vec<_> = response.topics.into_iter().collect();
        actual.sort_by_key(|t| t.error_code);
        let actual = actual
            .into_iter()
            .map(|t| (t.error_code, (t.name, t.topic_id)));
        let actual: Vec<_> = actual.collect();
        let open = (0, (Some(topic_name(OPEN)), open_id));
        ensure!(actual == [open, (denied, secret)], "{actual:?}");
    }

    // An error must not reveal the name of a topic that the client knows only by ID.
    let mut by_id = produce("", 0, records.clone());
    by_id.topic_data[0].topic_id = secret_id;
    let response = wire.call(&by_id, PRODUCE_VERSION + 1).await?;
    let actual = &response.responses[0].partition_responses[0];
    let produce_error = (actual.error_code, actual.error_message.clone());
    let delete = DeleteTopicState::default()
        .with_name(None)
        .with_topic_id(secret_id);
    let delete = DeleteTopicsRequest::default().with_topics(vec![delete]);
    let response = wire.call(&delete, 6).await?;
    let actual = &response.responses[0];
    ensure!(actual.name.is_none(), "{actual:?}");
    let delete_error = (actual.error_code, actual.error_message.clone());
    for (code, message) in [produce_error, delete_error] {
        let message = message.context("no message")?;
        ensure!(
            code == denied && !message.contains(SECRET),
            "error {code}: {message:?}"
        );
    }

    // With `acks=0` there is no response, so the broker signals the error by closing the
    // connection.
    let (_, frame) = wire.encode(&produce(SECRET, 0, records).with_acks(0), PRODUCE_VERSION)?;
    wire.send_frame(&frame).await?;
    ensure!(
        wire.receive_frame().await?.is_none(),
        "the connection stayed open"
    );
    secured.delete_acls(&acls).await
}

/// An established fetch session fails when its ACL is deleted, and resumes when the ACL is
/// restored.
async fn fetch_sessions_follow_acl_changes(secured: &SecuredCluster) -> Result<()> {
    let read = [allow(Operation::Read, ResourceType::Topic, OPEN)];
    secured.root.create_acls(&read).await?;
    let mut wire = Wire::connect(secured.plaintext_address()).await?;
    let id = wait::until("a session", RECOVERY_TIMEOUT, async || {
        let response = wire.call(&fetch(&[OPEN], (0, 0)), 11).await?;
        let actual = response.responses[0].partitions[0].error_code;
        Ok((actual == 0).then_some(response.session_id))
    })
    .await?;
    let mut epoch = 0;
    let mut next = async |expected: i16| {
        wait::until(&format!("error {expected}"), RECOVERY_TIMEOUT, async || {
            epoch += 1;
            let response = wire.call(&fetch(&[], (id, epoch)), 11).await?;
            ensure!(
                response.error_code == 0,
                "session error {}",
                response.error_code
            );
            let topic = response
                .responses
                .first()
                .context("empty incremental response")?;
            Ok((topic.partitions[0].error_code == expected).then_some(()))
        })
        .await
    };
    next(0).await?;
    secured.delete_acls(&read).await?;
    next(TOPIC_DENIED.code()).await?;
    secured.root.create_acls(&read).await?;
    next(0).await?;
    secured.delete_acls(&read).await
}

#[tokio::test(flavor = "multi_thread")]
async fn every_request_requires_its_permission() -> Result<()> {
    let secured = SecuredCluster::start().await?;
    let mut ids = Vec::new();
    for name in [OPEN, SECRET] {
        let new = NewTopic {
            name: name.to_owned(),
            partitions: Some(1),
            ..NewTopic::default()
        };
        secured.root.create_topic(&new, false).await?;
        ids.push(Uuid::from_bytes(
            secured.root.describe_topic(name).await?.id,
        ));
    }
    transactions::start_coordinator(&secured).await?;
    secured.check_cases(records()).await?;
    secured.check_cases(transactions::rows()).await?;
    auto_creation_requires_create_permission(&secured).await?;
    secured.check_cases(topics()).await?;
    only_the_unauthorized_topic_fails(&secured, ids[0], ids[1]).await?;
    fetch_sessions_follow_acl_changes(&secured).await
}
