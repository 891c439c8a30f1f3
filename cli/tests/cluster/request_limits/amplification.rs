//! Requests that would take far more memory than their own size.

use anyhow::{Result, ensure};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic,
};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    DescribeConfigsRequest, DescribeGroupsRequest, DescribeProducersRequest, FetchRequest, GroupId,
    JoinGroupRequest, ListGroupsRequest, MetadataRequest, OffsetCommitRequest, OffsetFetchRequest,
    ProduceRequest,
};
use kafka_protocol::protocol::{Request, StrBytes};
use tidelog_client::NewTopic;
use tidelog_tests::produce;
use tidelog_tests::read::topic_name;

use super::{GUEST, MEMORY_BYTES, call, capped_broker, ensure_healthy, send};
use crate::revocation::sasl_cluster::{ADMIN, SaslCluster};

const TOPIC: &str = "orders";
const ELEMENTS: &str = "array elements";
const RESPONSE: &str = "the response would be larger";

async fn with_topic(settings: &[(&str, &str)]) -> Result<SaslCluster> {
    let cluster = capped_broker(settings).await?;
    let new = NewTopic {
        name: TOPIC.to_owned(),
        ..NewTopic::default()
    };
    cluster.admin.create_topic(&new, false).await?;
    cluster.start_coordinators().await?;
    Ok(cluster)
}

fn group(name: &'static str) -> GroupId {
    GroupId(StrBytes::from_static_str(name))
}

/// Checks that the broker closes the connection, logs `reason` and keeps serving.
async fn ensure_rejected<R: Request>(
    cluster: &SaslCluster,
    user: &str,
    (request, version): (R, i16),
    reason: &str,
) -> Result<()> {
    let logged = cluster.broker().log()?.matches(reason).count();
    let mut wire = cluster.connect(user).await?;
    let (_, frame) = wire.encode(&request, version)?;
    ensure!(send(&mut wire, &frame).await?.is_none(), "API {}", R::KEY);
    ensure_healthy(cluster).await?;
    cluster.wait_for_log(reason, logged + 1).await
}

fn offset_fetch_request(partitions: Vec<i32>) -> OffsetFetchRequest {
    let topic = OffsetFetchRequestTopic::default()
        .with_name(topic_name(TOPIC))
        .with_partition_indexes(partitions);
    OffsetFetchRequest::default()
        .with_group_id(group("readers"))
        .with_topics(Some(vec![topic]))
}

fn describe_configs_request(times: usize) -> DescribeConfigsRequest {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name(TOPIC.into())
        .with_configuration_keys(None);
    DescribeConfigsRequest::default().with_resources(vec![resource; times])
}

