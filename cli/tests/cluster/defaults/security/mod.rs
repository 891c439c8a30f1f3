//! A cluster that authenticates its clients has no side door, and enforces what it accepts.

#![cfg(all(
    feature = "amqp",
    feature = "console",
    feature = "mqtt",
    feature = "pubsub",
    feature = "redis",
    feature = "registry",
    feature = "rest",
    feature = "sqs",
    feature = "stomp"
))]

mod names;
#[cfg(target_os = "linux")]
mod ports;
mod refusals;
mod restrictions;

use crate::RECOVERY_TIMEOUT;
use anyhow::{Context, Result};
use std::net::SocketAddr;
use tidelog_tests::{BrokerId, Cluster, ClusterOptions};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

const AUTHORIZER: (&str, &str) = (
    "authorizer.class.name",
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
);
/// The header of a reverse proxy.
const PROXIED: &str = "X-Forwarded-For: 198.51.100.7\r\n";

async fn cluster(brokers: BrokerId, settings: &[(&str, &str)]) -> Result<Cluster> {
    let quoted = |(name, value): &(&str, &str)| ((*name).to_owned(), format!("'{value}'"));
    Cluster::start_with(ClusterOptions {
        brokers,
        settings: settings.iter().map(quoted).collect(),
        ..ClusterOptions::default()
    })
    .await
}

/// Runs a command of the binary, whose arguments have no spaces.
fn run(cluster: &Cluster, command: &str) -> Result<String> {
    cluster.command(&Vec::from_iter(command.split(' ')))
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

/// Sends a request, and reads until the response has one of `ends` or the connection is closed.
async fn exchange(address: SocketAddr, request: &[u8], ends: &[&[u8]]) -> Result<Vec<u8>> {
    let (mut stream, mut response) = (TcpStream::connect(address).await?, Vec::new());
    stream.write_all(request).await?;
    let read = async {
        while !ends.iter().any(|end| contains(&response, end))
            && stream
                .read_buf(&mut response)
                .await
                .is_ok_and(|count| count > 0)
        {}
    };
    let read = tokio::time::timeout(RECOVERY_TIMEOUT, read).await;
    read.with_context(|| format!("{address} sent {:?}", String::from_utf8_lossy(&response)))?;
    Ok(response)
}

/// Returns the whole response to a GET with these further header lines.
async fn get(address: SocketAddr, path: &str, headers: &str) -> Result<String> {
    let request =
        format!("GET {path} HTTP/1.1\r\nHost: {address}\r\n{headers}Connection: close\r\n\r\n");
    let response = exchange(address, request.as_bytes(), &[]).await?;
    Ok(String::from_utf8_lossy(&response).into_owned())
}

fn is_ok(response: &str) -> bool {
    response.starts_with("HTTP/1.1 200")
}

/// A request to open a WebSocket, with these further header lines.
fn upgrade(address: SocketAddr, headers: &str) -> Vec<u8> {
    let request = format!(
        "GET / HTTP/1.1\r\nHost: {address}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n{headers}\
         Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\r\n"
    );
    request.into_bytes()
}
