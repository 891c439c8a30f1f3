//! Writes that a mirror topic or a nearly full disk refuses.

use super::client::connect;
use super::run;
use crate::RECOVERY_TIMEOUT;
use anyhow::Result;
use tidelog_tests::small_disk::SmallDisk;
use tidelog_tests::{Cluster, ClusterOptions, wait};

fn one_broker() -> ClusterOptions {
    ClusterOptions {
        brokers: 1,
        listeners: &["redis.listeners"],
        ..ClusterOptions::default()
    }
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_is_neither_extended_nor_trimmed() -> Result<()> {
    let [source, mirror] = Cluster::start_linked([one_broker(), one_broker()]).await?;
    run(&source, "topic create log --partitions 1")?;
    connect(&source, 1).await?.add("log", 3).await?;
    run(&mirror, "link create l --source c0 --topics log")?;
    let mut client = connect(&mirror, 1).await?;
    let is_copied = async || Ok((client.call("XLEN log").await? == 3).then_some(()));
    wait::until("the copy", RECOVERY_TIMEOUT, is_copied).await?;
    for command in ["XADD log * a b", "XTRIM log MAXLEN 0"] {
        client.fails(command, "read-only mirror").await?;
    }
    assert_eq!(client.call("XLEN log").await?, 3);
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_nearly_full_disk_refuses_only_new_entries() -> Result<()> {
    let Some(disk) = SmallDisk::mount(96)? else {
        eprintln!("SKIPPED: this test needs permission to mount a small disk");
        return Ok(());
    };
    let settings = [
        ("journal.file.bytes", "262144"),
        ("disk.reserve.bytes", "16777216"),
    ];
    let cluster = Cluster::start_with(ClusterOptions {
        data_dirs: vec![(1, disk.data_dir())],
        settings: settings.map(|(n, v)| (n.to_owned(), v.to_owned())).into(),
        ..one_broker()
    })
    .await?;
    let mut client = connect(&cluster, 1).await?;
    let ids = client.add("s", 2).await?;
    client.call("XGROUP CREATE s g 0").await?;
    disk.fill_except(8 << 20)?;
    let is_refused = async || client.fails("XADD s * a b", "disk").await.map(Some);
    wait::until("a refusal", RECOVERY_TIMEOUT, is_refused).await?;
    client.call("XREADGROUP GROUP g c STREAMS s >").await?;
    assert_eq!(client.call(&format!("XACK s g {}", ids[0])).await?, 1);
    client.call("XTRIM s MAXLEN 1").await?;
    disk.free()?;
    let is_added = async || client.add("s", 1).await.map(Some);
    wait::until("an entry", RECOVERY_TIMEOUT, is_added).await?;
    assert_eq!(client.call("XLEN s").await?, 2);
    Ok(())
}
