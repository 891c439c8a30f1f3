//! Brokers find each other without their first seed broker, and after they have moved.

use anyhow::Result;
use tidelog_tests::cluster::free_port;
use tidelog_tests::{BrokerId, Cluster, topics, wait};

use super::RECOVERY_TIMEOUT;
use super::lost_disk::start;
use super::lost_majority::{expect_values, write};

const TOPIC: &str = "orders";

/// Gives a stopped broker another peer address.
fn move_broker(cluster: &mut Cluster, id: BrokerId) -> Result<()> {
    cluster.broker_mut(id).peer.set_port(free_port()?);
    Ok(())
}

fn set_seeds(cluster: &Cluster, id: BrokerId, seeds: &[BrokerId]) -> Result<()> {
    let seed = |id: &BrokerId| format!("{id}@{}", cluster.broker(*id).peer);
    let seeds = Vec::from_iter(seeds.iter().map(seed)).join(",");
    cluster.broker(id).write_config(&seeds, &[])
}

fn kill_all(cluster: &mut Cluster) -> Result<()> {
    cluster.brokers.iter_mut().try_for_each(|b| b.kill())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by .ci/full slow"]
async fn a_cluster_forms_again_without_its_seed_broker_and_at_new_addresses() -> Result<()> {
    let mut cluster = start(1).await?;
    for id in 2..=4 {
        cluster.join(id).await?;
    }
    cluster.command(&["broker", "decommission", "1"])?;
    wait::until("broker 1 is unregistered", RECOVERY_TIMEOUT, async || {
        cluster.command(&["broker", "unregister", "1"]).map(Some)
    })
    .await?;
    cluster.brokers.remove(0);
    topics::create(&cluster, TOPIC, 1, 3).await?;
    kill_all(&mut cluster)?;
    cluster.start_all().await?;
    write(&cluster, TOPIC, 0..10).await?;

    // Brokers 3 and 4 can learn each other's addresses only from broker 2.
    kill_all(&mut cluster)?;
    for id in 2..=4 {
        move_broker(&mut cluster, id)?;
        set_seeds(&cluster, id, &[2])?;
    }
    cluster.start_all().await?;
    write(&cluster, TOPIC, 10..20).await?;

    // One seed broker moves, and only its own list says so.
    cluster.broker_mut(2).kill()?;
    move_broker(&mut cluster, 2)?;
    set_seeds(&cluster, 2, &[2, 3, 4])?;
    cluster.restart(2).await?;
    write(&cluster, TOPIC, 20..30).await?;
    expect_values(&cluster, TOPIC, &[2, 3, 4], 0..30).await
}
