//! Requests of Kafka's own tools, MirrorMaker 2 and Terraform, and the responses that they rely on.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, ConsumerGroupDescribeRequest, CreateTopicsRequest,
    DescribeClusterRequest, DescribeConfigsRequest, DescribeGroupsRequest,
    DescribeProducersRequest, DescribeTopicPartitionsRequest, FindCoordinatorRequest, GroupId,
    IncrementalAlterConfigsRequest, ListPartitionReassignmentsRequest, MetadataRequest,
};
use kafka_protocol::protocol::StrBytes;
use tidelog_tests::broker::BrokerId;
use tidelog_tests::read::topic_name;
use tidelog_tests::txn::TxnProducer;
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, ClusterOptions, topics, wait};
use tokio::io::AsyncReadExt;

use super::RECOVERY_TIMEOUT;
use super::reassignment::{list_reassignments, reassign_topic};

pub(super) const TOPIC_RESOURCE: i8 = 2;
pub(super) const BROKER_RESOURCE: i8 = 4;
const LOGGERS_RESOURCE: i8 = 8;
const GROUP_RESOURCE: i8 = 32;

pub(super) const SET: i8 = 0;
pub(super) const DELETE: i8 = 1;

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn code(error: ResponseError) -> i16 {
    error.code()
}

/// Creates a topic with `settings`, and returns the error code and message.
async fn create(wire: &mut Wire, name: &str, settings: &[(&str, &str)]) -> Result<(i16, String)> {
    let configs = settings.iter().map(|(name, value)| {
        CreatableTopicConfig::default()
            .with_name(text(name))
            .with_value(Some(text(value)))
    });
    let topic = CreatableTopic::default()
        .with_name(topic_name(name))
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_configs(configs.collect());
    let request = CreateTopicsRequest::default()
        .with_timeout_ms(10_000)
        .with_topics(vec![topic]);
    let response = wire.call(&request, 7).await?;
    let result = response
        .topics
        .first()
        .context("no result in the response")?;
    let message = result.error_message.as_deref().unwrap_or_default();
    Ok((result.error_code, message.to_owned()))
}

pub(super) async fn start(brokers: BrokerId) -> Result<Cluster> {
    let options = ClusterOptions {
        brokers,
        ..ClusterOptions::default()
    };
    Cluster::start_with(options).await
}

/// Applies `(name, operation, value)` changes to one resource, and returns the error code and
/// message.
pub(super) async fn alter(
    wire: &mut Wire,
    kind: i8,
    name: &str,
    changes: &[(&str, i8, Option<&str>)],
) -> Result<(i16, String)> {
    let configs = changes.iter().map(|(name, operation, value)| {
        AlterableConfig::default()
            .with_name(text(name))
            .with_config_operation(*operation)
            .with_value(value.map(text))
    });
    let resource = AlterConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_configs(configs.collect());
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let response = wire.call(&request, 1).await?;
    let result = response
        .responses
        .first()
        .context("no result in the response")?;
    let message = result.error_message.as_deref().unwrap_or_default();
    Ok((result.error_code, message.to_owned()))
}

/// Returns the value and source of every config of a resource.
async fn settings(
    wire: &mut Wire,
    kind: i8,
    name: &str,
) -> Result<BTreeMap<String, (Option<String>, i8)>> {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let response = wire.call(&request, 4).await?;
    let described = response
        .results
        .first()
        .context("no result in the response")?;
    ensure!(described.error_code == 0, "{described:?}");
    let settings = described.configs.iter().map(|config| {
        let value = config.value.as_ref().map(ToString::to_string);
        (config.name.to_string(), (value, config.config_source))
    });
    Ok(settings.collect())
}

/// Waits until every broker has applied a group config. The response to a change shows only that one
/// broker has.
pub(super) async fn wait_for_group_config(
    cluster: &Cluster,
    group: &str,
    name: &str,
    value: &str,
) -> Result<()> {
    for broker in &cluster.brokers {
        let what = format!("{name}={value} at broker {}", broker.id);
        wait::until(&what, RECOVERY_TIMEOUT, async || {
            let mut wire = Wire::connect(broker.kafka).await?;
            let found = settings(&mut wire, GROUP_RESOURCE, group).await?;
            let found = found.get(name).and_then(|(found, _)| found.as_deref());
            Ok((found == Some(value)).then_some(()))
        })
        .await?;
    }
    Ok(())
}

