//! Finished messages leave the disks, even behind one that is unfinished.

use super::{connect, follower, same, with_queue};
use crate::RECOVERY_TIMEOUT;
use anyhow::{Context, Result, bail, ensure};
use tidelog_amqp091::codec::method::{ConfirmSelect, Method};
use tidelog_tests::small_disk::SmallDisk;
use tidelog_tests::{Cluster, ClusterOptions, segments, topics, wait};

const QUEUE: &str = "jobs";
const BODY_BYTES: u64 = 100_000;

/// Waits until no running broker stores more than this many large messages.
async fn until_stored(cluster: &Cluster, messages: u64) -> Result<()> {
    let what = format!("at most {messages} messages on each disk");
    wait::until(&what, RECOVERY_TIMEOUT, async || {
        for broker in cluster.brokers.iter().filter(|broker| broker.is_started()) {
            let mut bytes = 0;
            for file in segments::files(&segments::partition_dir(broker, QUEUE, 0))? {
                bytes += file.metadata()?.len();
            }
            if bytes >= (messages + 1) * BODY_BYTES {
                return Ok(None);
            }
        }
        Ok(Some(()))
    })
    .await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn an_unfinished_message_keeps_only_itself() -> Result<()> {
    let settings = ["log.retention.check.interval.ms", "log.cleaner.backoff.ms"];
    let mut cluster = Cluster::start_with(ClusterOptions {
        listeners: super::LISTENERS,
        settings: settings.map(|name| (name.into(), "100".into())).into(),
        ..ClusterOptions::default()
    })
    .await?;
    let command = |line: &str| cluster.command(&line.split(' ').collect::<Vec<_>>());
    let mut worker = with_queue(&cluster, QUEUE, &[]).await?;
    command("topic alter jobs --config segment.bytes=1048576 --config retention.consumed.ms=100")?;
    worker.publish(QUEUE, &["slow"]).await?;
    let large = "x".repeat(BODY_BYTES as usize);
    worker.publish(QUEUE, &vec![large; 39]).await?;
    same(worker.count(QUEUE).await?, 40)?;
    command("consume jobs --group readers --from-beginning -n 21")?;

    let slow = worker.get(QUEUE).await?.context("a message")?;
    same(worker.drain(QUEUE).await?.len(), 39)?;
    until_stored(&cluster, 19).await?;
    let described = command("queue describe jobs")?;
    ensure!(
        described.contains("group readers, jobs-0 from offset 21"),
        "{described}"
    );
    let read = command("consume jobs --group readers -n 19")?;
    ensure!(read.len() as u64 >= 19 * BODY_BYTES);
    until_stored(&cluster, 0).await?;
    ensure!(!command("queue describe jobs")?.contains("readers"));

    // The next leader reads and counts across the gaps.
    let survivor = follower(&cluster, QUEUE).await?;
    let leader = topics::leader_of(&cluster, QUEUE, 0).await?;
    worker.reject(slow.tag, true).await?;
    worker.publish(QUEUE, &["next"]).await?;
    same(worker.count(QUEUE).await?, 2)?;
    cluster.broker_mut(leader).kill()?;
    let mut worker = connect(&cluster, survivor).await?;
    same(worker.count(QUEUE).await?, 2)?;
    same(worker.drain(QUEUE).await?, ["slow", "next"])
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn an_idle_queue_gives_up_its_active_segment() -> Result<()> {
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        listeners: super::LISTENERS,
        settings: vec![("log.retention.check.interval.ms".into(), "100".into())],
        ..ClusterOptions::default()
    })
    .await?;
    let mut worker = connect(&cluster, 1).await?;
    worker.declare(QUEUE, &[]).await?;
    cluster.command(&[
        "topic",
        "alter",
        QUEUE,
        "--config",
        "retention.consumed.ms=0",
    ])?;
    let large = "x".repeat(BODY_BYTES as usize);
    worker.publish(QUEUE, &[&large, &large]).await?;
    same(worker.drain(QUEUE).await?.len(), 2)?;
    until_stored(&cluster, 0).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_publisher_is_told_of_a_full_disk_until_the_queues_are_emptied() -> Result<()> {
    let Some(disk) = SmallDisk::mount(48)? else {
        eprintln!("SKIPPED: this test needs permission to mount small disks");
        return Ok(());
    };
    let settings = [
        ("journal.file.bytes", "262144"),
        ("disk.reserve.bytes", "33554432"),
    ];
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        listeners: super::LISTENERS,
        data_dirs: [(1, disk.data_dir())].into(),
        settings: settings
            .map(|(name, value)| (name.into(), value.into()))
            .into(),
        ..ClusterOptions::default()
    })
    .await?;
    let (mut publisher, mut worker) = (connect(&cluster, 1).await?, connect(&cluster, 1).await?);
    publisher.declare(QUEUE, &[]).await?;
    let kept = ["segment.bytes=1048576", "retention.consumed.ms=3600000"];
    cluster.command(&[
        "topic", "alter", QUEUE, "--config", kept[0], "--config", kept[1],
    ])?;
    publisher.call(ConfirmSelect::default()).await?;
    let large = "x".repeat(BODY_BYTES as usize);
    loop {
        publisher.publish(QUEUE, &[&large]).await?;
        match publisher.response().await? {
            Method::BasicAck(_) => {}
            Method::ConnectionBlocked(_) => break,
            other => bail!("unexpected {other:?}"),
        }
    }
    worker.drain(QUEUE).await?;
    while !matches!(publisher.response().await?, Method::ConnectionUnblocked(_)) {}
    Ok(())
}
