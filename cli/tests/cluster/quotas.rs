//! Quotas throttle the clients that exceed them, and no others.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::produce_response::ProduceResponse;
use kafka_protocol::messages::{
    ApiVersionsRequest, BrokerId, CreateTopicsRequest, FetchRequest, FetchResponse, GroupId,
    HeartbeatRequest, MetadataRequest,
};
use tidelog_client::{Admin, Producer, ProducerConfig, QuotaEntity, QuotaName, Record};
use tidelog_tests::broker::http_get;
use tidelog_tests::client_suite::ground::client;
use tidelog_tests::produce::{PRODUCE_VERSION, batch, request};
use tidelog_tests::read::topic_name;
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, ClusterOptions, topics, wait};
use tokio::time::timeout;

use super::RECOVERY_TIMEOUT;
use super::tool_requests::{BROKER_RESOURCE, SET, alter};

/// The client ID of [`Wire`].
const WIRE: &str = "tidelog-tests";
const TOPIC: &str = "limited";
/// Batch size in bytes. At a quota of 1,000 bytes per second, one batch causes 20 s of throttling.
const BATCH_BYTES: usize = 30_000;

async fn start(settings: &[(&str, &str)]) -> Result<(Cluster, Admin)> {
    let settings = settings.iter();
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        settings: settings.map(|(n, v)| ((*n).into(), (*v).into())).collect(),
        ..ClusterOptions::default()
    })
    .await?;
    topics::create(&cluster, TOPIC, 1, 1).await?;
    let admin = Admin::new(client(&cluster.bootstrap())).await?;
    Ok((cluster, admin))
}

async fn set_quota(
    admin: &Admin,
    entity: &QuotaEntity,
    key: &str,
    quota_value: Option<f64>,
) -> Result<()> {
    let limits = [(key.to_owned(), quota_value)];
    Ok(admin.alter_quotas(entity, &limits, false).await?)
}

fn client_id(name: &str) -> QuotaEntity {
    QuotaEntity::default().with_client_id(QuotaName::Of(name.to_owned()))
}

async fn produce(broker_addr: SocketAddr) -> Result<(Wire, ProduceResponse)> {
    let mut wire = Wire::connect(broker_addr).await?;
    let records = batch([Bytes::from(vec![7; BATCH_BYTES])])?;
    let request = request(TOPIC, 0, records);
    let response = wire.call(&request, PRODUCE_VERSION).await?;
    let topic = response
        .responses
        .first()
        .context("no topic in the response")?;
    let partition = topic
        .partition_responses
        .first()
        .context("no partition in the response")?;
    ensure!(partition.error_code == 0, "{partition:?}");
    Ok((wire, response))
}

async fn fetch(broker_addr: SocketAddr) -> Result<FetchResponse> {
    let requested = FetchPartition::default()
        .with_current_leader_epoch(-1)
        .with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default().with_topic(topic_name(TOPIC));
    let request = FetchRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_max_wait_ms(1)
        .with_max_bytes(1 << 20)
        .with_session_epoch(-1)
        .with_topics(vec![topic.with_partitions(vec![requested])]);
    Wire::connect(broker_addr).await?.call(&request, 12).await
}

/// The broker stores the records of a producer that exceeds its quota, then mutes the connection
/// for the reported throttle time. The producer's heartbeats on another connection are unaffected.
async fn a_producer_is_throttled(broker_addr: SocketAddr, admin: &Admin) -> Result<()> {
    set_quota(admin, &client_id(WIRE), "producer_byte_rate", Some(1e3)).await?;
    let (mut muted, response) = produce(broker_addr).await?;
    let throttle_ms = response.throttle_time_ms;
    ensure!((15_000..=21_000).contains(&throttle_ms), "{throttle_ms} ms");

    let (_, next) = muted.encode(&ApiVersionsRequest::default(), 0)?;
    muted.send_frame(&next).await?;
    let mut other = Wire::connect(broker_addr).await?;
    let heartbeat = HeartbeatRequest::default().with_group_id(GroupId("none".into()));
    for _ in 0..5 {
        let response = other.call(&heartbeat, 4).await?;
        ensure!(response.throttle_time_ms == 0, "{response:?}");
    }
    let response = timeout(Duration::from_millis(100), muted.receive_frame()).await;
    ensure!(
        response.is_err(),
        "the broker read from a throttled connection: {response:?}"
    );
    Ok(())
}