/// MirrorMaker 2 sends a deletion for each config that has its default value at the source, whether
/// or not Tidelog knows it.
#[tokio::test(flavor = "multi_thread")]
async fn deleting_an_unset_config_is_a_no_op() -> Result<()> {
    let cluster = start(1).await?;
    topics::create(&cluster, "mirrored", 1, 1).await?;
    let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
    let resources = [
        (TOPIC_RESOURCE, "mirrored", "retention.ms", "1234567"),
        (BROKER_RESOURCE, "1", "log.retention.ms", "1234567"),
        (BROKER_RESOURCE, "", "log.retention.ms", "1234567"),
        (
            GROUP_RESOURCE,
            "readers",
            "consumer.session.timeout.ms",
            "50000",
        ),
    ];
    for (kind, resource, name, value) in resources {
        let changes = [
            ("no.such.config", DELETE, None),
            (name, SET, Some(value)),
            ("flush.ms", DELETE, None),
        ];
        let result = alter(&mut wire, kind, resource, &changes).await?;
        ensure!(result == (0, String::new()), "{resource}: {result:?}");
        let found = settings(&mut wire, kind, resource).await?;
        let found = found.get(name).and_then(|(value, _)| value.as_deref());
        ensure!(found == Some(value), "{resource}: {found:?}");
        // Setting an unknown config is still an error, and so is a missing value.
        let changes = [("no.such.config", SET, Some("1"))];
        let (error, message) = alter(&mut wire, kind, resource, &changes).await?;
        ensure!(error == code(ResponseError::InvalidConfig), "{message}");
        let (error, message) = alter(&mut wire, kind, resource, &[(name, SET, None)]).await?;
        ensure!(error == code(ResponseError::InvalidRequest), "{message}");
    }
    Ok(())
}

/// Topic configs that Terraform, Ansible and tools that copy Kafka topics send.
#[tokio::test(flavor = "multi_thread")]
async fn topics_accept_kafka_configs() -> Result<()> {
    let cluster = start(1).await?;
    let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
    let configs = [
        ("cleanup.policy", ""),
        ("compression.gzip.level", "9"),
        ("compression.lz4.level", "17"),
        ("compression.zstd.level", "-5"),
        ("local.retention.bytes", "-2"),
        ("local.retention.ms", "-2"),
        ("preallocate", "False"),
        ("remote.storage.enable", "FALSE"),
        ("unclean.leader.election.enable", "False"),
    ];
    let result = create(&mut wire, "copied", &configs).await?;
    ensure!(result == (0, String::new()), "{result:?}");
    let found = settings(&mut wire, TOPIC_RESOURCE, "copied").await?;
    for (name, value) in configs {
        let expected = Some((Some(value.to_lowercase()), 1));
        ensure!(found.get(name) == expected.as_ref(), "{name}: {found:?}");
    }
    let changes = [("preallocate", SET, Some("True"))];
    let result = alter(&mut wire, TOPIC_RESOURCE, "copied", &changes).await?;
    ensure!(result == (0, String::new()), "{result:?}");
    let found = settings(&mut wire, TOPIC_RESOURCE, "copied").await?;
    let preallocate = found.get("preallocate").context("preallocate")?;
    ensure!(preallocate.0.as_deref() == Some("true"), "{preallocate:?}");

    let remote = [("remote.storage.enable", "true")];
    let (error, message) = create(&mut wire, "remote", &remote).await?;
    ensure!(error == code(ResponseError::InvalidConfig));
    ensure!(
        message.contains("remote.log.storage.system.enable"),
        "{message}"
    );
    Ok(())
}

/// `kafka-transactions --broker-id` queries the given broker, whether or not it is the leader.
#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn every_replica_describes_its_producers() -> Result<()> {
    let cluster = start(3).await?;
    topics::create(&cluster, "orders", 1, 3).await?;
    let mut producer = TxnProducer::init(&cluster, "clerk", 60_000, false).await?;
    ensure!(producer.produce(&cluster, "orders", 0, &["a"]).await?.0 == 0);
    let topic = TopicRequest::default()
        .with_name(topic_name("orders"))
        .with_partition_indexes(vec![0]);
    let request = DescribeProducersRequest::default().with_topics(vec![topic]);
    for broker in &cluster.brokers {
        let mut wire = Wire::connect(broker.kafka).await?;
        // A follower may receive the record shortly after its leader.
        let start_offset = wait::until("the open transaction", RECOVERY_TIMEOUT, async || {
            let response = wire.call(&request, 0).await?;
            let partition = response.topics.first().and_then(|t| t.partitions.first());
            let partition = partition.context("no partition in the response")?;
            ensure!(partition.error_code == 0, "{partition:?}");
            let producers = partition.active_producers.iter();
            let mut own = producers.filter(|p| p.producer_id.0 == producer.producer_id);
            Ok(own.next().map(|p| p.current_txn_start_offset))
        });
        let start_offset = start_offset.await?;
        ensure!(start_offset == 0, "broker {}: {start_offset}", broker.id);
    }
    Ok(())
}

