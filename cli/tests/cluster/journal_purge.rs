//! What has been deleted from the segments leaves every other file of a quiet broker too.

use anyhow::{Result, ensure};
use tidelog_tests::{Cluster, ClusterOptions, files, wait};

use super::RECOVERY_TIMEOUT;

async fn wait_until_gone(cluster: &Cluster, text: &str) -> Result<()> {
    for broker in &cluster.brokers {
        wait::until("no file has the value", RECOVERY_TIMEOUT, async || {
            let found = files::with_text(&broker.data_dir, text)?;
            ensure!(found.is_empty(), "{text} is in {found:?}");
            Ok(Some(()))
        })
        .await?;
    }
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn deleted_values_leave_the_journal_also_of_a_broker_that_was_killed() -> Result<()> {
    let settings = [
        ("journal.retention.ms", "2000"),
        ("journal.file.bytes", "1048576"),
        ("log.cleaner.backoff.ms", "100"),
        ("log.retention.check.interval.ms", "100"),
    ];
    let mut cluster = Cluster::start_with(ClusterOptions {
        settings: Vec::from(settings.map(|(name, value)| (name.to_owned(), value.to_owned()))),
        ..ClusterOptions::default()
    })
    .await?;
    let run = |cluster: &Cluster, line: &str| cluster.command(&Vec::from_iter(line.split(' ')));
    for line in [
        "topic create dropped expired --partitions 1",
        "topic create people --partitions 1 --config cleanup.policy=compact --config max.compaction.lag.ms=100",
        "produce dropped secret-of-a-topic",
        "produce expired secret-that-expires",
        "produce people --key c7 secret-of-a-key",
    ] {
        run(&cluster, line)?;
    }
    cluster.broker_mut(3).kill()?;
    for line in [
        "topic delete dropped",
        "topic alter expired --config retention.ms=1",
        "produce people --key c7 the-latest-value",
    ] {
        run(&cluster, line)?;
    }
    cluster.restart(3).await?;
    wait_until_gone(&cluster, "secret-").await?;

    for broker in &mut cluster.brokers {
        broker.kill()?;
    }
    cluster.start_all().await?;
    ensure!(run(&cluster, "consume people")?.contains("the-latest-value"));
    ensure!(!files::with_text(&cluster.broker(1).data_dir, "the-latest-value")?.is_empty());
    Ok(())
}
