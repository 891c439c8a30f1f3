//! `tidelog bench disk`: its output, its errors, and what it leaves in the directory.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;
use tidelog_tests::cluster::binary;
use tidelog_tests::small_disk::SmallDisk;
use tidelog_tests::wait;
use tokio::time::timeout;

use super::RECOVERY_TIMEOUT;

const SHORT: &str = "--seconds 1 --space 8MiB";

fn command(dir: &Path, options: &str) -> Result<Command> {
    let mut command = Command::new(binary()?);
    command.args(["bench", "disk"]).arg(dir);
    command.args(options.split(' '));
    Ok(command)
}

/// Returns the standard output and the standard error of a run that must exit with `code`.
fn run(dir: &Path, options: &str, code: i32) -> Result<(String, String)> {
    let output = command(dir, options)?.output()?;
    let errors = String::from_utf8(output.stderr)?;
    ensure!(output.status.code() == Some(code), "{options}: {errors}");
    Ok((String::from_utf8(output.stdout)?, errors))
}

fn ensure_error(dir: &Path, options: &str, code: i32, expected: &str) -> Result<()> {
    let (printed, errors) = run(dir, options, code)?;
    ensure!(printed.is_empty() && errors.contains(expected), "{errors}");
    Ok(())
}

fn entries(dir: &Path) -> Result<usize> {
    Ok(fs::read_dir(dir)?.count())
}

#[slow("run by .ci/run slow")]
#[test]
fn a_disk_is_measured_and_its_files_are_kept() -> Result<()> {
    let dir = TempDir::new()?;
    fs::write(dir.path().join("journal"), "kept")?;
    let (printed, _) = run(dir.path(), &format!("{SHORT} --no-direct-io --json"), 0)?;
    let report: Value = serde_json::from_str(&printed)?;
    let number = |pointer: &str| {
        let number = report.pointer(pointer).and_then(Value::as_f64);
        let positive = number.filter(|number| *number > 0.0);
        positive.with_context(|| format!("{pointer} in {report}"))
    };
    ensure!(report["direct_io"] == false, "{report}");
    ensure!(number("/write_ms/p50")? <= number("/write_ms/p99")?);
    ensure!(number("/write_ms/p50")? == number("/estimate/acknowledgement_ms")?);
    number("/operations_per_second")?;
    number("/appends_per_second")?;
    for batches in ["large_batches", "small_batches"] {
        let estimate = number(&format!("/estimate/{batches}_megabytes_per_second"))?;
        ensure!(estimate < number("/megabytes_per_second")?, "{report}");
    }
    ensure!(entries(dir.path())? == 1);
    ensure!(fs::read(dir.path().join("journal"))? == b"kept");
    Ok(())
}

#[slow("run by .ci/run slow")]
#[test]
fn unusable_directories_and_options_are_rejected() -> Result<()> {
    let dir = TempDir::new()?;
    let (missing, file) = (dir.path().join("missing"), dir.path().join("file"));
    fs::write(&file, "kept")?;
    ensure_error(&missing, SHORT, 1, "missing does not exist")?;
    ensure_error(&file, SHORT, 1, "file is not a directory")?;
    ensure_error(dir.path(), "--space 1000000GiB", 1, "lower --space")?;
    ensure_error(dir.path(), "--space 1MiB", 2, "at least 8MiB")?;
    ensure_error(dir.path(), "--seconds 0", 2, "at least 1")?;
    ensure_error(dir.path(), "--seconds 2d", 2, "at most one day")?;
    ensure!(entries(dir.path())? == 1 && fs::read(file)? == b"kept");
    Ok(())
}

#[slow("run by .ci/run slow")]
#[test]
fn a_disk_in_memory_a_full_one_and_a_read_only_one_are_reported() -> Result<()> {
    // The run has exactly the space that it may use.
    let Some(disk) = SmallDisk::mount(8)? else {
        eprintln!("SKIPPED: this test needs permission to mount small disks");
        return Ok(());
    };
    let dir = disk.data_dir();
    fs::create_dir(&dir)?;
    let (printed, errors) = run(&dir, SHORT, 0)?;
    ensure!(errors.contains("is in memory"), "{errors}");
    for label in ["lone write", "bandwidth", "operations", "small batches"] {
        ensure!(printed.contains(&format!("\n{label}  ")), "{printed}");
    }

    disk.fill()?;
    ensure_error(&dir, SHORT, 1, "has 0 MiB of free space")?;
    ensure!(entries(&dir)? == 0);
    disk.free()?;
    let mut mount = Command::new("mount");
    mount.args(["-o", "remount,ro"]);
    ensure!(
        mount
            .arg(dir.parent().context("a mount point")?)
            .status()?
            .success()
    );
    ensure_error(&dir, SHORT, 1, "read-only file system")
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_signal_ends_the_run_and_deletes_its_files() -> Result<()> {
    let dir = TempDir::new()?;
    for signal in [Signal::INT, Signal::TERM, Signal::HUP] {
        let command = command(dir.path(), "--seconds 1h --space 8MiB")?;
        let mut command = tokio::process::Command::from(command);
        let process = command.stderr(Stdio::piped()).kill_on_drop(true).spawn()?;
        let id = process.id().context("the benchmark is not running")?;
        let file = dir.path().join(format!("tidelog-bench-{id}/journal"));
        wait::until("the benchmark's file", RECOVERY_TIMEOUT, async || {
            Ok(file.exists().then_some(()))
        })
        .await?;
        kill_process(Pid::from_raw(id as i32).context("a process id")?, signal)?;
        let output = timeout(RECOVERY_TIMEOUT, process.wait_with_output()).await??;
        let errors = String::from_utf8(output.stderr)?;
        ensure!(output.status.code() == Some(1), "{signal:?}: {errors}");
        ensure!(errors.contains("interrupted"), "{signal:?}: {errors}");
        ensure!(entries(dir.path())? == 0, "{signal:?}");
    }
    Ok(())
}
