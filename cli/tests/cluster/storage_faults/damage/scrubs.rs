//! Corruption that no reader meets.

use super::*;
use anyhow::Context as _;
use serde_json::{Value, json};
use tidelog_storage::log::inspect::{SegmentPart, SegmentReader};
use tidelog_tests::broker::http_get;
use tidelog_tests::keyed;

fn scrub(cluster: &Cluster, flags: &[&str]) -> Result<Value> {
    let printed = cluster.command(&[&["cluster", "scrub", "--json"], flags].concat())?;
    Ok(serde_json::from_str::<Value>(&printed)?["brokers"].take())
}

/// What a command prints, whether or not it succeeds.
fn printed(cluster: &Cluster, line: &str) -> Result<String> {
    let bootstrap = cluster.bootstrap();
    let args = Vec::from_iter(line.split(' ').chain(["--bootstrap", &bootstrap]));
    Ok(String::from_utf8(tidelog_tests::dev::run(&args)?.stdout)?)
}

async fn wait_for_metric(cluster: &Cluster, broker: BrokerId, line: &str) -> Result<()> {
    wait::until(line, RECOVERY_TIMEOUT, async || {
        let (_, page) = http_get(cluster.broker(broker).http, "/metrics").await?;
        Ok(page.lines().any(|found| found == line).then_some(()))
    })
    .await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_pass_repairs_what_the_page_cache_hides() -> Result<()> {
    let Some(mut fixture) = Fixture::start().await? else {
        return Ok(());
    };
    fixture.cluster.start_all().await?;
    let Fixture { cluster, disk, .. } = &fixture;
    let healthy = scrub(cluster, &["--wait"])?;
    for broker in BROKERS {
        let report = &healthy[broker as usize - 1];
        ensure!(report["repaired"] == 0, "{report}");
        ensure!(report["ended"]["verified_bytes"].as_u64() >= Some(fixture.bytes.len() as u64));
        let (segment, shift) = (fixture.segment(broker), i64::from(broker));
        ensure!(std::fs::read(&segment)? == fixture.bytes);
        // The base offset, the length, the leader epoch, the format and a record.
        for (offset, byte) in [(10, 7), (30, 11), (50, 15), (70, 16), (90, 500)] {
            disk.flip(&segment, fixture.position_of(offset + shift) + byte, 1)?;
        }
        let position = fixture.position_of(120 + 10 * shift);
        disk.fail_block(
            Operation::Read,
            &segment,
            position,
            Lasting::UntilOverwritten,
        )?;
    }
    // The page cache of the others keeps the intact bytes.
    disk.evict(&fixture.segment(2))?;

    let repaired = scrub(cluster, &["--wait"])?;
    for broker in BROKERS {
        ensure!(repaired[broker as usize - 1]["repaired"] == 6, "{repaired}");
        disk.evict(&fixture.segment(broker))?;
        ensure!(std::fs::read(fixture.segment(broker))? == fixture.bytes);
    }
    wait_for_metric(cluster, 3, "tidelog_damage_repaired_total 6").await?;
    ensure!(printed(cluster, "cluster check --json")?.contains("\"repaired\""));
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn damage_without_a_source_is_reported_until_the_source_returns() -> Result<()> {
    let Some(mut fixture) = Fixture::start().await? else {
        return Ok(());
    };
    for broker in [1, 2] {
        let (segment, position) = (fixture.segment(broker), fixture.position_of(77));
        fixture.disk.flip(&segment, position + 500, 1)?;
        fixture.cluster.start_one(broker)?;
    }
    fixture.disk.evict_all()?;
    let cluster = &mut fixture.cluster;
    wait::until("the command fails", RECOVERY_TIMEOUT, async || {
        let error = cluster.failing_command(&["cluster", "scrub", "--wait"])?;
        ensure!(error.contains("damage remains on broker 1,2"), "{error}");
        Ok(Some(()))
    })
    .await?;
    ensure!(printed(cluster, "cluster scrub --status")?.contains("orders-0       77"));
    ensure!(printed(cluster, "cluster status --json")?.contains("\"unrepaired\""));

    cluster.broker_mut(1).kill()?;
    cluster.start_one(1)?;
    wait_for_metric(cluster, 1, "tidelog_damage_unrepaired 1").await?;
    cluster.start_one(3)?;
    for broker in [1, 2] {
        wait_for_metric(&fixture.cluster, broker, "tidelog_damage_unrepaired 0").await?;
        wait::until("the intact segment", RECOVERY_TIMEOUT, async || {
            Ok((std::fs::read(fixture.segment(broker))? == fixture.bytes).then_some(()))
        })
        .await?;
    }
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_scheduled_pass_continues_after_a_restart_and_is_overdue_while_it_cannot_read()
-> Result<()> {
    let Some(mut fixture) = Fixture::start().await? else {
        return Ok(());
    };
    fixture.cluster.start_all().await?;
    let segment = fixture.segment(2);
    let (disk, cluster) = (&fixture.disk, &mut fixture.cluster);
    disk.fail_files_with(Operation::Read, "2/partitions/*.log", Lasting::ForGood, 116)?;
    cluster.command(&[
        "broker",
        "alter",
        "all",
        "--config",
        "log.scrub.interval.ms=15000",
    ])?;
    wait_for_metric(cluster, 2, "tidelog_scrub_overdue 1").await?;
    ensure!(printed(cluster, "cluster check --json")?.contains("\"scrub-overdue\""));
    disk.heal_files()?;
    disk.flip(&segment, 500, 1)?;
    wait_for_metric(cluster, 2, "tidelog_damage_repaired_total 1").await?;
    wait_for_metric(cluster, 2, "tidelog_scrub_overdue 0").await?;

    // The broker was stopped in the middle of a pass.
    cluster.command(&[
        "broker",
        "alter",
        "all",
        "--config",
        "log.scrub.interval.ms=14d",
    ])?;
    cluster.broker_mut(2).stop().await?;
    let began_ms = tidelog_values::clock::now_ms() - 1_000_000;
    let running = json!({"began_ms": began_ms, "verified_bytes": 1_000_000_000});
    let state = json!({"verified_ms": began_ms, "running": running}).to_string();
    std::fs::write(cluster.broker(2).data_dir.join("scrub.json"), state)?;
    cluster.restart(2).await?;
    let ended = scrub(cluster, &["--status", "--wait"])?[1]["ended"].take();
    ensure!(ended["began_ms"] == began_ms, "{ended}");
    ensure!(
        ended["verified_bytes"].as_u64() > Some(1_000_000_000),
        "{ended}"
    );
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_offset_between_gaps_and_a_wrong_index_are_corrected() -> Result<()> {
    let cluster = Cluster::start_with(ClusterOptions {
        settings: vec![("log.cleaner.backoff.ms".to_owned(), "100".to_owned())],
        ..ClusterOptions::default()
    })
    .await?;
    let create = "topic create keys -p 1 -r 3 --config cleanup.policy=compact --config \
                  segment.bytes=1048576 --config min.cleanable.dirty.ratio=0";
    cluster.command(&Vec::from_iter(create.split(' ')))?;
    // Only the batch at offset 2 has a key of its own, and the large ones close the segment.
    let mut wire = Wire::connect(
        cluster
            .broker(topics::leader_of(&cluster, "keys", 0).await?)
            .kafka,
    )
    .await?;
    let small = [0, 0, 1, 0, 0].map(|key| (key, 10));
    for (key, bytes) in small.into_iter().chain([(0, 400_000); 6]) {
        let batch = keyed::batch(
            &[(key, Some(vec![7; bytes]))],
            tidelog_values::clock::now_ms(),
        )?;
        ensure!(
            produce::produce(&mut wire, "keys", 0, batch)
                .await?
                .error_code
                == 0
        );
    }
    let segment =
        |id| segments::partition_dir(cluster.broker(id), "keys", 0).join(format!("{:020}.log", 0));
    let position_of_kept = |id| -> Result<Option<u64>> {
        let mut reader = SegmentReader::open(&segment(id))?;
        let mut batches = Vec::new();
        while let Some(SegmentPart::Batch(batch)) = reader.next_part()? {
            batches.push((batch.header.base_offset, batch.position));
        }
        let is_loose = batches.iter().all(|(offset, _)| *offset != 3);
        let kept = batches.into_iter().find(|(offset, _)| *offset == 2);
        Ok(kept.filter(|_| is_loose).map(|(_, position)| position))
    };
    for id in BROKERS {
        wait::until("the compaction", RECOVERY_TIMEOUT, async || {
            position_of_kept(id)
        })
        .await?;
    }
    cluster.command(&[
        "topic",
        "alter",
        "keys",
        "--config",
        "cleanup.policy=delete",
    ])?;
    let flip = |path: &std::path::Path, position: u64| -> Result<()> {
        use std::os::unix::fs::FileExt as _;
        let byte = std::fs::read(path)?[position as usize] ^ 1;
        Ok(std::fs::File::options()
            .write(true)
            .open(path)?
            .write_all_at(&[byte], position)?)
    };
    flip(&segment(2), position_of_kept(2)?.context("the batch")? + 7)?;
    let index = segment(3).with_extension("timeindex");
    let intact = std::fs::read(&index)?;
    flip(&index, 6)?;

    let repaired = scrub(&cluster, &["--wait"])?;
    let counts = BROKERS.map(|id| repaired[id as usize - 1]["repaired"].as_u64() > Some(0));
    ensure!(counts == [false, true, true], "{repaired}");
    ensure!(position_of_kept(2)?.is_some() && std::fs::read(&index)? == intact);
    Ok(())
}
