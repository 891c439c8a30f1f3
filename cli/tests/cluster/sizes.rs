//! Clusters with more seed brokers than the metadata group has voters.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tempfile::TempDir;
use tidelog_tests::dev::Dev;
use tidelog_tests::{load, read, topics};

use super::RECOVERY_TIMEOUT;

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn six_seed_brokers_form_a_cluster_and_take_a_record_on_every_partition() -> Result<()> {
    const TOPIC: &str = "orders";
    const PARTITIONS: i32 = 6;
    let dir = TempDir::new()?;
    let mut dev = Dev::start(&["--brokers", "6", "--temporary"], &dir.path().join("out"))?;
    // The command prints a line of JSON once all brokers are ready.
    dev.wait_for_output("}\n", RECOVERY_TIMEOUT)
        .await
        .context("six seed brokers did not become ready")?;
    let started: Value = serde_json::from_str(dev.printed().lines().last().context("a line")?)?;
    let bootstrap = started["bootstrap"].as_str().context("bootstrap")?;

    let client = load::connect_with(bootstrap, RECOVERY_TIMEOUT).await?;
    // Six replicas need every broker to be registered.
    topics::create_without_waiting(&client, TOPIC, PARTITIONS, 6).await?;
    let producer = load::producer(&load::connect(bootstrap).await?).await?;
    for partition in 0..PARTITIONS {
        let record = krafka::Record::new(TOPIC, partition.to_string()).partition(partition);
        let written = producer.enqueue(record).await?.await?;
        ensure!(written.offset == 0, "partition {partition}: {written:?}");
    }
    producer.close().await?;
    for broker in bootstrap.split(',') {
        for partition in 0..PARTITIONS {
            let records = read::read_replica(broker.parse()?, TOPIC, partition, 1).await?;
            ensure!(
                records == [(0, u64::try_from(partition)?)],
                "{broker}, partition {partition}: {records:?}"
            );
        }
    }
    ensure!(dev.stop().await?.success(), "{}", dev.printed());
    Ok(())
}
