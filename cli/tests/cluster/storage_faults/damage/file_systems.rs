//! File systems that ignore case, or lack shared mappings.

use super::*;
use tidelog_tests::dev::{self, Dev};

async fn start_dev(disk: &FaultyDisk, port: u16, out: &std::path::Path) -> Result<Dev> {
    let (data, port) = (disk.data_dir().display().to_string(), port.to_string());
    let mut dev = Dev::start(
        &["--brokers", "1", "--data", &data, "--base-port", &port],
        out,
    )?;
    dev.wait_for_output("ready: bootstrap", RECOVERY_TIMEOUT)
        .await?;
    Ok(dev)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn topics_that_differ_in_case_share_no_files() -> Result<()> {
    let Some(disk) = FaultyDisk::mount(Options {
        ignores_case: true,
        ..Options::default()
    })?
    else {
        return Ok(());
    };
    let (port, out) = (dev::free_base_port()?, tempfile::tempdir()?);
    let broker = dev::kafka(port, 0);
    let command = |args: &[&str]| {
        let output = dev::run(&[args, &["--bootstrap", &broker.to_string()]].concat())?;
        ensure!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(())
    };
    let mut topics = vec![("Orders", 1), ("orders", 2), ("ORDERS", 3)];
    let mut dev = start_dev(&disk, port, &out.path().join("first")).await?;
    for (topic, number) in &topics {
        command(&["topic", "create", topic, "--partitions", "1"])?;
        wait::until("the record to be written", RECOVERY_TIMEOUT, async || {
            let batch = produce::batch([Bytes::from(number.to_string())])?;
            let produced =
                produce::produce(&mut Wire::connect(broker).await?, topic, 0, batch).await?;
            Ok((produced.error_code == 0).then_some(()))
        })
        .await?;
    }
    // The first of them to be deleted has a directory with a hash, and the second the usual one.
    for deleted in ["orders", "Orders", "ORDERS"] {
        dev.stop().await?;
        dev = start_dev(
            &disk,
            port,
            &out.path()
                .join(deleted.to_owned() + &topics.len().to_string()),
        )
        .await?;
        for (topic, number) in &topics {
            let records = read::read_replica(broker, topic, 0, 1).await?;
            ensure!(records == [(0, *number)], "{topic} has {records:?}");
        }
        command(&["topic", "delete", deleted])?;
        topics.retain(|(topic, _)| *topic != deleted);
    }
    wait::until(
        "the directories to be removed",
        RECOVERY_TIMEOUT,
        async || {
            let mut dirs = std::fs::read_dir(disk.data_dir().join("1/partitions"))?.flatten();
            let is_left = dirs.any(|dir| {
                dir.file_name()
                    .to_string_lossy()
                    .to_lowercase()
                    .starts_with(TOPIC)
            });
            Ok((!is_left).then_some(()))
        },
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_system_without_shared_mappings_is_refused() -> Result<()> {
    let options = Options {
        refuses_shared_mappings: true,
        ..Options::default()
    };
    let Some(disk) = FaultyDisk::mount(options)? else {
        return Ok(());
    };
    let (data, port) = (
        disk.data_dir().display().to_string(),
        dev::free_base_port()?.to_string(),
    );
    let out = tempfile::NamedTempFile::new()?;
    let args = ["--brokers", "1", "--data", &data, "--base-port", &port];
    let mut dev = Dev::start(&args, out.path())?;
    let (status, printed) = (dev.wait_for_exit(RECOVERY_TIMEOUT).await?, dev.printed());
    ensure!(
        !status.success() && printed.contains("cannot map files"),
        "{printed}"
    );
    Ok(())
}
