//! `tidelog bench disk`: measures a disk without a cluster. `scratch` holds the temporary files,
//! `loads` writes to them, `estimate` derives a broker's rates, and `report` prints everything.

mod estimate;
mod loads;
mod report;
mod scratch;

use crate::interrupts::Interrupts;
use crate::units;
use anyhow::{Context, Result, bail};
use clap::Args;
use loads::Loads;
use report::Report;
use scratch::Scratch;
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

const SECONDS_MAX: u64 = 24 * 60 * 60;

#[derive(Debug, Args)]
pub struct Disk {
    /// An existing directory on the disk; its files are not touched
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// Duration of the whole measurement
    #[arg(long, default_value = "20", value_parser = seconds)]
    seconds: u64,
    /// Most disk space to use
    #[arg(long, default_value = "256MiB", value_name = "SIZE", value_parser = space)]
    space: u64,
    /// Write through the page cache and call fdatasync, like a broker with journal.direct.io=false
    #[arg(long)]
    no_direct_io: bool,
}

fn seconds(text: &str) -> Result<u64, String> {
    match units::positive_seconds(text)? {
        seconds @ ..=SECONDS_MAX => Ok(seconds),
        _ => Err("must be at most one day".to_owned()),
    }
}

fn space(text: &str) -> Result<u64, String> {
    match units::bytes(text)? {
        bytes @ loads::SPACE_BYTES_MIN.. => Ok(bytes),
        _ => Err(format!(
            "must be at least {}MiB",
            loads::SPACE_BYTES_MIN >> 20
        )),
    }
}

impl Disk {
    pub async fn run(self, is_json: bool) -> Result<()> {
        // Listen for signals before creating files, or a signal in between would leak them.
        let mut interrupts = Interrupts::new()?;
        let mut hangups = signal(SignalKind::hangup()).context("listen for signals")?;
        let is_stopped = Arc::new(AtomicBool::new(false));
        let scratch_dir = Scratch::path_in(&self.dir);
        let mut measuring = tokio::task::spawn_blocking({
            let is_stopped = is_stopped.clone();
            move || self.measure(&is_stopped)
        });
        tokio::select! {
            report = &mut measuring => return print(&report??, is_json),
            () = interrupts.next() => {}
            _ = hangups.recv() => {}
        }
        is_stopped.store(true, Ordering::Relaxed);
        // A second signal ends the wait for a disk that does not respond.
        tokio::select! {
            report = measuring => report??,
            () = interrupts.next() => bail!("interrupted; {} was not deleted", scratch_dir.display()),
        };
        bail!("interrupted; the temporary files were deleted")
    }

    fn measure(self, is_stopped: &AtomicBool) -> Result<Report> {
        let scratch = Scratch::create(&self.dir, self.space)?;
        let loads = Loads {
            dir: scratch.path(),
            duration: Duration::from_secs(self.seconds),
            space_bytes: self.space,
            tries_direct_io: !self.no_direct_io,
            is_stopped,
        };
        let measured = loads.run().map_err(|e| scratch::explain(&self.dir, e))?;
        let is_in_memory = scratch.is_in_memory();
        scratch.delete()?;
        Ok(Report {
            dir: self.dir,
            is_in_memory,
            measured,
        })
    }
}

fn print(report: &Report, is_json: bool) -> Result<()> {
    let mut out = std::io::stdout().lock();
    if is_json {
        writeln!(out, "{}", report.as_json())?;
    } else {
        report.write_text(&mut out)?;
    }
    for warning in report.warnings() {
        eprintln!("tidelog: warning: {}", crate::color::plain(&warning));
    }
    Ok(())
}
