//! Every listener limits the number and the lifetime of its connections.

use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::MetadataRequest;
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit, setrlimit};
use tidelog_tests::Cluster;
use tidelog_tests::broker::{Broker, http_status};
use tidelog_tests::cluster::ClusterOptions;
use tidelog_tests::wire::Wire;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::RECOVERY_TIMEOUT;

const DESCRIPTORS: u64 = 1024;
const CONNECTIONS: usize = 1050;

/// Limits the broker's file descriptors and opens more connections than that to one of its ports.
/// Each connection sends one of `prefixes`, in rotation, and then stalls.
async fn flood(broker: &Broker, port: SocketAddr, prefixes: &[&[u8]]) -> Result<Vec<TcpStream>> {
    let mut own = getrlimit(Resource::Nofile);
    own.current = own.maximum;
    setrlimit(Resource::Nofile, own)?;
    let pid = broker
        .pid()
        .and_then(|pid| Pid::from_raw(pid.cast_signed()));
    let limit = Rlimit {
        current: Some(DESCRIPTORS),
        maximum: Some(DESCRIPTORS),
    };
    prlimit(Some(pid.context("a process")?), Resource::Nofile, limit)?;
    let mut streams = Vec::new();
    for prefix in prefixes.iter().cycle().take(CONNECTIONS) {
        let mut stream = TcpStream::connect(port).await?;
        // The broker may have closed the connection already.
        let _ = stream.write_all(prefix).await;
        streams.push(stream);
    }
    Ok(streams)
}

async fn serves_clients(broker: &Broker) -> Result<()> {
    let served = async {
        ensure!(http_status(broker.http, "/healthz").await? == 200);
        let mut client = Wire::connect(broker.kafka).await?;
        client.call(&MetadataRequest::default(), 12).await
    };
    timeout(RECOVERY_TIMEOUT, served).await??;
    let log = broker.log_of_all_runs()?;
    ensure!(!log.contains("Too many open files"), "{log}");
    Ok(())
}

async fn until_closed(streams: Vec<TcpStream>) -> Result<()> {
    for mut stream in streams {
        let _ = timeout(RECOVERY_TIMEOUT, stream.read_to_end(&mut Vec::new())).await?;
    }
    Ok(())
}

async fn start(brokers: i32, setting: &str, value: &str) -> Result<Cluster> {
    Cluster::start_with(ClusterOptions {
        brokers,
        settings: vec![(setting.to_owned(), value.to_owned())],
        ..ClusterOptions::default()
    })
    .await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn incomplete_http_requests_lock_out_no_client_and_time_out() -> Result<()> {
    let cluster = start(1, "http.connections.max.idle.ms", "10000").await?;
    let broker = cluster.broker(1);
    let streams = flood(broker, broker.http, &[b"GET /healthz HTTP/1.1\r\nHo"]).await?;
    serves_clients(broker).await?;
    until_closed(streams).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn peer_connections_without_a_hello_lock_out_no_broker_and_time_out() -> Result<()> {
    let mut cluster = start(2, "peer.suspicion.timeout.ms", "60000").await?;
    let first = cluster.broker(1);
    let http2 = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    let prefixes: [&[u8]; 4] = [b"TIDEBLK1", b"TIDE", b"PRI", http2];
    let streams = flood(first, first.peer, &prefixes).await?;
    serves_clients(first).await?;
    cluster.broker_mut(2).kill()?;
    cluster.restart(2).await?;

    // The connections of broker 2 are older than these, and outlast them.
    let broken_streams = || -> Result<usize> {
        let log = cluster.broker(2).log_of_all_runs()?;
        Ok(log.matches("peer stream: ").count())
    };
    let (first, before) = (cluster.broker(1), broken_streams()?);
    until_closed(flood(first, first.peer, &prefixes).await?).await?;
    until_closed(streams).await?;
    ensure!(
        broken_streams()? == before,
        "{}",
        cluster.broker(2).log_tail()
    );
    Ok(())
}
