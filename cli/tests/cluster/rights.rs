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
use tidelog_client::{NewTopic, Operation, ResourceType, Rule};
use tidelog_tests::batch::Batch;
use tidelog_tests::produce::{PRODUCE_VERSION, request as produce};
use tidelog_tests::read::topic_name;
use tidelog_tests::wait;
use tidelog_tests::wire::Wire;
use uuid::Uuid;

use super::RECOVERY_LIMIT;
use super::secured::{Row, Secured, allow, allow_to_cluster};

const OPEN: &str = "open";
const SECRET: &str = "secret";
/// A topic that is auto-created by a Metadata request.
const MADE: &str = "made";
const TRANSACTION: &str = "t";
const TRANSACTIONAL: i16 = 0x10;

const NO_TOPIC: ResponseError = ResponseError::TopicAuthorizationFailed;
const NO_CLUSTER: ResponseError = ResponseError::ClusterAuthorizationFailed;
const NO_TRANSACTION: ResponseError = ResponseError::TransactionalIdAuthorizationFailed;

fn topic(operation: Operation) -> Rule {
    allow(operation, ResourceType::Topic, SECRET)
}

fn transaction(operation: Operation) -> Rule {
    allow(operation, ResourceType::TransactionalId, TRANSACTION)
}

fn text(text: &'static str) -> StrBytes {
    StrBytes::from_static_str(text)
}

fn transactional_id() -> TransactionalId {
    TransactionalId(text(TRANSACTION))
}

fn records() -> Vec<Row> {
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
    let mut batch = Batch::of(&[b"a"]).by(1, 0, 0);
    let plain = produce(SECRET, 0, Batch::of(&[b"a"]).encode());
    batch.attributes = TRANSACTIONAL;
    let in_transaction =
        produce(SECRET, 0, batch.encode()).with_transactional_id(Some(transactional_id()));
    let produced = |r: &ProduceResponse| r.responses[0].partition_responses[0].error_code;
    let fetched = |r: &FetchResponse| r.responses[0].partitions[0].error_code;
    let ended = |r: &OffsetForLeaderEpochResponse| r.topics[0].partitions[0].error_code;
    vec![
        Row::new(
            (plain, PRODUCE_VERSION),
            topic(Operation::Write),
            NO_TOPIC,
            produced,
        ),
        Row::new(
            (in_transaction, PRODUCE_VERSION),
            transaction(Operation::Write),
            NO_TRANSACTION,
            produced,
        )
        .having([topic(Operation::Write)]),
        Row::new(
            (fetch.clone(), 11),
            topic(Operation::Read),
            NO_TOPIC,
            fetched,
        ),
        Row::new(
            (fetch.with_replica_id(BrokerId(7)), 11),
            allow_to_cluster(Operation::ClusterAction),
            NO_TOPIC,
            fetched,
        )
        .having([topic(Operation::Read)]),
        Row::new((list, 7), topic(Operation::Describe), NO_TOPIC, |r| {
            r.topics[0].partitions[0].error_code
        }),
        Row::new(
            (epoch.clone(), 4),
            topic(Operation::Describe),
            NO_TOPIC,
            ended,
        ),
        Row::new(
            (epoch, 4),
            allow_to_cluster(Operation::ClusterAction),
            NO_TOPIC,
            ended,
        ),
        Row::new((delete, 2), topic(Operation::Delete), NO_TOPIC, |r| {
            r.topics[0].partitions[0].error_code
        }),
    ]
}

