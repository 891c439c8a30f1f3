//! The request budget, which SQS and Pub/Sub each have.

use crate::RECOVERY_TIMEOUT;
use anyhow::Result;
use futures_util::future::select_all;
use serde_json::json;
use std::net::SocketAddr;
use std::time::Duration;
use tidelog_tests::{Cluster, ClusterOptions, wait};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Below the 60 s after which every upload ends.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// Sends more than the budget, in requests that lack their last byte, and waits for a refusal.
async fn stall(address: SocketAddr, path: &str) -> Result<Vec<TcpStream>> {
    let mut uploads = Vec::new();
    for (count, bytes) in [(64, 4 << 20), (24, 512 << 10)] {
        let (length, body) = (bytes + 1, " ".repeat(bytes));
        let request = format!("POST {path} HTTP/1.1\r\ncontent-length: {length}\r\n\r\n{body}");
        for _ in 0..count {
            let mut upload = TcpStream::connect(address).await?;
            // The broker closes the connection of a request that it refuses.
            let _ = upload.write_all(request.as_bytes()).await;
            uploads.push(upload);
        }
    }
    let responses = uploads.iter().map(|upload| Box::pin(upload.readable()));
    timeout(RECOVERY_TIMEOUT, select_all(responses)).await?.0?;
    Ok(uploads)
}

async fn broker(listeners: &'static [&'static str]) -> Result<Cluster> {
    Cluster::start_with(ClusterOptions {
        brokers: 1,
        listeners,
        ..ClusterOptions::default()
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_uploads_block_no_sqs_client() -> Result<()> {
    let cluster = broker(&["sqs.listeners"]).await?;
    let client = super::connect(&cluster, 1)?;
    client.create("jobs", json!({})).await?;
    let _stalled = stall(client.address.parse()?, "/").await?;
    client.send("jobs", &"x".repeat(250_000)).await?;
    let large = "\"".repeat(1 << 20);
    let send = async || client.send("jobs", &large).await.map(Some);
    wait::until("room for a large request", RETRY_TIMEOUT, send)
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_uploads_block_no_pubsub_client() -> Result<()> {
    let cluster = broker(&["pubsub.listeners"]).await?;
    let client = crate::pubsub::client::connect(&cluster, 1, "shop")?
        .create(json!({}))
        .await?;
    let _stalled = stall(client.address, "/v1/projects/shop/topics/top:publish").await?;
    client.publish("a").await?;
    let received = client.take("sub", 1).await?.remove(0);
    client.ack(&vec![received; 10_000]).await?;
    let large = "x".repeat(3 << 20);
    let publish = async || client.publish(&large).await.map(Some);
    wait::until("room for a large request", RETRY_TIMEOUT, publish).await
}
