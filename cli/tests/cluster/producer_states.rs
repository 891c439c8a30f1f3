//! The limits on the states of idempotent producers.

use super::RECOVERY_TIMEOUT;
use anyhow::{Result, ensure};
use kafka_protocol::error::ResponseError;
use tidelog_tests::batch::Batch;
use tidelog_tests::broker::http_get;
use tidelog_tests::produce::{Produced, produce};
use tidelog_tests::wire::Wire;
use tidelog_tests::{BrokerId, Cluster, ClusterOptions, dev, topics, wait};

const TOPIC: &str = "jobs";

async fn start(brokers: BrokerId, (name, value): (&str, &str)) -> Result<Cluster> {
    let cluster = Cluster::start_with(ClusterOptions {
        brokers,
        settings: vec![(name.to_owned(), value.to_owned())],
        ..ClusterOptions::default()
    })
    .await?;
    topics::create(&cluster, TOPIC, 1, i16::try_from(brokers)?).await?;
    Ok(cluster)
}

async fn send(cluster: &Cluster, id: i64, sequence: i32) -> Result<Produced> {
    let leader = topics::leader_of(cluster, TOPIC, 0).await?;
    let mut wire = Wire::connect(cluster.broker(leader).kafka).await?;
    let batch = Batch::of(&[b"x"]).with_producer(id, 0, sequence);
    produce(&mut wire, TOPIC, 0, batch.encode()).await
}

async fn wait_for_states(cluster: &Cluster, broker: BrokerId, count: u64) -> Result<()> {
    let expected = format!("tidelog_producer_states {count}");
    wait::until(&expected, RECOVERY_TIMEOUT, async || {
        let (_, page) = http_get(cluster.broker(broker).http, "/metrics").await?;
        Ok(page.lines().any(|line| line == expected).then_some(()))
    })
    .await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_limit_refuses_new_producers_and_keeps_recent_ones() -> Result<()> {
    for setting in [
        "max.broker.producer.states",
        "max.producer.ids.per.partition",
    ] {
        let cluster = start(1, (setting, "3")).await?;
        for id in 0..3 {
            ensure!(send(&cluster, id, 0).await?.error_code == 0);
        }
        wait_for_states(&cluster, 1, 3).await?;
        let refused = send(&cluster, 3, 0).await?;
        ensure!(
            refused.error_code == ResponseError::NotEnoughReplicas.code(),
            "{refused:?}"
        );
        ensure!(
            send(&cluster, 0, 0).await?.base_offset == 0,
            "a retry was stored again"
        );
        ensure!(send(&cluster, 0, 1).await?.base_offset == 3);
        let check = dev::run(&["cluster", "check", "--bootstrap", &cluster.bootstrap()])?;
        let findings = String::from_utf8(check.stdout)?;
        ensure!(findings.contains(setting), "{findings}");
    }
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_evicts_producers_for_a_full_follower() -> Result<()> {
    let mut cluster = start(3, ("producer.id.retry.period.ms", "1000")).await?;
    for id in 0..3 {
        ensure!(send(&cluster, id, 0).await?.error_code == 0);
    }
    for broker in 1..=3 {
        wait_for_states(&cluster, broker, 3).await?;
    }
    let follower = topics::leader_of(&cluster, TOPIC, 0).await? % 3 + 1;
    cluster.broker_mut(follower).kill()?;
    let path = cluster.broker(follower).config_path.clone();
    let config = std::fs::read_to_string(&path)?;
    std::fs::write(&path, format!("max.broker.producer.states = 1\n{config}"))?;
    cluster.restart(follower).await?;
    for broker in 1..=3 {
        wait_for_states(&cluster, broker, 0).await?;
    }
    wait::until("a new producer's write", RECOVERY_TIMEOUT, async || {
        Ok((send(&cluster, 3, 0).await?.error_code == 0).then_some(()))
    })
    .await
}
