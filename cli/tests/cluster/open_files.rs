//! A broker with more partitions than its file descriptor limit.

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use tidelog_jepsen::History;
use tidelog_tests::cluster::{Cluster, ClusterOptions};
use tidelog_tests::{bulk, read, topics};

const FILES: u64 = 128;
const PARTITIONS: i32 = 300;

#[slow("run by .ci/full slow")]
#[tokio::test]
async fn a_broker_writes_to_more_partitions_than_it_may_open_files() -> Result<()> {
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        ..ClusterOptions::default()
    })
    .await?;
    let topic = "many-files";
    topics::create(&cluster, topic, PARTITIONS, 1).await?;
    let broker = cluster.broker(1);
    let pid = broker
        .pid()
        .and_then(|pid| Pid::from_raw(pid.cast_signed()));
    let limit = Rlimit {
        current: Some(FILES),
        maximum: Some(FILES),
    };
    prlimit(Some(pid.context("a process")?), Resource::Nofile, limit)?;
    let mut history = History::default();
    for partition in 0..PARTITIONS {
        bulk::write(broker.kafka, topic, partition, 1, 0, &mut history).await?;
    }
    for partition in 0..PARTITIONS {
        let end = read::end_offset(broker.kafka, topic, partition).await?;
        ensure!(end == 1, "partition {partition} ends at {end}");
    }
    Ok(())
}
