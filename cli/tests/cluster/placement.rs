//! Placement and decommissioning while a broker is dead.

use anyhow::{Result, ensure};
use std::time::Duration;
use tidelog_client::{Admin, NewTopic};
use tidelog_tests::client_suite::ground::client;
use tidelog_tests::{BrokerId, Cluster, ClusterOptions, topics, wait};

use super::RECOVERY_TIMEOUT;

/// Kills a broker and waits until no other broker lists it.
pub(super) async fn kill(cluster: &mut Cluster, dead: BrokerId) -> Result<()> {
    cluster.broker_mut(dead).kill()?;
    for broker in cluster.brokers.iter().filter(|b| b.is_started()) {
        wait::until(
            "the broker is known to be dead",
            RECOVERY_TIMEOUT,
            async || {
                let metadata = topics::metadata(cluster, broker.id, "none").await?;
                let listed = |id: i32| metadata.brokers.iter().any(|b| b.node_id.0 == id);
                Ok((!listed(dead) && listed(metadata.controller_id.0)).then_some(()))
            },
        )
        .await?;
    }
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn new_partitions_avoid_a_dead_broker() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    kill(&mut cluster, 3).await?;
    cluster.command(&["topic", "create", "one", "-p", "3", "-r", "1"])?;
    cluster.command(&["topic", "alter", "one", "--partitions", "6"])?;
    let config = client(&cluster.bootstrap()).with_request_timeout(Duration::from_secs(5));
    let admin = Admin::new(config).await?;
    let one = admin.describe_topic("one").await?;
    let on_live_brokers = one.partitions.iter().all(|p| p.replicas != [3]);
    ensure!(on_live_brokers, "{one:?}");

    // A partition that is assigned to the dead broker gets no leader. The broker must still respond
    // before the client retries; otherwise the retry fails because the topic already exists.
    let assigned = NewTopic {
        name: "assigned".to_owned(),
        assignments: vec![vec![3]],
        ..NewTopic::default()
    };
    admin.create_topic(&assigned, false).await?;
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_dead_broker_can_be_decommissioned() -> Result<()> {
    let options = ClusterOptions {
        brokers: 4,
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::start_with(options).await?;
    topics::create(&cluster, "replicated", 4, 3).await?;
    topics::create(&cluster, "single", 4, 1).await?;
    kill(&mut cluster, 4).await?;
    let unknown = cluster.failing_command(&["broker", "decommission", "9"])?;
    ensure!(unknown.contains("not registered"), "{unknown}");
    let stuck = cluster.failing_command(&["broker", "decommission", "4"])?;
    ensure!(stuck.contains("single-"), "{stuck}");
    cluster.command(&["topic", "delete", "single"])?;
    for broker in 1..=3 {
        wait::until("the topic is deleted", RECOVERY_TIMEOUT, async || {
            let metadata = topics::metadata(&cluster, broker, "single").await?;
            Ok(metadata.topics[0].partitions.is_empty().then_some(()))
        })
        .await?;
    }
    cluster.command(&["broker", "decommission", "4", "--wait", "60"])?;
    cluster.command(&["broker", "unregister", "4"])?;
    Ok(())
}