/// A batch larger than the whole quota is still returned, because the consumer could otherwise
/// never advance. The next fetch is empty.
async fn a_fetch_is_throttled(broker_addr: SocketAddr, admin: &Admin) -> Result<()> {
    set_quota(admin, &client_id(WIRE), "consumer_byte_rate", Some(1e3)).await?;
    let first = fetch(broker_addr).await?;
    ensure!(first.throttle_time_ms > 0 && !first.responses.is_empty());
    let next = fetch(broker_addr).await?;
    ensure!(next.error_code == 0 && next.throttle_time_ms > first.throttle_time_ms);
    ensure!(next.responses.is_empty(), "{next:?}");
    Ok(())
}

/// A request may create any number of partitions while some quota remains. Later requests are
/// rejected or, in older versions, throttled.
async fn topic_creation_is_throttled(broker_addr: SocketAddr, admin: &Admin) -> Result<()> {
    let quota = "controller_mutation_rate";
    set_quota(admin, &client_id(WIRE), quota, Some(0.1)).await?;
    let exceeded = ResponseError::ThrottlingQuotaExceeded.code();
    for (name, partitions, version, expected, is_throttled) in [
        ("first", 3, 7, 0, false),
        ("second", 1, 7, exceeded, true),
        ("third", 1, 5, 0, true),
    ] {
        let topic = CreatableTopic::default()
            .with_name(topic_name(name))
            .with_num_partitions(partitions)
            .with_replication_factor(1);
        let request = CreateTopicsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(10_000);
        let response = Wire::connect(broker_addr)
            .await?
            .call(&request, version)
            .await?;
        let result = response
            .topics
            .first()
            .context("no topic in the response")?;
        ensure!(result.error_code == expected, "{result:?}");
        ensure!(
            (response.throttle_time_ms > 0) == is_throttled,
            "{response:?}"
        );
    }
    // Auto-creation through Metadata does not bypass the quota.
    let requested = MetadataRequestTopic::default().with_name(Some(topic_name("fourth")));
    let request = MetadataRequest::default()
        .with_topics(Some(vec![requested]))
        .with_allow_auto_topic_creation(true);
    let response = Wire::connect(broker_addr).await?.call(&request, 9).await?;
    let unknown = ResponseError::UnknownTopicOrPartition.code();
    ensure!(response.topics[0].error_code == unknown && response.throttle_time_ms > 0);
    Ok(())
}

/// A client that exceeds its request time quota is throttled for at most one second.
async fn request_time_is_throttled(broker_addr: SocketAddr, admin: &Admin) -> Result<()> {
    let quota = "request_percentage";
    set_quota(admin, &client_id(WIRE), quota, Some(1e-4)).await?;
    let request = ApiVersionsRequest::default()
        .with_client_software_name("test".into())
        .with_client_software_version("1".into());
    let throttle = wait::until("a throttled request", RECOVERY_TIMEOUT, async || {
        let response = Wire::connect(broker_addr).await?.call(&request, 3).await?;
        Ok((response.throttle_time_ms > 0).then_some(response.throttle_time_ms))
    });
    let throttle_ms = throttle.await?;
    ensure!(throttle_ms <= 1000, "{throttle_ms} ms");
    set_quota(admin, &client_id(WIRE), quota, None).await
}

