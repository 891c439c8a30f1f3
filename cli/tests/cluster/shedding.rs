//! A broker that does not hear from its peers sheds the clients that it cannot serve, and serves the
//! others. `tests/availability` cuts a real network, and checks that the clients find the majority.

use crate::RECOVERY_TIMEOUT;
use crate::share_fetch::member::topic_id;
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{
    CreateTopicsRequest, FetchRequest, FindCoordinatorRequest, GroupId, HeartbeatRequest,
    MetadataRequest, ShareFetchRequest, share_fetch_request,
};
use serde_json::Value;
use std::net::SocketAddr;
use tidelog_tests::broker::{BrokerId, http_get, http_status};
use tidelog_tests::produce::{batch, produce};
use tidelog_tests::read::{fetch, topic_name};
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, ClusterOptions, dev, topics, wait};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

const REPLICATED: &str = "replicated";
const SINGLE: &str = "single";
const METADATA_VERSION: i16 = 9;

fn all_topics() -> MetadataRequest {
    MetadataRequest::default().with_topics(None)
}

async fn append(wire: &mut Wire, topic: &str) -> Result<i16> {
    let batch = batch([Bytes::from_static(b"kept")])?;
    Ok(produce(wire, topic, 0, batch).await?.error_code)
}

async fn has_records(wire: &mut Wire) -> Result<bool> {
    let data = fetch(wire, REPLICATED, 0, 0).await?;
    Ok(data.records.is_some_and(|records| !records.is_empty()))
}

/// Opens a connection, sends a request, and reads the start of the response.
async fn open(address: SocketAddr, request: &str, expected: &str) -> Result<TcpStream> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(request.as_bytes()).await?;
    let mut response = vec![0; expected.len()];
    stream.read_exact(&mut response).await?;
    ensure!(response == expected.as_bytes(), "{response:?}");
    Ok(stream)
}

/// Broker 1 leads both topics, each of which has a record.
async fn start() -> Result<Cluster> {
    let cluster = Cluster::start_with(ClusterOptions {
        listeners: &["redis.listeners"],
        settings: vec![("rest.enable".into(), "true".into())],
        ..ClusterOptions::default()
    })
    .await?;
    let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
    for (topic, replicas) in [(REPLICATED, 3), (SINGLE, 1)] {
        let replicas = (1..=replicas).map(|id: BrokerId| id.into()).collect();
        let assignment = CreatableReplicaAssignment::default().with_broker_ids(replicas);
        let new = CreatableTopic::default()
            .with_name(topic_name(topic))
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_assignments(vec![assignment]);
        wire.call(&CreateTopicsRequest::default().with_topics(vec![new]), 7)
            .await?;
        wait::until("broker 1 leads", RECOVERY_TIMEOUT, async || {
            Ok((append(&mut wire, topic).await? == 0).then_some(()))
        })
        .await?;
    }
    Ok(cluster)
}

/// The first request of a worker, which finds no job.
async fn share_fetch(wire: &mut Wire) -> Result<ShareFetchRequest> {
    let topic = share_fetch_request::FetchTopic::default()
        .with_topic_id(topic_id(wire, REPLICATED).await?)
        .with_partitions(vec![share_fetch_request::FetchPartition::default()]);
    Ok(ShareFetchRequest::default()
        .with_group_id(Some(GroupId("workers".into())))
        .with_member_id(Some("AAAAAAAAAAAAAAAAAAAAAg".into()))
        .with_max_wait_ms(100)
        .with_max_records(1)
        .with_topics(vec![topic]))
}

async fn share_errors(wire: &mut Wire, request: &ShareFetchRequest) -> Result<Vec<i16>> {
    let topics = wire.call(request, 1).await?.responses;
    Ok(topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .map(|p| p.error_code)
        .collect())
}

