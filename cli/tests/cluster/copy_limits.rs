//! The limits of copying: throttles, and the memory for slow followers.

use crate::RECOVERY_TIMEOUT;
use anyhow::{Context, Result, ensure};
use tidelog_jepsen::History;
use tidelog_tests::broker::http_get;
use tidelog_tests::{Broker, Cluster, ClusterOptions, bulk, topics, wait};

const BYTES: u64 = 3 << 20;

async fn metric(broker: &Broker, name: &str) -> Result<u64> {
    let (_, page) = http_get(broker.http, "/metrics").await?;
    let prefix = format!("tidelog_{name} ");
    let value = page.lines().find_map(|line| line.strip_prefix(&prefix));
    Ok(value.context("the metric is missing")?.parse()?)
}

async fn write(cluster: &Cluster, topic: &str, partition: i32, bytes: u64) -> Result<()> {
    let leader = cluster.broker(topics::leader_of(cluster, topic, partition).await?);
    bulk::write(
        leader.kafka,
        topic,
        partition,
        bytes,
        0,
        &mut History::default(),
    )
    .await
}

/// The records are so recent that the leader still has them in memory.
async fn move_with_throttle(is_at_sender: bool) -> Result<()> {
    let cluster = Cluster::start().await?;
    let run = |line: String| cluster.command(&Vec::from_iter(line.split(' ')));
    topics::create(&cluster, "moved", 1, 1).await?;
    let source = topics::leader_of(&cluster, "moved", 0).await?;
    let target = cluster.broker(source % 3 + 1);
    let throttled = if is_at_sender { source } else { target.id };
    run(format!(
        "broker alter {throttled} --config replication.throttled.rate=1000"
    ))?;
    topics::create(&cluster, "live", 1, 3).await?;
    write(&cluster, "moved", 0, BYTES).await?;
    run(format!("topic move moved:0 --to {}", target.id))?;
    wait::until("the copy begins", RECOVERY_TIMEOUT, async || {
        Ok((metric(target, "copy_received_bytes_total").await? > 0).then_some(()))
    })
    .await?;

    // The in-sync replicas of both brokers are not throttled.
    write(&cluster, "live", 0, BYTES).await?;
    for broker in [cluster.broker(source), target] {
        let expected = if broker.id == source {
            2 * BYTES
        } else {
            BYTES
        };
        wait::until("the live records arrive", RECOVERY_TIMEOUT, async || {
            Ok((metric(broker, "disk_appended_bytes_total").await? >= expected).then_some(()))
        })
        .await?;
    }
    ensure!(metric(target, "copy_remaining_bytes").await? > BYTES * 3 / 4);

    let before = metric(target, "peer_bytes_in_total").await?;
    ensure!(before < BYTES * 5 / 4, "{before} bytes have arrived");
    run(format!(
        "broker alter {throttled} --config replication.throttled.rate=1000000000"
    ))?;
    wait::until("the move ends", RECOVERY_TIMEOUT, async || {
        Ok((topics::leader_of(&cluster, "moved", 0).await? == target.id).then_some(()))
    })
    .await?;
    let received = metric(target, "peer_bytes_in_total").await? - before;
    ensure!(received < BYTES * 11 / 10, "{received} bytes have arrived");
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_throttle_at_the_sender_holds_back_only_a_move_until_it_is_raised() -> Result<()> {
    move_with_throttle(true).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_throttle_at_the_receiver_holds_back_only_a_move_until_it_is_raised() -> Result<()> {
    move_with_throttle(false).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_entries_for_a_slow_follower_have_one_bound_for_all_partitions() -> Result<()> {
    const PARTITION_BYTES: u64 = 12 << 20;
    // The budget is at most this, and a leader keeps up to 24 MiB in any case.
    let memory = std::fs::read_to_string("/proc/meminfo")?;
    let total_kib: u64 = memory
        .split_whitespace()
        .nth(1)
        .context("MemTotal")?
        .parse()?;
    let bound = (total_kib * 4).clamp(32 << 20, 1 << 30) + (24 << 20);
    let partitions = (2 * bound / PARTITION_BYTES) as i32;
    let settings = vec![("peer.suspicion.timeout.ms".into(), "60000".into())];
    let cluster = Cluster::start_with(ClusterOptions {
        settings,
        ..ClusterOptions::default()
    })
    .await?;
    topics::create(&cluster, "t", 3 * partitions, 3).await?;
    let mut led = Vec::new();
    for partition in 0..3 * partitions {
        led.extend((topics::leader_of(&cluster, "t", partition).await? == 1).then_some(partition));
    }
    let (leader, slow) = (cluster.broker(1), cluster.broker(3));
    slow.pause()?;
    for partition in &led {
        bulk::write(
            leader.kafka,
            "t",
            *partition,
            PARTITION_BYTES,
            0,
            &mut History::default(),
        )
        .await?;
    }
    wait::until("the leader purges", RECOVERY_TIMEOUT, async || {
        Ok((metric(leader, "raft_log_bytes").await? <= bound).then_some(()))
    })
    .await?;
    slow.resume()?;
    let written = led.len() as u64 * PARTITION_BYTES;
    wait::until("the follower catches up", RECOVERY_TIMEOUT, async || {
        Ok((metric(slow, "disk_appended_bytes_total").await? >= written).then_some(()))
    })
    .await?;
    let received = metric(slow, "peer_bytes_in_total").await?;
    ensure!(
        received < written * 11 / 10,
        "{received} of {written} bytes"
    );
    Ok(())
}
