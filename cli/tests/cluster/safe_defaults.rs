//! The default replication factor, and changing that of existing topics and queues.

use super::operator_commands::{json, run_failing};
use anyhow::{Context, Result, ensure};
use serde_json::json;
use tidelog_tests::client_suite::ground::write;
use tidelog_tests::{Cluster, ClusterOptions};

/// The sorted replicas of each partition.
pub(super) fn replicas(bootstrap: &str, topic: &str) -> Result<Vec<Vec<i64>>> {
    let described = json(bootstrap, &["topic", "describe", topic])?;
    let partitions = described.first().and_then(|t| t["partitions"].as_array());
    let sorted = |partition: &serde_json::Value| {
        let mut ids: Vec<i64> = serde_json::from_value(partition["replicas"].clone())?;
        ids.sort_unstable();
        Ok(ids)
    };
    partitions
        .context("partitions")?
        .iter()
        .map(sorted)
        .collect()
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn topics_and_queues_get_three_replicas_and_can_be_resized() -> Result<()> {
    let mut cluster = Cluster::start_with(ClusterOptions {
        sets_replication_factor: false,
        ..ClusterOptions::default()
    })
    .await?;
    let bootstrap = cluster.bootstrap();
    let run = |line: &str| json(&bootstrap, &line.split(' ').collect::<Vec<_>>());
    run("queue create jobs")?;
    ensure!(
        replicas(&bootstrap, "jobs")?
            .iter()
            .all(|ids| *ids == [1, 2, 3])
    );

    run("topic create orders --partitions 3 --replication-factor 1")?;
    write(&bootstrap, "orders", 3, 0..30).await?;
    // A reassignment to a dead broker keeps running, and a later command leaves its target alone.
    run("topic create held --partitions 1 --replication-factor 1")?;
    run("topic move held --to 1 --wait 60")?;
    cluster.broker_mut(3).kill()?;
    run("topic move held --to 1,3 --replication-factor 2")?;
    let repeated = run("topic move held --replication-factor 2")?;
    ensure!(
        repeated[0]["to"] == json!([1, 3]) && repeated[0]["done"] == false,
        "{repeated:?}"
    );
    cluster.restart(3).await?;
    run("topic move held --replication-factor 2 --wait 60")?;
    ensure!(replicas(&bootstrap, "held")? == [[1, 3]]);
    run("topic delete held")?;
    run("cluster status --wait 60")?;

    let moved = run("topic move orders --replication-factor 3 --wait 60")?;
    ensure!(
        moved.len() == 3 && moved.iter().all(|m| m["done"] == true),
        "{moved:?}"
    );
    ensure!(
        moved.iter().all(|m| m["from"][0] == m["to"][0]),
        "{moved:?}"
    );
    ensure!(replicas(&bootstrap, "orders")? == [[1, 2, 3]; 3]);
    let too_many = ["topic", "move", "orders", "--replication-factor", "4"];
    let error = run_failing(&bootstrap, &too_many)?;
    ensure!(
        error.contains("exceeds the number of live brokers"),
        "{error}"
    );

    // The new replicas have the records, and the dead broker is the one that loses its replicas.
    cluster.broker_mut(3).kill()?;
    run("cluster status --wait 60")?;
    let moved = run("topic move orders jobs --replication-factor 2 --wait 60")?;
    ensure!(moved.iter().all(|m| m["done"] == json!(true)), "{moved:?}");
    ensure!(replicas(&bootstrap, "orders")? == [[1, 2]; 3]);
    ensure!(
        replicas(&bootstrap, "jobs")?
            .iter()
            .all(|ids| *ids == [1, 2])
    );
    let records = cluster.command(&["consume", "orders", "--from-beginning"])?;
    ensure!(records.lines().count() == 30, "{records}");
    Ok(())
}
