//! Every broker reports a replica as in sync only after the replica has caught up.

use anyhow::{Context, Result, ensure};
use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::FileExt;
use tidelog_client::{Admin, NewTopic};
use tidelog_jepsen::History;
use tidelog_tests::broker::http_get;
use tidelog_tests::client_suite::ground::client;
use tidelog_tests::{BrokerId, Cluster, ClusterOptions, bulk, topics, wait};

use super::RECOVERY_TIMEOUT;

const TOPIC: &str = "lagging";

/// Waits until each of the four brokers reports these in-sync replicas.
async fn until_all_report(cluster: &Cluster, expected: &[BrokerId]) -> Result<()> {
    for broker in &cluster.brokers {
        let what = format!("broker {} reports {expected:?} as in sync", broker.id);
        wait::until(&what, RECOVERY_TIMEOUT, async || {
            let metadata = topics::metadata(cluster, broker.id, TOPIC).await?;
            let partition = metadata.topics[0].partitions.first();
            let partition = partition.context("a partition")?;
            let in_sync: BTreeSet<_> = partition.isr_nodes.iter().map(|id| id.0).collect();
            // A dead broker is never in sync, which proves nothing here.
            let all_live = partition.offline_replicas.is_empty();
            Ok((all_live && in_sync.iter().eq(expected)).then_some(()))
        })
        .await?;
    }
    Ok(())
}

async fn until_under_replicated(cluster: &Cluster, expected: u64) -> Result<()> {
    let what = format!("{expected} under-replicated partitions");
    wait::until(&what, RECOVERY_TIMEOUT, async || {
        let mut sum = 0;
        for broker in &cluster.brokers {
            let (_, page) = http_get(broker.http, "/metrics").await?;
            let name = "tidelog_under_replicated_partitions ";
            let value = page.lines().find_map(|line| line.strip_prefix(name));
            sum += value.context("the metric")?.parse::<u64>()?;
        }
        Ok((sum == expected).then_some(()))
    })
    .await
}

/// Inverts one byte of the first batch on brokers 1 and 2. A second call repairs it.
fn toggle_corruption(cluster: &Cluster) -> Result<()> {
    const POSITION: u64 = 1000;
    for broker in [1, 2] {
        let segment = format!("partitions/{TOPIC}-0/00000000000000000000.log");
        let path = cluster.broker(broker).data_dir.join(segment);
        let file = File::options().read(true).write(true).open(path)?;
        let mut byte = [0];
        file.read_exact_at(&mut byte, POSITION)?;
        file.write_all_at(&[!byte[0]], POSITION)?;
    }
    Ok(())
}

/// Broker 3 misses a few large entries and cannot fetch them while both sources are corrupt. Broker
/// 4 has no replica.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_broker_is_not_in_sync_or_ready_until_it_has_caught_up() -> Result<()> {
    let options = ClusterOptions {
        brokers: 4,
        settings: vec![("balance.enable".to_owned(), "false".to_owned())],
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::start_with(options).await?;
    let topic = NewTopic {
        name: TOPIC.to_owned(),
        assignments: vec![vec![1, 2, 3]],
        ..NewTopic::default()
    };
    let admin = Admin::new(client(&cluster.bootstrap())).await?;
    admin.create_topic(&topic, false).await?;
    until_all_report(&cluster, &[1, 2, 3]).await?;
    cluster.broker_mut(3).kill()?;
    let leader = cluster.broker(topics::leader_of(&cluster, TOPIC, 0).await?);
    bulk::write(leader.kafka, TOPIC, 0, 1 << 20, 0, &mut History::default()).await?;
    // After a restart the entries are in the segments only.
    for broker in [1, 2] {
        wait::until("the records are applied", RECOVERY_TIMEOUT, async || {
            let replicas = admin.describe_log_dirs(broker).await?;
            Ok(replicas.iter().any(|r| r.bytes >= 1 << 20).then_some(()))
        })
        .await?;
        cluster.broker_mut(broker).stop().await?;
        cluster.restart(broker).await?;
    }
    topics::leader_of(&cluster, TOPIC, 0).await?;
    toggle_corruption(&cluster)?;

    cluster.start_one(3)?;
    let (http, reason) = (cluster.broker(3).http, "catching up: 1 (lagging-0)");
    wait::until(
        "broker 3 reports that it lags",
        RECOVERY_TIMEOUT,
        async || {
            let (status, body) = http_get(http, "/readyz").await?;
            Ok((status == 503 && body.contains(reason)).then_some(()))
        },
    )
    .await?;
    until_all_report(&cluster, &[1, 2]).await?;
    until_under_replicated(&cluster, 1).await?;
    let status = cluster.command(&["cluster", "status"])?;
    ensure!(status.contains("lagging-0"), "{status}");
    ensure!(!cluster.broker(3).is_ready().await);

    toggle_corruption(&cluster)?;
    cluster.broker_mut(3).wait_ready(RECOVERY_TIMEOUT).await?;
    until_all_report(&cluster, &[1, 2, 3]).await?;
    until_under_replicated(&cluster, 0).await
}
