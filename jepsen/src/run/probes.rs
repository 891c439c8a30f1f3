//! Asks every broker several times per second whether it leads each partition, so that the report
//! can say what a partition was waiting for during a [stall](super::stalls).
//!
//! A probe asks for the latest offset, which a leader returns only if a majority confirms it. It
//! has no backoff and a short timeout, so it notices a leader sooner than a producer does.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{BrokerId, ListOffsetsRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use tidelog_client::{Admin, ClientConfig};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::nemesis::Nemesis;
use super::recorder::{Answer, Recorder};
use super::wire;

const VERSION: i16 = 4;
const LATEST: i64 = -1;
const INTERVAL: Duration = Duration::from_millis(200);
const REPLICAS_INTERVAL: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(1);

/// Probes the partitions of `topic`, and follows their replicas, until the result is dropped.
#[must_use]
pub fn start(nemesis: &Nemesis, topic: &'static str, partitions: i32) -> JoinSet<()> {
    let mut probes = JoinSet::new();
    let recorder = &nemesis.recorder;
    probes.spawn(follow_replicas(
        nemesis.run.client(),
        topic,
        Arc::clone(recorder),
    ));
    for process in &nemesis.brokers {
        let broker = process.id;
        for partition in 0..partitions {
            let (address, recorder) = (process.address.clone(), Arc::clone(recorder));
            let request = request(topic, partition);
            probes.spawn(async move {
                let (mut connection, mut last) = (None, None);
                loop {
                    let answer = probe(&address, &mut connection, &request).await;
                    if last.replace(answer) != Some(answer) {
                        recorder.probe(broker, partition, answer);
                    }
                    sleep(INTERVAL).await;
                }
            });
        }
    }
    probes
}

async fn follow_replicas(config: ClientConfig, topic: &'static str, recorder: Arc<Recorder>) {
    loop {
        let described = async {
            Admin::new(config.clone())
                .await?
                .describe_topic(topic)
                .await
        };
        if let Ok(Ok(described)) = timeout(TIMEOUT, described).await {
            for partition in &described.partitions {
                recorder.place(partition.index, partition.replicas.clone());
            }
        }
        sleep(REPLICAS_INTERVAL).await;
    }
}

fn request(topic: &'static str, partition: i32) -> ListOffsetsRequest {
    let partition = ListOffsetsPartition::default()
        .with_partition_index(partition)
        .with_timestamp(LATEST);
    let topic = ListOffsetsTopic::default()
        .with_name(TopicName(StrBytes::from_static_str(topic)))
        .with_partitions(vec![partition]);
    ListOffsetsRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_topics(vec![topic])
}

async fn probe(
    address: &str,
    connection: &mut Option<TcpStream>,
    request: &ListOffsetsRequest,
) -> Answer {
    let is_refusal = |error: &io::Error| error.kind() == ErrorKind::ConnectionRefused;
    match timeout(TIMEOUT, is_leader(address, connection, request)).await {
        Ok(Ok(true)) => Answer::Leader,
        Ok(Ok(false)) => Answer::NoLeader,
        Ok(Err(error)) if error.downcast_ref().is_some_and(is_refusal) => Answer::Refused,
        Ok(Err(_)) | Err(_) => Answer::Silent,
    }
}

/// The connection is kept only if the broker has responded.
async fn is_leader(
    address: &str,
    connection: &mut Option<TcpStream>,
    request: &ListOffsetsRequest,
) -> Result<bool> {
    let mut stream = match connection.take() {
        Some(stream) => stream,
        None => TcpStream::connect(address).await?,
    };
    stream.write_all(&wire::frame(request, VERSION, 0)?).await?;
    let response = wire::read_response::<ListOffsetsRequest>(&mut stream, VERSION, 0).await?;
    *connection = Some(stream);
    let topic = response.topics.first();
    let partition = topic.and_then(|topic| topic.partitions.first());
    Ok(partition.context("the response is empty")?.error_code == 0)
}
