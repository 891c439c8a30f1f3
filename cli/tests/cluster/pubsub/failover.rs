//! Leases, acknowledgements, order and the credit of streams survive killed brokers. Subscribers
//! continue on a nearly full disk.

use super::client::{all_data, connect};
use crate::RECOVERY_TIMEOUT;
use crate::amqp::same;
use crate::sqs::client::fails;
use anyhow::Result;
use serde_json::json;
use tidelog_tests::small_disk::SmallDisk;
use tidelog_tests::topics::leader_of;
use tidelog_tests::{Cluster, ClusterOptions, wait};

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn delivery_is_exactly_once_across_killed_leaders() -> Result<()> {
    let mut cluster = super::cluster().await?;
    let settings = json!({"enableExactlyOnceDelivery": true, "enableMessageOrdering": true});
    connect(&cluster, 1, "shop")?.create(settings).await?;
    let leader = leader_of(&cluster, "shop.top", 0).await?;
    let client = connect(&cluster, leader % 3 + 1, "shop")?;
    client.publish("z").await?;
    let expired = client.take("sub", 1).await?;
    client.extend(&expired, 0).await?;
    let accepted = client.take("sub", 1).await?;
    client.ack(&accepted).await?;
    client.publish("a1 a2 a3 b1").await?;
    let mut stream = client.stream(2, 0).await?;
    let first = stream.messages().await?;
    same(all_data(&first), "a1 a2")?;
    client.ack(&first[..1]).await?;
    let second = stream.messages().await?;
    same(all_data(&second), "b1")?;

    cluster.broker_mut(leader).kill()?;
    client.publish("b2 c1").await?;
    same(all_data(&client.ready().await?), "c1")?;
    client.ack(&first).await?;
    same(all_data(&stream.messages().await?), "a3")?;

    for id in (1..=3).filter(|id| *id != leader) {
        cluster.broker_mut(id).kill()?;
    }
    cluster.start_all().await?;
    client.ack(&second).await?;
    client.ack(&accepted).await?;
    fails(client.ack(&expired).await, "INVALID_ACK_ID")?;
    same(all_data(&client.ready().await?), "b2")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_nearly_full_disk_refuses_only_publishes() -> Result<()> {
    let Some(disk) = SmallDisk::mount(96)? else {
        eprintln!("SKIPPED: this test needs permission to mount a small disk");
        return Ok(());
    };
    let settings = [
        ("journal.file.bytes", "262144"),
        ("disk.reserve.bytes", "16777216"),
    ];
    let cluster = Cluster::start_with(ClusterOptions {
        data_dirs: vec![(1, disk.data_dir())],
        settings: settings.map(|(n, v)| (n.to_owned(), v.to_owned())).into(),
        brokers: 1,
        listeners: &["pubsub.listeners"],
        ..ClusterOptions::default()
    })
    .await?;
    let client = connect(&cluster, 1, "shop")?.create(json!({})).await?;
    client.publish("a").await?;
    disk.fill_except(8 << 20)?;
    let is_refused = async || fails(client.publish("b").await, "nearly full").map(Some);
    wait::until("a refusal", RECOVERY_TIMEOUT, is_refused).await?;
    client.ack(&client.take("sub", 1).await?).await.map(drop)
}
