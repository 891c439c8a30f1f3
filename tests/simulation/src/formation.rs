//! A cluster of any shape forms, takes records on every partition, and survives the loss of a broker.
//! A run has no load and no other fault, so that many shapes can be tried.

use crate::script::{Site, Testbed, until};
use crate::shape::{BROKERS_MAX, Shape};
use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use std::collections::BTreeSet;
use std::sync::Arc;
use tidelog_client::{NewTopic, PartitionInfo};

const TOPIC: &str = "orders";

pub async fn run(testbed: Arc<Testbed>) -> Result<()> {
    let shape = Shape::draw(&mut testbed.random(), 1..=BROKERS_MAX);
    let mut site = Site::new(testbed, shape);
    // The replicas stay where they were created.
    site.set("balance.enable", "false");
    site.form().await?;
    let topic = NewTopic {
        name: TOPIC.to_owned(),
        partitions: Some(site.shape.brokers as i32),
        ..NewTopic::default()
    };
    site.create(&topic).await?;
    let partitions = site.partitions(TOPIC).await?;
    check_placement(&site.shape, &partitions)?;
    write(&site, &partitions, 0).await?;
    site.start_all().await?;
    let survives_a_kill = site.shape.brokers >= 3;
    until("the metadata has enough voters", async || {
        let voters = site.voters().await?;
        ensure!(voters.len() >= 3 || !survives_a_kill, "{voters:?}");
        Ok(())
    })
    .await?;
    site.await_durable().await;

    let victim = site.any_broker()?;
    site.kill(&[victim]).await;
    let (offline, available): (Vec<_>, Vec<_>) = partitions
        .iter()
        .cloned()
        .partition(|p| p.replicas == [victim]);
    write(&site, &available, 1).await?;
    if survives_a_kill {
        site.create_on("late", &[site.any_broker()?]).await?;
    }
    site.start_all().await?;
    write(&site, &offline, 1).await?;
    let read = async |p: &PartitionInfo| {
        site.expect_values_in(TOPIC, p.index, &p.replicas, 0..2)
            .await
    };
    try_join_all(partitions.iter().map(read)).await?;
    site.await_healed().await
}

/// Every partition must have its replicas, in as many racks as possible.
fn check_placement(shape: &Shape, partitions: &[PartitionInfo]) -> Result<()> {
    ensure!(partitions.len() == shape.brokers, "{partitions:?}");
    let all_racks = BTreeSet::from_iter(shape.racks.iter().take(shape.initial_brokers()));
    for partition in partitions {
        let rack_of = |broker: &i32| shape.racks.get(*broker as usize - 1);
        let racks = BTreeSet::from_iter(partition.replicas.iter().filter_map(rack_of));
        ensure!(
            partition.replicas.len() == shape.replicas
                && racks.len() == all_racks.len().min(shape.replicas),
            "a partition has too few replicas or racks: {partition:?}"
        );
    }
    Ok(())
}

async fn write(site: &Site, partitions: &[PartitionInfo], value: i64) -> Result<()> {
    let writes = partitions
        .iter()
        .map(|p| site.write_to(TOPIC, p.index, value..value + 1));
    let offsets = try_join_all(writes).await?;
    ensure!(
        offsets.iter().all(|offset| *offset == value),
        "{value} is at {offsets:?}"
    );
    Ok(())
}
