//! The subscribers of a large retained message wait for the budget, on its broker and on theirs.

use crate::mqtt::client::{Client as _, clean, connect, retained};
use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use tidelog_mqtt::codec::{Options, Packet, Properties};
use tidelog_tests::{Cluster, ClusterOptions};

const SUBSCRIBERS: i32 = 180;
const MESSAGE_BYTES: usize = 5_000_000;
const BUDGET_MIB: u64 = 64;
/// What the allocator may keep besides the budget.
const OVERHEAD_MIB: u64 = 192;

fn peak_mib(cluster: &Cluster, broker: i32) -> Result<u64> {
    let pid = cluster.broker(broker).pid().context("a process")?;
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kib = line.and_then(|line| line.split_whitespace().next());
    Ok(kib.context("the peak")?.parse::<u64>()? >> 10)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn subscribers_of_a_large_retained_message_stay_within_the_budget() -> Result<()> {
    let budget = (BUDGET_MIB << 20).to_string();
    let cluster = &Cluster::start_with(ClusterOptions {
        settings: vec![("client.memory.max.bytes".to_owned(), budget)],
        listeners: &["mqtt.listeners"],
        ..ClusterOptions::default()
    })
    .await?;
    let mut publisher = connect(cluster, 1, clean("publisher")).await?;
    let image = retained("firmware", &"x".repeat(MESSAGE_BYTES));
    publisher.publish(image).await?;
    let mut subscribers = Vec::new();
    for number in 0..SUBSCRIBERS {
        subscribers.push(connect(cluster, number % 3 + 1, clean(&format!("d{number}"))).await?);
    }
    let before: Result<Vec<u64>> = (1..=3).map(|id| peak_mib(cluster, id)).collect();

    try_join_all(subscribers.iter_mut().map(async |subscriber| {
        let subscribe = Packet::Subscribe {
            id: 1,
            properties: Properties::default(),
            filters: vec![("firmware".to_owned(), Options(0))],
        };
        subscriber.send(&[subscribe]).await?;
        subscriber.receive().await.context("the SUBACK")?;
        ensure!(subscriber.delivery().await?.payload.len() == MESSAGE_BYTES);
        Ok(())
    }))
    .await?;
    for (id, before) in (1..).zip(before?) {
        let growth = peak_mib(cluster, id)? - before;
        println!("broker {id} has grown by {growth} MiB");
        ensure!(growth <= BUDGET_MIB + OVERHEAD_MIB);
    }
    Ok(())
}