/// The standard output of a command, whether or not it succeeds.
fn output(cluster: &Cluster, command: &str) -> Result<Vec<u8>> {
    let line = format!("{command} --bootstrap {}", cluster.broker(1).kafka);
    Ok(dev::run(&Vec::from_iter(line.split(' ')))?.stdout)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn kafka_clients_stay_only_while_they_are_served() -> Result<()> {
    let cluster = start().await?;
    let connect = || Wire::connect(cluster.broker(1).kafka);
    let (mut served, mut earlier) = (connect().await?, connect().await?);
    let (mut worker, mut share_fetch) = (connect().await?, share_fetch(&mut served).await?);
    wait::until("the queue is served", RECOVERY_TIMEOUT, async || {
        Ok((share_errors(&mut worker, &share_fetch).await? == [0]).then_some(()))
    })
    .await?;
    let mut number = 0;
    let find = wait::until("a group of broker 1", RECOVERY_TIMEOUT, async || {
        number += 1;
        let find = FindCoordinatorRequest::default().with_key(format!("group-{number}").into());
        Ok((earlier.call(&find, 3).await?.node_id.0 == 1).then_some(find))
    })
    .await?;
    cluster.brokers[1..].iter().try_for_each(|b| b.pause())?;
    wait::until("the broker sheds clients", RECOVERY_TIMEOUT, async || {
        let (_, text) = http_get(cluster.broker(1).http, "/readyz").await?;
        Ok(text.contains("shedding clients").then_some(()))
    })
    .await?;
    ensure!(earlier.call(&all_topics(), METADATA_VERSION).await.is_err());
    share_fetch.share_session_epoch = 1;
    let errors = share_errors(&mut worker, &share_fetch).await?;
    ensure!(
        errors == [ResponseError::NotLeaderOrFollower.code()],
        "{errors:?}"
    );

    let not_leader = ResponseError::NotLeaderOrFollower.code();
    let mut producer = wait::until("a write is rejected", RECOVERY_TIMEOUT, async || {
        let mut producer = connect().await?;
        let code = append(&mut producer, REPLICATED).await?;
        Ok((code == not_leader).then_some(producer))
    })
    .await?;
    ensure!(producer.receive_frame().await?.is_none());

    let mut reader = connect().await?;
    reader.call(&all_topics(), METADATA_VERSION).await?;
    ensure!(has_records(&mut reader).await?);
    let (mut new, mut member) = (connect().await?, connect().await?);
    let metadata = new.call(&all_topics(), METADATA_VERSION).await?;
    ensure!(metadata.brokers.len() == 3 && metadata.controller_id.0 == -1);
    let heartbeat = HeartbeatRequest::default().with_group_id(GroupId(find.key.clone()));
    let code = member.call(&heartbeat, 4).await?.error_code;
    ensure!(code == ResponseError::NotCoordinator.code(), "error {code}");
    ensure!(member.call(&find, 3).await?.node_id.0 == -1);
    ensure!(new.receive_frame().await?.is_none());
    ensure!(member.receive_frame().await?.is_none());
    ensure!(has_records(&mut reader).await?);
    ensure!(append(&mut served, SINGLE).await? == 0);

    let status: Value = serde_json::from_slice(&output(&cluster, "cluster status --json")?)?;
    ensure!(status["controller"].is_null(), "{status}");
    ensure!(status["brokers"][1]["id"] == 2 && status["brokers"][1]["address"].is_null());
    ensure!(
        output(
            &cluster,
            "consume replicated --follow --offset earliest -n 1"
        )? == b"kept\n"
    );
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn waiting_clients_of_all_protocols_are_shed_until_the_peers_return() -> Result<()> {
    let cluster = start().await?;
    let broker = cluster.broker(1);
    let redis = broker.listener("redis.listeners")?;
    let ping = || open(redis, "*1\r\n$4\r\nPING\r\n", "+PONG");
    let events =
        "GET /topics/replicated/events HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n";
    let streams = [
        ping().await?,
        open(broker.http, events, "HTTP/1.1 200").await?,
    ];
    let mut poller = Wire::connect(broker.kafka).await?;
    let (_, frame) = poller.encode(&endless_poll(), 4)?;
    poller.send_frame(&frame).await?;

    cluster.brokers[1..].iter().try_for_each(|b| b.pause())?;
    ensure!(poller.receive_frame().await?.is_none());
    for mut stream in streams {
        timeout(RECOVERY_TIMEOUT, stream.read_to_end(&mut Vec::new())).await??;
    }
    ensure!(ping().await.is_err());
    wait::until("the survivor is read", RECOVERY_TIMEOUT, async || {
        let path = "/topics/replicated/partitions/0/records?offset=0";
        Ok((http_status(broker.http, path).await? == 200).then_some(()))
    })
    .await?;
    for path in [
        "/topics/unknown",
        "/topics/single/events",
        "/topics/single/partitions/0/records?offset=1",
    ] {
        ensure!(http_status(broker.http, path).await? == 503, "{path}");
    }

    cluster.broker(2).resume()?;
    wait::until("the broker serves again", RECOVERY_TIMEOUT, async || {
        ping().await?;
        Ok((http_status(broker.http, "/topics/unknown").await? == 404).then_some(()))
    })
    .await
}

/// A fetch that waits for more bytes than the partition has.
fn endless_poll() -> FetchRequest {
    let partition = FetchPartition::default().with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default()
        .with_topic(topic_name(REPLICATED))
        .with_partitions(vec![partition]);
    FetchRequest::default()
        .with_max_wait_ms(i32::MAX)
        .with_min_bytes(1 << 20)
        .with_topics(vec![topic])
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_broker_names_no_outdated_leader() -> Result<()> {
    const PAUSED: BrokerId = 1;
    let cluster = start().await?;
    // Each request races with the announcement of the new leader.
    let mut wires = Vec::new();
    for _ in 0..20 {
        let mut wire = Wire::connect(cluster.broker(PAUSED).kafka).await?;
        wire.call(&all_topics(), METADATA_VERSION).await?;
        wires.push(wire);
    }
    cluster.broker(PAUSED).pause()?;
    let epoch = wait::until("a new leader", RECOVERY_TIMEOUT, async || {
        let metadata = topics::metadata(&cluster, 2, REPLICATED).await?;
        let partition = &metadata.topics[0].partitions[0];
        Ok((partition.leader_id.0 > PAUSED).then_some(partition.leader_epoch))
    })
    .await?;
    let (id, request) = wires[0].encode(&all_topics(), METADATA_VERSION)?;
    for wire in &mut wires {
        wire.send_frame(&request).await?;
    }
    cluster.broker(PAUSED).resume()?;
    for wire in &mut wires {
        let mut frame = wire.receive_frame().await?.context("no response")?;
        let topics = Wire::decode::<MetadataRequest>(&mut frame, METADATA_VERSION, id)?.topics;
        let topic = topics
            .iter()
            .find(|t| t.name == Some(topic_name(REPLICATED)));
        let partition = &topic.context("the topic")?.partitions[0];
        ensure!(
            partition.leader_id.0 < 0 || partition.leader_epoch >= epoch,
            "{partition:?}"
        );
    }
    Ok(())
}