fn topics() -> Vec<Row> {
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
    let delete = DeleteTopicsRequest::default().with_topic_names(vec![topic_name(MADE)]);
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
    let moved = ReassignablePartition::default().with_replicas(None);
    let change = AlterPartitionReassignmentsRequest::default().with_topics(vec![
        ReassignableTopic::default()
            .with_name(topic_name(SECRET))
            .with_partitions(vec![moved]),
    ]);
    let list = ListPartitionReassignmentsRequest::default().with_topics(None);
    let delete_it = allow(Operation::Delete, ResourceType::Topic, MADE);
    vec![
        Row::new(
            (describe(SECRET), 9),
            topic(Operation::Describe),
            NO_TOPIC,
            |r| r.topics[0].error_code,
        ),
        Row::new((delete.clone(), 5), delete_it, NO_TOPIC, deleted),
        Row::new(
            (delete, 5),
            allow_to_cluster(Operation::All),
            NO_TOPIC,
            deleted,
        ),
        Row::new((page, 0), topic(Operation::Describe), NO_TOPIC, |r| {
            r.topics[0].error_code
        }),
        Row::new(
            (create.clone(), 7),
            topic(Operation::Create),
            NO_TOPIC,
            created,
        ),
        Row::new(
            (create, 7),
            allow_to_cluster(Operation::Create),
            NO_TOPIC,
            created,
        ),
        Row::new((grow, 2), topic(Operation::Alter), NO_TOPIC, |r| {
            r.results[0].error_code
        }),
        Row::new(
            (elect, 2),
            allow_to_cluster(Operation::Alter),
            NO_CLUSTER,
            |r| r.error_code,
        ),
        Row::new(
            (change, 0),
            allow_to_cluster(Operation::Alter),
            NO_CLUSTER,
            |r| r.error_code,
        ),
        Row::new(
            (list, 0),
            allow_to_cluster(Operation::Describe),
            NO_CLUSTER,
            |r| r.error_code,
        ),
    ]
}

fn describe(name: &str) -> MetadataRequest {
    let asked = MetadataRequestTopic::default().with_name(Some(topic_name(name)));
    MetadataRequest::default().with_topics(Some(vec![asked]))
}