fn null_records(topic: &str, partitions: usize) -> ProduceRequest {
    let partition = PartitionProduceData::default().with_records(None);
    let topic = TopicProduceData::default()
        .with_name(topic_name(topic))
        .with_partition_data(vec![partition; partitions]);
    ProduceRequest::default()
        .with_acks(1)
        .with_topic_data(vec![topic])
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn requests_beyond_the_limits_close_only_their_connection() -> Result<()> {
    let cluster = &with_topic(&[]).await?;
    let long_name = null_records(&"x".repeat(30_000), 100_000);
    ensure_rejected(cluster, GUEST, (long_name, 9), "bytes of names").await?;
    let groups = DescribeGroupsRequest::default().with_groups(vec![group("ab"); 1_500_000]);
    ensure_rejected(cluster, GUEST, (groups, 5), ELEMENTS).await?;
    let topic = TopicRequest::default()
        .with_name(topic_name(TOPIC))
        .with_partition_indexes(vec![0; 8_000_000]);
    let producers = DescribeProducersRequest::default().with_topics(vec![topic]);
    ensure_rejected(cluster, GUEST, (producers, 0), ELEMENTS).await?;
    let offsets = offset_fetch_request(vec![0; 24_000_000]);
    ensure_rejected(cluster, GUEST, (offsets, 1), "the request is larger").await?;
    ensure_rejected(
        cluster,
        ADMIN,
        (describe_configs_request(200_000), 4),
        RESPONSE,
    )
    .await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn large_state_is_not_multiplied_by_naming_it_repeatedly() -> Result<()> {
    let cluster = &with_topic(&[("group.initial.rebalance.delay.ms", "0")]).await?;
    let mut wire = cluster.connect(ADMIN).await?;
    let offset = OffsetCommitRequestPartition::default()
        .with_committed_metadata(Some("m".repeat(4096).into()));
    let topic = OffsetCommitRequestTopic::default()
        .with_name(topic_name(TOPIC))
        .with_partitions(vec![offset]);
    let commit = OffsetCommitRequest::default()
        .with_group_id(group("readers"))
        .with_topics(vec![topic]);
    ensure!(call(&mut wire, &commit, 8).await?.topics[0].partitions[0].error_code == 0);
    let fetched = call(&mut wire, &offset_fetch_request(vec![0; 240_000]), 7).await?;
    ensure!(fetched.topics[0].partitions.len() == 1);
    let all = OffsetFetchRequestGroup::default()
        .with_group_id(group("readers"))
        .with_topics(None);
    let groups = OffsetFetchRequest::default().with_groups(vec![all; 240_000]);
    ensure_rejected(cluster, ADMIN, (groups, 8), RESPONSE).await?;

    // A member id and an instance id of 30 KB each.
    let protocol = JoinGroupRequestProtocol::default().with_name("range".into());
    let join = JoinGroupRequest::default()
        .with_group_id(group("members"))
        .with_group_instance_id(Some("i".repeat(30_000).into()))
        .with_session_timeout_ms(600_000)
        .with_rebalance_timeout_ms(600_000)
        .with_protocol_type("test".into())
        .with_protocols(vec![protocol]);
    ensure!(call(&mut wire, &join, 5).await?.error_code == 0);
    let groups = DescribeGroupsRequest::default().with_groups(vec![group("members"); 100_000]);
    ensure_rejected(cluster, ADMIN, (groups, 5), RESPONSE).await?;

    // Topics are deduplicated by ID, regardless of the accompanying name.
    let id = cluster.topic_id(TOPIC).await?;
    let aliases = (0..100).map(|n| {
        let topic = MetadataRequestTopic::default().with_topic_id(id);
        topic.with_name(Some(topic_name(&n.to_string())))
    });
    let metadata = MetadataRequest::default().with_topics(Some(aliases.collect()));
    ensure!(call(&mut wire, &metadata, 12).await?.topics.len() == 1);
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn filters_and_names_are_not_copied_for_every_part_of_a_response() -> Result<()> {
    let cluster = with_topic(&[("offsets.topic.num.partitions", "50")]).await?;
    let mut wire = cluster.connect(GUEST).await?;
    let states = (0..1000).map(|n| format!("{n}{}", "x".repeat(32_000)).into());
    let list = ListGroupsRequest::default().with_states_filter(states.collect());
    call(&mut wire, &list, 4).await?;
    let denied = call(&mut wire, &null_records(&"\u{1}".repeat(30_000), 2000), 9).await?;
    let message = &denied.responses[0].partition_responses[0].error_message;
    ensure!(message.as_ref().is_some_and(|message| message.len() < 400));
    ensure_healthy(&cluster).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_small_batch_does_not_keep_its_request_in_memory() -> Result<()> {
    const PADDING_BYTES: usize = 4 << 20;
    let cluster = with_topic(&[]).await?;
    let mut wire = cluster.connect(ADMIN).await?;
    let mut request = produce::request(TOPIC, 0, produce::batch(["small".into()])?);
    let unknown_partition = PartitionProduceData::default()
        .with_index(1000)
        .with_records(Some(vec![0; PADDING_BYTES].into()));
    request.topic_data[0].partition_data.push(unknown_partition);
    // Together the requests exceed the broker's memory.
    let mut stored = 0;
    while stored <= MEMORY_BYTES / PADDING_BYTES as u64 {
        let response = call(&mut wire, &request, 9).await?;
        match ResponseError::try_from_code(response.responses[0].partition_responses[0].error_code)
        {
            None => stored += 1,
            // The new partition has not elected its leader yet.
            Some(error) => ensure!(stored == 0 && error.is_retriable(), "{error}"),
        }
    }
    ensure_healthy(&cluster).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn requests_of_large_installations_are_served() -> Result<()> {
    const PARTITIONS: i32 = 100_000;
    const TOPICS: usize = 10_000;
    let cluster = with_topic(&[]).await?;
    let mut wire = cluster.connect(ADMIN).await?;
    let topics = (0..TOPICS).map(|n| {
        let partitions = (0..10).map(|index| FetchPartition::default().with_partition(index));
        FetchTopic::default()
            .with_topic(topic_name(&format!("{n:x>249}")))
            .with_partitions(partitions.collect())
    });
    let fetch = FetchRequest::default().with_topics(topics.collect());
    ensure!(call(&mut wire, &fetch, 12).await?.responses.len() == TOPICS);
    let offsets = call(
        &mut wire,
        &offset_fetch_request((0..PARTITIONS).collect()),
        7,
    )
    .await?;
    ensure!(offsets.topics[0].partitions.len() == PARTITIONS as usize);
    let configs = describe_configs_request(TOPICS).with_include_synonyms(true);
    ensure!(call(&mut wire, &configs, 4).await?.results.len() == TOPICS);
    Ok(())
}