/// The config changes of `kafka-reassign-partitions --execute --throttle` before a reassignment,
/// and of `--verify` after it.
#[tokio::test(flavor = "multi_thread")]
async fn a_reassignment_with_kafka_throttles_completes() -> Result<()> {
    let cluster = start(2).await?;
    topics::create(&cluster, "heavy", 1, 2).await?;
    let mut throttles = vec![(
        TOPIC_RESOURCE,
        "heavy",
        "leader.replication.throttled.replicas",
        "follower.replication.throttled.replicas",
        "0:1,0:2",
    )];
    for broker in ["1", "2"] {
        throttles.push((
            BROKER_RESOURCE,
            broker,
            "leader.replication.throttled.rate",
            "follower.replication.throttled.rate",
            "1000000",
        ));
    }
    for (kind, resource, leader, follower, value) in &throttles {
        let broker = if *resource == "2" { 2 } else { 1 };
        let mut wire = Wire::connect(cluster.broker(broker).kafka).await?;
        let changes = [(*leader, SET, Some(*value)), (*follower, SET, Some(*value))];
        let result = alter(&mut wire, *kind, resource, &changes).await?;
        ensure!(result == (0, String::new()), "{resource}: {result:?}");
        let found = settings(&mut wire, *kind, resource).await?;
        for name in [leader, follower] {
            let found = found.get(*name).and_then(|(value, _)| value.as_deref());
            ensure!(found == Some(*value), "{resource}, {name}: {found:?}");
        }
    }
    let codes = reassign_topic(&cluster, 1, "heavy", &[(0, Some(vec![2]))]).await?;
    ensure!(codes == [0], "{codes:?}");
    wait::until("the reassignment completes", RECOVERY_TIMEOUT, async || {
        Ok(list_reassignments(&cluster, 1)
            .await?
            .is_empty()
            .then_some(()))
    })
    .await?;
    let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
    for (kind, resource, leader, follower, _) in &throttles {
        let changes = [(*leader, DELETE, None), (*follower, DELETE, None)];
        let result = alter(&mut wire, *kind, resource, &changes).await?;
        ensure!(result == (0, String::new()), "{resource}: {result:?}");
    }
    let found = settings(&mut wire, BROKER_RESOURCE, "1").await?;
    ensure!(!found.contains_key("leader.replication.throttled.rate"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn new_topics_use_the_dynamic_num_partitions() -> Result<()> {
    let cluster = start(1).await?;
    let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
    for (resource, count) in [("", "3"), ("1", "5")] {
        let changes = [("num.partitions", SET, Some(count))];
        let result = alter(&mut wire, BROKER_RESOURCE, resource, &changes).await?;
        ensure!(result == (0, String::new()), "{result:?}");
        let name = format!("of-{count}");
        let result = create(&mut wire, &name, &[]).await?;
        ensure!(result == (0, String::new()), "{result:?}");
        let leaders = topics::leaders(&cluster, 1, &name).await?;
        ensure!(leaders.len().to_string() == count, "{leaders:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn min_compaction_lag_cannot_exceed_max_compaction_lag() -> Result<()> {
    const MIN: &str = "min.compaction.lag.ms";
    const MAX: &str = "max.compaction.lag.ms";
    const CONFLICT_MESSAGE: &str =
        "conflict topic config setting min.compaction.lag.ms (10) > max.compaction.lag.ms (5)";
    let cluster = start(1).await?;
    let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
    let rejected = (
        code(ResponseError::InvalidConfig),
        CONFLICT_MESSAGE.to_owned(),
    );
    let result = create(&mut wire, "late", &[(MIN, "10"), (MAX, "5")]).await?;
    ensure!(result == rejected, "{result:?}");
    let result = create(&mut wire, "late", &[(MIN, "10")]).await?;
    ensure!(result.0 == 0, "{result:?}");
    let result = alter(&mut wire, TOPIC_RESOURCE, "late", &[(MAX, SET, Some("5"))]).await?;
    ensure!(result == rejected, "{result:?}");
    let changes = [(MAX, SET, Some("5")), (MIN, DELETE, None)];
    let result = alter(&mut wire, TOPIC_RESOURCE, "late", &changes).await?;
    ensure!(result.0 == 0, "{result:?}");

    let (min, max) = (
        "log.cleaner.min.compaction.lag.ms",
        "log.cleaner.max.compaction.lag.ms",
    );
    let result = alter(&mut wire, BROKER_RESOURCE, "", &[(min, SET, Some("10"))]).await?;
    ensure!(result.0 == 0, "{result:?}");
    for resource in ["", "1"] {
        let result = alter(
            &mut wire,
            BROKER_RESOURCE,
            resource,
            &[(max, SET, Some("5"))],
        )
        .await?;
        ensure!(result == rejected, "{result:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_setting_in_coarser_units_leaves_the_finer_ones_empty() -> Result<()> {
    let options = ClusterOptions {
        brokers: 1,
        settings: vec![
            ("log.retention.hours".to_owned(), "2".to_owned()),
            ("log.roll.ms".to_owned(), "5000".to_owned()),
        ],
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start_with(options).await?;
    topics::create(&cluster, "short", 1, 1).await?;
    let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
    let found = settings(&mut wire, BROKER_RESOURCE, "1").await?;
    for (name, value, source) in [
        ("log.retention.ms", None, 4),
        ("log.retention.minutes", None, 4),
        ("log.retention.hours", Some("2"), 4),
        ("log.roll.ms", Some("5000"), 4),
        ("log.roll.hours", Some("168"), 5),
        ("log.roll.jitter.ms", None, 5),
    ] {
        let expected = Some((value.map(str::to_owned), source));
        ensure!(found.get(name) == expected.as_ref(), "{name}: {found:?}");
    }
    let found = settings(&mut wire, TOPIC_RESOURCE, "short").await?;
    let retention = found.get("retention.ms").context("retention.ms")?;
    ensure!(
        *retention == (Some("7200000".to_owned()), 4),
        "{retention:?}"
    );
    Ok(())
}

/// Without an authorizer, Kafka reports all operations as authorized.
#[tokio::test(flavor = "multi_thread")]
async fn all_operations_are_authorized_without_an_authorizer() -> Result<()> {
    const NOT_REQUESTED: i32 = i32::MIN;
    // Read, Write, Create, Delete, Alter, Describe, DescribeConfigs and AlterConfigs.
    const TOPIC_OPERATIONS: i32 = 0b1101_1111_1000;
    const GROUP_OPERATIONS: i32 = 0b1101_0100_1000;
    const CLUSTER_OPERATIONS: i32 = 0b1_1111_1010_0000;
    let cluster = start(1).await?;
    topics::create(&cluster, "open", 1, 1).await?;
    let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
    let expected = |requested, all| if requested { all } else { NOT_REQUESTED };
    // The first FindCoordinator request creates the offsets topic.
    let find = FindCoordinatorRequest::default().with_coordinator_keys(vec![text("nobody")]);
    wire.call(&find, 4).await?;
    for requested in [false, true] {
        let topic_operations = expected(requested, TOPIC_OPERATIONS);
        let cluster_operations = expected(requested, CLUSTER_OPERATIONS);
        let request = MetadataRequest::default()
            .with_topics(None)
            .with_include_topic_authorized_operations(requested);
        for version in [8, 13] {
            let request = request
                .clone()
                .with_include_cluster_authorized_operations(requested && version == 8);
            let response = wire.call(&request, version).await?;
            let topic = response
                .topics
                .first()
                .context("no topic in the response")?;
            ensure!(
                topic.topic_authorized_operations == topic_operations,
                "{topic:?}"
            );
            let found = response.cluster_authorized_operations;
            ensure!(version == 13 || found == cluster_operations, "{response:?}");
        }
        let request = DescribeClusterRequest::default()
            .with_endpoint_type(1)
            .with_include_cluster_authorized_operations(requested);
        let response = wire.call(&request, 2).await?;
        let found = response.cluster_authorized_operations;
        ensure!(found == cluster_operations, "{response:?}");
        let request = DescribeGroupsRequest::default()
            .with_groups(vec![GroupId(text("nobody"))])
            .with_include_authorized_operations(requested);
        // Before version 6, an unknown group is reported as `Dead` without an error.
        wait::until("the group's coordinator", RECOVERY_TIMEOUT, async || {
            let response = wire.call(&request, 5).await?;
            let group = response
                .groups
                .first()
                .context("no group in the response")?;
            let found = group.authorized_operations;
            ensure!(group.error_code != 0 || found == expected(requested, GROUP_OPERATIONS));
            Ok((group.error_code == 0).then_some(()))
        })
        .await?;
        let request = ConsumerGroupDescribeRequest::default()
            .with_group_ids(vec![GroupId(text("nobody"))])
            .with_include_authorized_operations(requested);
        let response = wire.call(&request, 1).await?;
        let group = response
            .groups
            .first()
            .context("no group in the response")?;
        ensure!(group.error_code != 0 && group.authorized_operations == NOT_REQUESTED);
    }
    let request = DescribeTopicPartitionsRequest::default().with_response_partition_limit(10);
    let response = wire.call(&request, 0).await?;
    let topic = response
        .topics
        .first()
        .context("no topic in the response")?;
    ensure!(
        topic.topic_authorized_operations == TOPIC_OPERATIONS,
        "{topic:?}"
    );
    Ok(())
}

/// Some clients treat any non-null message as an error.
#[tokio::test(flavor = "multi_thread")]
async fn success_has_no_message() -> Result<()> {
    let cluster = start(1).await?;
    let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
    let topic = CreatableTopic::default()
        .with_name(topic_name("quiet"))
        .with_num_partitions(1)
        .with_replication_factor(1);
    let request = CreateTopicsRequest::default()
        .with_timeout_ms(10_000)
        .with_topics(vec![topic]);
    let response = wire.call(&request, 7).await?;
    let topic = response
        .topics
        .first()
        .context("no topic in the response")?;
    ensure!(
        topic.error_code == 0 && topic.error_message.is_none(),
        "{topic:?}"
    );

    let partition = ReassignablePartition::default().with_replicas(Some(vec![1.into()]));
    let topic = ReassignableTopic::default()
        .with_name(topic_name("quiet"))
        .with_partitions(vec![partition]);
    let request = AlterPartitionReassignmentsRequest::default()
        .with_timeout_ms(10_000)
        .with_topics(vec![topic]);
    let response = wire.call(&request, 1).await?;
    let partitions = response.responses.iter().flat_map(|t| &t.partitions);
    let mut messages = partitions.map(|p| &p.error_message);
    ensure!(messages.all(Option::is_none), "{response:?}");
    ensure!(response.error_message.is_none(), "{response:?}");
    let request = ListPartitionReassignmentsRequest::default().with_timeout_ms(10_000);
    let response = wire.call(&request, 0).await?;
    ensure!(response.error_message.is_none(), "{response:?}");
    Ok(())
}

/// DescribeQuorum uses this name for the metadata log.
#[tokio::test(flavor = "multi_thread")]
async fn the_metadata_topic_name_is_reserved() -> Result<()> {
    const NAME: &str = "__cluster_metadata";
    let cluster = start(1).await?;
    let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
    let (error, message) = create(&mut wire, NAME, &[]).await?;
    ensure!(error == code(ResponseError::InvalidRequest), "{message}");
    ensure!(message == "Creation of internal topic __cluster_metadata is prohibited.");
    // Auto-creation does not create it either.
    let requested = MetadataRequestTopic::default().with_name(Some(topic_name(NAME)));
    let request = MetadataRequest::default()
        .with_topics(Some(vec![requested]))
        .with_allow_auto_topic_creation(true);
    let response = wire.call(&request, 12).await?;
    let topic = response
        .topics
        .first()
        .context("no topic in the response")?;
    ensure!(topic.error_code == code(ResponseError::UnknownTopicOrPartition));
    Ok(())
}

/// `kafka-configs --entity-type broker-loggers` changes log levels at run time.
#[tokio::test(flavor = "multi_thread")]
async fn log_levels_are_described_and_altered() -> Result<()> {
    const LOGGER: &str = "tidelog_broker_kafka";
    let cluster = start(1).await?;
    let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
    let found = settings(&mut wire, LOGGERS_RESOURCE, "1").await?;
    let level = |level_name: &str| Some((Some(level_name.to_owned()), 6));
    ensure!(found.get("root").cloned() == level("INFO"), "{found:?}");
    ensure!(found.get(LOGGER).cloned() == level("INFO"), "{found:?}");

    let changes = [(LOGGER, SET, Some("DEBUG"))];
    let result = alter(&mut wire, LOGGERS_RESOURCE, "1", &changes).await?;
    ensure!(result == (0, String::new()), "{result:?}");
    let found = settings(&mut wire, LOGGERS_RESOURCE, "1").await?;
    ensure!(found.get(LOGGER).cloned() == level("DEBUG"), "{found:?}");
    let broker = cluster.broker(1);
    ensure!(!broker.log_of_all_runs()?.contains("trailing bytes"));
    // The broker tolerates trailing bytes after a request.
    let (_, body) = wire.encode(&MetadataRequest::default(), 12)?;
    wire.send_frame(&[&body[..], &[0; 3]].concat()).await?;
    wire.receive_frame().await?.context("no response")?;
    broker.wait_for_log("trailing bytes").await?;

    let changes = [(LOGGER, DELETE, None)];
    let result = alter(&mut wire, LOGGERS_RESOURCE, "1", &changes).await?;
    ensure!(result == (0, String::new()), "{result:?}");
    let found = settings(&mut wire, LOGGERS_RESOURCE, "1").await?;
    ensure!(found.get(LOGGER).cloned() == level("INFO"), "{found:?}");

    let invalid = code(ResponseError::InvalidConfig);
    for (logger, level_name, error) in [
        ("kafka.server.KafkaApis", Some("DEBUG"), invalid),
        ("root", Some("LOUD"), invalid),
        ("root", None, code(ResponseError::InvalidRequest)),
    ] {
        let operation = if level_name.is_some() { SET } else { DELETE };
        let changes = [(logger, operation, level_name)];
        let result = alter(&mut wire, LOGGERS_RESOURCE, "1", &changes).await?;
        ensure!(result.0 == error, "{logger}: {result:?}");
    }
    let (error, _) = alter(&mut wire, LOGGERS_RESOURCE, "2", &[]).await?;
    ensure!(error == code(ResponseError::InvalidRequest));
    Ok(())
}

/// Configs that Kafka brokers can change dynamically.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn dynamic_broker_configs_take_effect_immediately() -> Result<()> {
    let cluster = start(1).await?;
    let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
    let configs = [
        ("background.threads", "20"),
        ("log.cleaner.threads", "2"),
        ("max.connections.per.ip", "1000"),
        ("max.connections.per.ip.overrides", "127.0.0.1:1"),
        ("num.io.threads", "16"),
        ("producer.id.expiration.ms", "3600000"),
        ("transaction.partition.verification.enable", "false"),
        ("unclean.leader.election.enable", "false"),
    ];
    let changes = configs.map(|(name, value)| (name, SET, Some(value)));
    let result = alter(&mut wire, BROKER_RESOURCE, "1", &changes).await?;
    ensure!(result == (0, String::new()), "{result:?}");
    let found = settings(&mut wire, BROKER_RESOURCE, "1").await?;
    for (name, value) in configs {
        let expected = Some((Some(value.to_owned()), 2));
        ensure!(found.get(name) == expected.as_ref(), "{name}: {found:?}");
    }

    let threads = cluster
        .broker(1)
        .pid()
        .context("the broker is not running")?;
    let threads = format!("/proc/{threads}/task");
    wait::until("two cleaners", RECOVERY_TIMEOUT, async || {
        let tasks = std::fs::read_dir(&threads)?.filter_map(Result::ok);
        // A thread may have exited in the meantime.
        let names = tasks.filter_map(|t| std::fs::read_to_string(t.path().join("comm")).ok());
        let cleaners = names.filter(|name| name.starts_with("cleaner-"));
        Ok((cleaners.count() == 2).then_some(()))
    })
    .await?;

    // This connection is the only one allowed: the next one is closed before it is served.
    let mut second = tokio::net::TcpStream::connect(cluster.broker(1).kafka).await?;
    ensure!(second.read(&mut [0]).await.is_ok_and(|bytes| bytes == 0));
    let changes = [("max.connections.per.ip.overrides", DELETE, None)];
    let result = alter(&mut wire, BROKER_RESOURCE, "1", &changes).await?;
    ensure!(result == (0, String::new()), "{result:?}");
    let mut second = Wire::connect(cluster.broker(1).kafka).await?;
    settings(&mut second, BROKER_RESOURCE, "1").await?;
    Ok(())
}
