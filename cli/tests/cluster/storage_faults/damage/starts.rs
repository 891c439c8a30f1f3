//! Corruption that a start meets.

use super::*;
use anyhow::Context as _;
use std::fs;
use tidelog_tests::dev;

impl Fixture {
    fn last_journal_file(&self, broker: BrokerId) -> Result<PathBuf> {
        let files = fs::read_dir(self.cluster.broker(broker).data_dir.join("journal"))?;
        let mut files = Vec::from_iter(files.flatten().map(|entry| entry.path()));
        files.sort();
        let has_batch = |path: &PathBuf| {
            fs::read(path)
                .is_ok_and(|bytes| bytes.iter().skip(4096).take(64).any(|byte| *byte != 0))
        };
        files.into_iter().rfind(has_batch).context("a journal file")
    }

    /// The output of a `log verify` that finds corruption.
    fn verify(&self, broker: BrokerId) -> Result<String> {
        let dir = self.cluster.broker(broker).data_dir.display().to_string();
        let output = dev::run(&["log", "verify", &dir])?;
        ensure!(!output.status.success(), "no corruption is found");
        Ok(String::from_utf8(output.stdout)?)
    }
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_starts_with_unreadable_blocks_and_repairs_them() -> Result<()> {
    let Some(mut fixture) = Fixture::start().await? else {
        return Ok(());
    };
    let segment = fixture.segment(1);
    fixture.fail_block(&segment, 0)?;
    fixture.fail_block(&segment, fixture.bytes.len() as u64 - 1)?;
    fixture.fail_block(
        &fixture.cluster.broker(1).data_dir.join("broker.json.copy"),
        0,
    )?;
    fixture.fail_block(&fixture.cluster.broker(1).data_dir.join("timelines"), 0)?;
    let report = fixture.verify(1)?;
    ensure!(
        report.contains("cannot read the block at byte 0") && report.contains("remedy"),
        "{report}"
    );
    fixture.cluster.start_all().await?;
    write(&fixture.cluster, RECORDS..RECORDS + 5).await?;
    fixture.wait_for_repair(1, RECORDS + 5).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn missing_bytes_and_a_missing_directory_are_copied_again() -> Result<()> {
    let Some(mut fixture) = Fixture::start().await? else {
        return Ok(());
    };
    fs::write(fixture.segment(1), &fixture.bytes[..5000])?;
    fs::remove_dir_all(fixture.segment(2).parent().context("a directory")?)?;
    fixture.cluster.start_all().await?;
    fixture.wait_for_repair(1, RECORDS).await?;
    fixture.wait_for_repair(2, RECORDS).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_journal_is_rebuilt_without_losing_the_only_intact_batch() -> Result<()> {
    let Some(mut fixture) = Fixture::start().await? else {
        return Ok(());
    };
    fixture.fail_block(&fixture.last_journal_file(1)?, 4096)?;
    ensure!(fixture.verify(1)?.contains("moves the journal aside"));
    for broker in [2, 3] {
        fixture
            .disk
            .flip(&fixture.segment(broker), fixture.position_of(100) + 500, 1)?;
    }
    fixture.disk.evict_all()?;
    fixture.cluster.start_all().await?;
    for broker in BROKERS {
        fixture.wait_for_repair(broker, RECORDS).await?;
    }
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_volume_that_fails_all_reads_has_nothing_set_aside() -> Result<()> {
    let Some(mut fixture) = Fixture::start().await? else {
        return Ok(());
    };
    // The page cache outlives the volume, and still has the small files.
    let (data, journal) = (
        fixture.cluster.broker(1).data_dir.clone(),
        fixture.last_journal_file(1)?,
    );
    fixture.disk.evict(&journal)?;
    fixture
        .disk
        .fail_files(Operation::Read, "*", Lasting::ForGood)?;
    fixture.cluster.start_one(1)?;
    fixture.cluster.broker_mut(1).wait_for_failed_exit().await?;
    fixture.disk.heal()?;
    ensure!(journal.exists() && !data.join("journal.rebuild").exists());
    fixture.cluster.start_all().await?;
    fixture.wait_for_repair(1, RECORDS).await
}
