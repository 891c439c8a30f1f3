//! A broker with 1,024 files opens and replays 10,000 segments.

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use std::fs;
use std::path::Path;
use tidelog_jepsen::History;
use tidelog_tests::produce::{batch, produce};
use tidelog_tests::small_disk::SmallDisk;
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, ClusterOptions, bulk, read, topics};

const TOPIC: &str = "old";
const SEGMENTS: i64 = 10_000;
const FILES: u64 = 1_024;

/// Gives each batch of the first segment a segment of its own, without indexes.
fn split_first_segment(dir: &Path) -> Result<()> {
    let path = |offset: i64, suffix: &str| dir.join(format!("{offset:020}.{suffix}"));
    let all = fs::read(path(0, "log"))?;
    fs::remove_file(path(0, "index"))?;
    fs::remove_file(path(0, "timeindex"))?;
    let mut rest = &all[..];
    while !rest.is_empty() {
        let offset = i64::from_be_bytes(rest[..8].try_into()?);
        let length = 12 + u32::from_be_bytes(rest[8..12].try_into()?) as usize;
        fs::write(path(offset, "log"), &rest[..length])?;
        rest = &rest[length..];
    }
    Ok(())
}

#[slow("writes 10,000 files; run by .ci/full years")]
#[tokio::test(flavor = "multi_thread")]
async fn open_files_and_mappings_do_not_grow_with_the_segments() -> Result<()> {
    let Some(disk) = SmallDisk::mount(1_024)? else {
        eprintln!("SKIPPED: this test needs permission to mount a small disk");
        return Ok(());
    };
    let mut cluster = Cluster::start_with(ClusterOptions {
        data_dirs: vec![(1, disk.data_dir())],
        brokers: 1,
        settings: vec![("log.segment.bytes".to_owned(), "1048576".to_owned())],
        ..ClusterOptions::default()
    })
    .await?;
    topics::create(&cluster, TOPIC, 1, 1).await?;
    let kafka = cluster.broker(1).kafka;
    let mut history = History::default();
    bulk::write(kafka, TOPIC, 0, 1, 0, &mut history).await?;
    let mut wire = Wire::connect(kafka).await?;
    for value in 1..SEGMENTS {
        let produced = produce(&mut wire, TOPIC, 0, batch([value.to_string().into()])?).await?;
        ensure!(produced.error_code == 0, "{produced:?}");
    }
    bulk::write(kafka, TOPIC, 0, 1 << 20, 1, &mut history).await?;
    cluster.broker_mut(1).stop().await?;
    split_first_segment(&cluster.broker(1).data_dir.join("partitions/old-0"))?;

    cluster.start_one(1)?;
    let pid = cluster.broker(1).pid().context("a process")?;
    let limit = Rlimit {
        current: Some(FILES),
        maximum: Some(FILES),
    };
    prlimit(Pid::from_raw(pid.cast_signed()), Resource::Nofile, limit)?;
    cluster.start_all().await?;
    let records = read::read_replica(kafka, TOPIC, 0, SEGMENTS).await?;
    ensure!(records.len() >= SEGMENTS as usize);

    let files = fs::read_dir(format!("/proc/{pid}/fd"))?.count();
    let maps = fs::read_to_string(format!("/proc/{pid}/maps"))?;
    let mappings = maps.matches("partitions/old-0").count();
    println!("{files} open files, {mappings} mapped segments");
    ensure!(files < 256 && mappings < 256);
    Ok(())
}
