//! The status, the console and the metrics show the copy of a replica while it lasts.

use crate::RECOVERY_TIMEOUT;
use anyhow::{Result, ensure};
use bytes::Bytes;
use serde_json::Value;
use tidelog_tests::broker::http_get;
use tidelog_tests::produce::{batch, produce};
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, ClusterOptions, topics, wait};

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_throttled_move_is_shown_until_it_ends() -> Result<()> {
    let cluster = Cluster::start_with(ClusterOptions::default()).await?;
    let run = |line: &str| cluster.command(&Vec::from_iter(line.split(' ')));
    topics::create(&cluster, "t", 1, 1).await?;
    let metadata = topics::metadata(&cluster, 1, "t").await?;
    let source = metadata.topics[0].partitions[0].replica_nodes[0].0;
    let target = source % 3 + 1;
    let mut wire = Wire::connect(cluster.broker(source).kafka).await?;
    let records = batch([Bytes::from(vec![0; 500_000])])?;
    for _ in 0..60 {
        ensure!(
            produce(&mut wire, "t", 0, records.clone())
                .await?
                .error_code
                == 0
        );
    }
    let copying = || -> Result<Value> {
        let status: Value = serde_json::from_str(&run("cluster status --json")?)?;
        Ok(status["brokers"][target as usize - 1]["copying"].clone())
    };

    run("broker alter all --config replication.throttled.rate=100000")?;
    run(&format!("topic move t:0 --to {target}"))?;
    wait::until("the copy is reported", RECOVERY_TIMEOUT, async || {
        Ok((copying()?["remaining_bytes"].as_u64() > Some(0)).then_some(()))
    })
    .await?;
    ensure!(run("cluster status")?.contains("COPYING TO"));
    for (path, expected) in [
        ("/metrics", "tidelog_copy_replicas 1"),
        ("/ui/brokers", "Replicas being copied"),
    ] {
        let (_, page) = http_get(cluster.broker(target).http, path).await?;
        ensure!(page.contains(expected), "{page}");
    }

    run("broker alter all --config replication.throttled.rate=1000000000")?;
    wait::until("the copy has ended", RECOVERY_TIMEOUT, async || {
        Ok((copying()?["replicas"] == 0).then_some(()))
    })
    .await
}