/// Describe permission on a missing topic is not enough to auto-create it.
async fn creation_on_demand_takes_its_right(secured: &Secured) -> Result<()> {
    let mut wire = Wire::connect(secured.open()).await?;
    let mut told = async |creates: bool| -> Result<i16> {
        let request = describe(MADE).with_allow_auto_topic_creation(creates);
        Ok(wire.call(&request, 9).await?.topics[0].error_code)
    };
    let rules = [Operation::Describe, Operation::Create]
        .map(|operation| allow(operation, ResourceType::Topic, MADE));
    secured.root.create_rules(&rules[..1]).await?;
    let unknown = ResponseError::UnknownTopicOrPartition.code();
    wait::until("an unknown topic", RECOVERY_LIMIT, async || {
        Ok((told(false).await? == unknown).then_some(()))
    })
    .await?;
    let refused = told(true).await?;
    ensure!(refused == NO_TOPIC.code(), "error {refused}");
    secured.root.create_rules(&rules[1..]).await?;
    wait::until("a new topic", RECOVERY_LIMIT, async || {
        Ok((told(true).await? == 0).then_some(()))
    })
    .await?;
    secured.withdraw(&rules).await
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

fn expected(of_open: i16, of_secret: i16) -> Vec<(String, i16)> {
    vec![(OPEN.to_owned(), of_open), (SECRET.to_owned(), of_secret)]
}

/// In a request with an authorized and an unauthorized topic, only the latter fails.
async fn one_fails_alone(secured: &Secured, open_id: Uuid, secret_id: Uuid) -> Result<()> {
    let denied = NO_TOPIC.code();
    let rules = [
        allow(Operation::Write, ResourceType::Topic, OPEN),
        allow(Operation::Read, ResourceType::Topic, OPEN),
        transaction(Operation::Write),
    ];
    secured.root.create_rules(&rules).await?;
    let mut wire = Wire::connect(secured.open()).await?;

    let records = Batch::of(&[b"a"]).encode();
    let mut both = produce(OPEN, 0, records.clone());
    both.topic_data
        .extend(produce(SECRET, 0, records.clone()).topic_data);
    wait::until("the ACLs take effect", RECOVERY_LIMIT, async || {
        let answer = wire.call(&both, PRODUCE_VERSION).await?;
        let told = answer.responses.iter();
        let told = codes(told.map(|t| (&t.name, t.partition_responses[0].error_code)));
        Ok((told == expected(0, denied)).then_some(()))
    })
    .await?;

    let answer = wire.call(&fetch(&[OPEN, SECRET], (0, -1)), 11).await?;
    let told = answer.responses.iter();
    let told = codes(told.map(|t| (&t.topic, t.partitions[0].error_code)));
    ensure!(told == expected(0, denied), "fetch: {told:?}");

    let add = [OPEN, SECRET].map(|name| {
        AddPartitionsToTxnTopic::default()
            .with_name(topic_name(name))
            .with_partitions(vec![0])
    });
    let add = AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(transactional_id())
        .with_v3_and_below_topics(add.to_vec());
    let answer = wire.call(&add, 3).await?;
    let told = answer.results_by_topic_v3_and_below.iter();
    let told = codes(told.map(|t| (&t.name, t.results_by_partition[0].partition_error_code)));
    let not_attempted = ResponseError::OperationNotAttempted.code();
    ensure!(told == expected(not_attempted, denied), "add: {told:?}");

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
    for (asked, secret) in [
        (by_name, (Some(topic_name(SECRET)), Uuid::nil())),
        (by_id, (None, secret_id)),
    ] {
        let request = MetadataRequest::default().with_topics(Some(asked.to_vec()));
        let answer = wire.call(&request, 12).await?;
        let mut told: Vec<_> = answer.topics.into_iter().collect();
        told.sort_by_key(|t| t.error_code);
        let told = told
            .into_iter()
            .map(|t| (t.error_code, (t.name, t.topic_id)));
        let told: Vec<_> = told.collect();
        let open = (0, (Some(topic_name(OPEN)), open_id));
        ensure!(told == [open, (denied, secret)], "{told:?}");
    }

    // An error must not reveal the name of a topic that the client knows only by ID.
    let mut by_id = produce("", 0, records.clone());
    by_id.topic_data[0].topic_id = secret_id;
    let answer = wire.call(&by_id, PRODUCE_VERSION + 1).await?;
    let told = &answer.responses[0].partition_responses[0];
    let of_produce = (told.error_code, told.error_message.clone());
    let delete = DeleteTopicState::default()
        .with_name(None)
        .with_topic_id(secret_id);
    let delete = DeleteTopicsRequest::default().with_topics(vec![delete]);
    let answer = wire.call(&delete, 6).await?;
    let told = &answer.responses[0];
    ensure!(told.name.is_none(), "{told:?}");
    let of_delete = (told.error_code, told.error_message.clone());
    for (code, message) in [of_produce, of_delete] {
        let message = message.context("no message")?;
        ensure!(
            code == denied && !message.contains(SECRET),
            "error {code}: {message:?}"
        );
    }

    // With `acks=0` there is no response, so the broker signals the error by closing the
    // connection.
    let (_, unanswered) =
        wire.encode(&produce(SECRET, 0, records).with_acks(0), PRODUCE_VERSION)?;
    wire.send_frame(&unanswered).await?;
    ensure!(
        wire.receive_frame().await?.is_none(),
        "the connection stayed open"
    );
    secured.withdraw(&rules).await
}

/// An established fetch session fails when its ACL is deleted, and resumes when the ACL is
/// restored.
async fn sessions_hear_of_new_rules(secured: &Secured) -> Result<()> {
    let read = [allow(Operation::Read, ResourceType::Topic, OPEN)];
    secured.root.create_rules(&read).await?;
    let mut wire = Wire::connect(secured.open()).await?;
    let id = wait::until("a session", RECOVERY_LIMIT, async || {
        let answer = wire.call(&fetch(&[OPEN], (0, 0)), 11).await?;
        let told = answer.responses[0].partitions[0].error_code;
        Ok((told == 0).then_some(answer.session_id))
    })
    .await?;
    let mut epoch = 0;
    let mut next = async |expected: i16| {
        wait::until(&format!("error {expected}"), RECOVERY_LIMIT, async || {
            epoch += 1;
            let answer = wire.call(&fetch(&[], (id, epoch)), 11).await?;
            ensure!(
                answer.error_code == 0,
                "session error {}",
                answer.error_code
            );
            let topic = answer
                .responses
                .first()
                .context("empty incremental response")?;
            Ok((topic.partitions[0].error_code == expected).then_some(()))
        })
        .await
    };
    next(0).await?;
    secured.withdraw(&read).await?;
    next(NO_TOPIC.code()).await?;
    secured.root.create_rules(&read).await?;
    next(0).await?;
    secured.withdraw(&read).await
}

#[tokio::test(flavor = "multi_thread")]
async fn every_request_takes_its_right() -> Result<()> {
    let secured = Secured::start().await?;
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
    transactions::coordinate(&secured).await?;
    secured.decides(records()).await?;
    secured.decides(transactions::rows()).await?;
    creation_on_demand_takes_its_right(&secured).await?;
    secured.decides(topics()).await?;
    one_fails_alone(&secured, ids[0], ids[1]).await?;
    sessions_hear_of_new_rules(&secured).await
}
