//! Clients that send or read slowly delay no other client, and are disconnected.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use futures_util::future::{join_all, try_join_all};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::{DescribeConfigsRequest, DescribeGroupsRequest, GroupId};
use tidelog_tests::batch::Batch;
use tidelog_tests::produce::produce;
use tidelog_tests::wait;
use tidelog_tests::wire::Wire;
use tokio::time::{sleep, timeout};

use super::{GUEST, capped_broker, ensure_healthy, small_request};
use crate::RECOVERY_TIMEOUT;
use crate::revocation::sasl_cluster::{ADMIN, SaslCluster, authenticate};

const TIMED_OUT: &str = "timed out after receiving";

/// Sends a length prefix of `length`, followed by only `sent` bytes of the message.
async fn send_partial(wire: &mut Wire, length: u32, sent: usize) -> Result<()> {
    wire.send_bytes(&length.to_be_bytes()).await?;
    wire.send_bytes(&vec![0; sent]).await
}

/// Sends `bytes` each second until the broker closes the connection.
async fn keep_sending(wire: &mut Wire, bytes: usize) {
    while wire.send_bytes(&vec![0; bytes]).await.is_ok() {
        sleep(Duration::from_secs(1)).await;
    }
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn slow_senders_of_large_requests_delay_no_producer() -> Result<()> {
    let cluster = capped_broker(&[]).await?;
    let mut producer = cluster.connect(ADMIN).await?;
    let mut senders = Vec::new();
    for _ in 0..2 {
        let mut wire = cluster.connect(GUEST).await?;
        send_partial(&mut wire, 70_000_000, 8000).await?;
        senders.push(wire);
    }
    // At this rate the senders stay connected for longer than the producer waits for a response.
    let steady = join_all(senders.iter_mut().map(|wire| keep_sending(wire, 16 << 10)));
    let requests = async {
        for bytes in [100, 1 << 20, 10 << 20] {
            let batch = Batch::of(&[&vec![7; bytes]]).encode();
            produce(&mut producer, "unknown", 0, batch).await?;
        }
        anyhow::Ok(())
    };
    tokio::select! {
        result = requests => result?,
        _ = steady => bail!("the slow senders delayed the producer"),
    }
    let trickles = join_all(senders.iter_mut().map(|wire| keep_sending(wire, 1)));
    timeout(RECOVERY_TIMEOUT, trickles).await?;
    cluster.wait_for_log(TIMED_OUT, 2).await
}

#[tokio::test(flavor = "multi_thread")]
async fn partly_received_requests_do_not_wait_for_each_other_forever() -> Result<()> {
    let cluster = capped_broker(&[("queued.max.request.bytes", "1048576")]).await?;
    let batch = Batch::of(&[&vec![7; 3 << 20]]).encode();
    let producers = (0..8).map(|_| async {
        let mut wire = cluster.connect(GUEST).await?;
        produce(&mut wire, "unknown", 0, batch.clone()).await
    });
    try_join_all(producers).await?;
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn unauthenticated_clients_do_not_delay_large_sasl_messages() -> Result<()> {
    let cluster = SaslCluster::start(1, &[]).await?;
    let address = cluster.broker().kafka;
    let mut unauthenticated = Vec::new();
    for _ in 0..300 {
        let mut wire = Wire::connect(address).await?;
        send_partial(&mut wire, 500_000, 5000).await?;
        unauthenticated.push(wire);
    }
    // A response shows that the message was read, although the password is wrong.
    for bytes in [20_000, 400_000] {
        let mut wire = Wire::connect(address).await?;
        ensure!(authenticate(&mut wire, ADMIN, &"x".repeat(bytes)).await? != 0);
    }
    cluster.wait_for_log(TIMED_OUT, 1).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_reads_no_responses_is_disconnected() -> Result<()> {
    let cluster = SaslCluster::start(1, &[("connections.max.idle.ms", "5000")]).await?;
    // The responses far exceed the socket buffers.
    let broker = DescribeConfigsResource::default()
        .with_resource_type(4)
        .with_resource_name("1".into())
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default()
        .with_resources(vec![broker; 500])
        .with_include_documentation(true);
    // On a busy machine the connection may be idle for too long before the request is sent.
    let _connection = wait::until("a request", RECOVERY_TIMEOUT, async || {
        let mut wire = cluster.connect(ADMIN).await?;
        let (_, frame) = wire.encode(&request, 4)?;
        for _ in 0..4 {
            wire.send_frame(&frame).await?;
        }
        Ok(Some(wire))
    })
    .await?;
    cluster.wait_for_log("has not read a response", 1).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn pipelined_requests_are_charged_for_their_decoded_size() -> Result<()> {
    let cluster = capped_broker(&[]).await?;
    let mut other = cluster.connect(GUEST).await?;
    // 250 KB each, and 8 MB when decoded. The responses are never read.
    let request = DescribeGroupsRequest::default().with_groups(vec![GroupId::default(); 250_000]);
    let (_, frame) = other.encode(&request, 6)?;
    let mut senders = Vec::new();
    for _ in 0..4 {
        let (mut wire, frame) = (cluster.connect(GUEST).await?, frame.clone());
        senders.push(tokio::spawn(async move {
            while wire.send_frame(&frame).await.is_ok() {}
        }));
    }
    // The broker stops processing these requests, so memory pressure is its only reason to close a
    // connection.
    let waited = wait::until("a closed connection", 5 * RECOVERY_TIMEOUT, async || {
        small_request(&mut other).await?;
        Ok(senders.iter().any(|s| s.is_finished()).then_some(()))
    });
    waited.await?;
    cluster.wait_for_log("other clients need it", 1).await?;
    senders.iter().for_each(|sender| sender.abort());
    ensure_healthy(&cluster).await
}
