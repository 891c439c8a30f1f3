//! The Rust client reads from the replica in its rack, and survives the death of that broker.

use crate::RECOVERY_TIMEOUT;
use crate::protocol::fetch::assign_racks;
use anyhow::{Context as _, Result, ensure};
use std::sync::Arc;
use tidelog_client::{Consumer, ConsumerConfig, GroupConfig};
use tidelog_tests::client_suite::ground::{Seen, client, read_until, write};
use tidelog_tests::client_suite::options::Meter;
use tidelog_tests::{Cluster, topics, wait};

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_member_reads_from_its_rack_unless_that_broker_is_dead() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    assign_racks(&mut cluster).await?;
    topics::create(&cluster, "racked", 1, 3).await?;
    let leader = topics::leader_of(&cluster, "racked", 0).await?;
    let near = (1..=3).find(|id| *id != leader).context("no follower")?;
    let (bootstrap, meter) = (cluster.bootstrap(), Arc::new(Meter::default()));
    let config = ConsumerConfig::group(GroupConfig::new("near")).with_rack(format!("rack-{near}"));
    let client = client(&bootstrap).with_metrics_hook(meter.clone());
    let mut consumer = Consumer::new(client, config).await?;
    consumer.subscribe_pattern("rack.*").await?;

    let mut seen = Seen::new();
    for is_alive in [true, false, true] {
        match is_alive {
            true if !seen.is_empty() => cluster.restart(near).await?,
            true => {}
            false => cluster.broker_mut(near).kill()?,
        }
        wait::until(
            "records from the expected broker",
            RECOVERY_TIMEOUT,
            async || {
                meter.take();
                let count = seen.len() as u32 + 10;
                write(&bootstrap, "racked", 1, count - 10..count).await?;
                read_until(&mut [&mut consumer], &mut seen, |seen, _| {
                    seen.len() as u32 == count
                })
                .await?;
                let sources = Vec::from_iter(meter.take().fetched_bytes.into_keys());
                Ok((sources == [if is_alive { near } else { leader }]).then_some(()))
            },
        )
        .await?;
    }
    ensure!(
        seen.values().all(|&times| times == 1),
        "read twice: {seen:?}"
    );
    Ok(consumer.close().await?)
}