/// The broker accepts ten seconds' worth of connections, and closes further ones.
async fn connections_are_closed(broker_addr: SocketAddr, admin: &Admin) -> Result<()> {
    let address = QuotaName::Of(broker_addr.ip().to_string());
    let entity = QuotaEntity::default().with_ip(address);
    let quota = "connection_creation_rate";
    set_quota(admin, &entity, quota, Some(1.0)).await?;
    let closed = wait::until("a connection to be closed", RECOVERY_TIMEOUT, async || {
        let mut wire = Wire::connect(broker_addr).await?;
        let (_, request) = wire.encode(&ApiVersionsRequest::default(), 0)?;
        // The connection may already be closed.
        let _ = wire.send_frame(&request).await;
        Ok(wire.receive_frame().await?.is_none().then_some(()))
    });
    closed.await?;
    set_quota(admin, &entity, quota, None).await?;
    let mut wire = Wire::connect(broker_addr).await?;
    wire.call(&ApiVersionsRequest::default(), 0).await?;
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn only_clients_over_their_quota_are_throttled() -> Result<()> {
    let (cluster, admin) = start(&[]).await?;
    let broker = cluster.broker(1);
    let broker_addr = broker.kafka;
    wait::until("the leader serves", RECOVERY_TIMEOUT, async || {
        Ok(produce(broker_addr).await.ok())
    })
    .await?;
    a_producer_is_throttled(broker_addr, &admin).await?;
    a_fetch_is_throttled(broker_addr, &admin).await?;
    topic_creation_is_throttled(broker_addr, &admin).await?;
    request_time_is_throttled(broker_addr, &admin).await?;
    let (_, metrics) = http_get(broker.http, "/metrics").await?;
    let quotas = [
        "producer_byte_rate",
        "consumer_byte_rate",
        "controller_mutation_rate",
    ];
    for quota in quotas {
        let series = format!(
            "tidelog_quota_throttle_seconds_total{{quota=\"{quota}\",client_id=\"{WIRE}\"}}"
        );
        ensure!(metrics.contains(&series), "{series} in:\n{metrics}");
    }

    for quota in quotas {
        set_quota(&admin, &client_id(WIRE), quota, None).await?;
    }
    let (_, response) = produce(broker_addr).await?;
    ensure!(response.throttle_time_ms == 0, "{response:?}");
    let response = fetch(broker_addr).await?;
    ensure!(response.throttle_time_ms == 0 && !response.responses.is_empty());
    connections_are_closed(broker_addr, &admin).await
}

/// Produces `kilobytes` records of 1 KB with client ID `name`, and returns the elapsed time.
async fn send(cluster: &Cluster, name: &str, kilobytes: usize) -> Result<Duration> {
    let client = client(&cluster.bootstrap()).with_client_id(name);
    let config = ProducerConfig::default().with_batch_bytes(50_000);
    let producer = Producer::new(client, config).await?;
    let started = Instant::now();
    let mut deliveries = Vec::new();
    for _ in 0..kilobytes {
        let record = Record::new(TOPIC, vec![b'x'; 1000]);
        deliveries.push(producer.send(record).await?);
    }
    for delivery in deliveries {
        delivery.await?;
    }
    Ok(started.elapsed())
}

/// Connections beyond the broker-wide rate limit are delayed, not closed.
async fn connections_are_delayed(broker_addr: SocketAddr) -> Result<()> {
    let quota_value = ("max.connection.creation.rate", SET, Some("1"));
    let response = alter(
        &mut Wire::connect(broker_addr).await?,
        BROKER_RESOURCE,
        "1",
        &[quota_value],
    )
    .await?;
    ensure!(response == (0, String::new()), "{response:?}");
    let started = Instant::now();
    for _ in 0..3 {
        let mut wire = Wire::connect(broker_addr).await?;
        wire.call(&ApiVersionsRequest::default(), 0).await?;
    }
    let took = started.elapsed();
    ensure!(took > Duration::from_millis(1500), "{took:?}");
    Ok(())
}

/// With two samples of one second each, a new client may burst one second's worth of its quota.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn produce_and_connection_rates_are_enforced() -> Result<()> {
    let (cluster, admin) = start(&[("quota.window.num", "2")]).await?;
    set_quota(&admin, &client_id("slow"), "producer_byte_rate", Some(1e6)).await?;
    let (slow, free) = tokio::join!(send(&cluster, "slow", 5000), send(&cluster, "free", 5000));
    let (slow, _) = (slow?, free?);
    ensure!(slow >= Duration::from_millis(3600), "{slow:?}");
    // A busy machine lengthens the transfers, but not the throttle times that the broker imposes.
    let (_, metrics) = http_get(cluster.broker(1).http, "/metrics").await?;
    let throttled_seconds = |client_id: &str| {
        let labels = format!("quota=\"producer_byte_rate\",client_id=\"{client_id}\"");
        let series = format!("tidelog_quota_throttle_seconds_total{{{labels}}} ");
        let value = metrics.lines().find_map(|line| line.strip_prefix(&series));
        value.map(str::parse::<f64>).transpose()
    };
    let throttled = throttled_seconds("slow")?.context("the slow client was never throttled")?;
    ensure!(throttled < 8.0, "throttled for {throttled} s");
    ensure!(throttled_seconds("free")?.is_none(), "{metrics}");
    connections_are_delayed(cluster.broker(1).kafka).await
}
