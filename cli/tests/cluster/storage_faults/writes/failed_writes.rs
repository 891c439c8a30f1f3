//! A write that fails is repeated, and a disk that keeps failing loses its leaderships.

use super::*;
use crate::verify_topic_history;
use anyhow::ensure;
use tidelog_tests::faulty_disk::{FaultyDisk, Lasting, Operation, Options};
use tidelog_tests::load::Load;

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_keeps_failing_hands_over_and_is_reported_until_it_works() -> Result<()> {
    let Some(disk) = FaultyDisk::mount(Options::default())? else {
        return Ok(());
    };
    let cluster = start(vec![(FAULTY, disk.data_dir())], &[]).await?;
    topics::create(&cluster, "spread", 3, 3).await?;
    let leads = async |is_leading: bool| {
        wait::until("leadership to move", RECOVERY_TIMEOUT, async || {
            let leaders = topics::leaders(&cluster, 1, "spread").await?;
            let leads_any = leaders.values().any(|leader| *leader == FAULTY);
            Ok((leaders.len() == 3 && leads_any == is_leading).then_some(()))
        })
        .await
    };
    leads(true).await?;
    let load = Load::start(&cluster.bootstrap(), "spread", 3).await?;
    load.wait_for_acks(100, RECOVERY_TIMEOUT).await?;
    disk.fail_files(Operation::Write, "data/partitions/*", Lasting::ForGood)?;
    leads(false).await?;
    load.wait_for_acks(300, RECOVERY_TIMEOUT).await?;
    wait_for_findings(&cluster, &["disk-failing"]).await?;
    let status = cluster.failing_command(&["cluster", "status", "--replicated"])?;
    ensure!(status.contains("must be replaced"), "{status}");
    ensure!(metric(&cluster, FAULTY, "disk_failing").await? == 1);
    disk.heal()?;
    wait_for_metric(&cluster, FAULTY, "disk_failing", 0).await?;
    leads(true).await?;
    verify_topic_history(&cluster, "spread", 3, load.finish().await?.history).await?;
    Ok(())
}

/// The writes fail while the follower appends, rolls and checkpoints, and then while it starts and copies.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_replica_continues_after_failed_writes_to_any_of_its_files() -> Result<()> {
    let Some(disk) = FaultyDisk::mount(Options::default())? else {
        return Ok(());
    };
    let mut cluster = start(vec![(FAULTY, disk.data_dir())], &[]).await?;
    demote(&cluster)?;
    let mut history = History::default();
    for files in ["*.log", "*.index", "*.timeindex", "*"] {
        for is_restarted in [false, true] {
            let failures = disk.counts()?.failures;
            if is_restarted {
                cluster.broker_mut(FAULTY).kill()?;
                write(&cluster, 10, &mut history).await?;
            }
            let pattern = format!("data/partitions/{files}");
            disk.fail_files(Operation::Write, &pattern, Lasting::ForGood)?;
            match is_restarted {
                true => cluster.start_one(FAULTY)?,
                false => write(&cluster, 10, &mut history).await?,
            }
            wait::until(&pattern, RECOVERY_TIMEOUT, async || {
                Ok((disk.counts()?.failures >= failures + 5).then_some(()))
            })
            .await?;
            disk.heal()?;
            write(&cluster, 1, &mut history).await?;
            wait_for_sync(&cluster, true).await?;
        }
    }
    verify_topic_history(&cluster, TOPIC, 1, history).await?;
    Ok(())
}
