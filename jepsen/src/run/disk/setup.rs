//! The kind of disks that a run asks for, and the kind that this machine can provide.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};

use super::{Disk, Loss, MARK, device};
use crate::run::volume::MIN_DISK_BYTES;

/// The file system of a disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum FileSystem {
    #[default]
    Ext4,
    Xfs,
}

impl FileSystem {
    /// The command that formats an image, for a device with sectors of 4 KiB.
    pub(super) fn mkfs(self) -> (&'static str, &'static [&'static str]) {
        match self {
            Self::Ext4 => (
                "mkfs.ext4",
                &["-qFj", "-b4096", "-Enodiscard,lazy_itable_init=0"],
            ),
            Self::Xfs => ("mkfs.xfs", &["-q", "-K", "-s", "size=4096"]),
        }
    }
}

/// The disks of a run. A run fails if it cannot have what was asked for explicitly.
#[derive(Args, Clone, Debug, Default)]
pub struct DiskOptions {
    /// File system of the brokers' disks; default: ext4
    #[arg(long)]
    pub file_system: Option<FileSystem>,
    /// Whether the disks have a volatile write cache, which a power loss affects; default: if FUSE is available
    #[arg(long, value_name = "BOOL")]
    pub write_cache: Option<bool>,
    /// Give each broker a second disk for journal.dir; every disk fault affects both
    #[arg(long)]
    pub journal_disk: bool,
}

impl DiskOptions {
    /// Whether any option was given.
    #[must_use]
    pub fn is_explicit(&self) -> bool {
        self.file_system.is_some() || self.write_cache.is_some() || self.journal_disk
    }
}

/// How to create a disk.
pub struct DiskKind {
    pub(super) file_system: FileSystem,
    /// The program that serves a device with a write cache.
    pub(super) device_program: Option<PathBuf>,
}

impl DiskKind {
    /// Finds disks that work here. Adds a line to `skipped` if they lack the default write cache.
    ///
    /// # Errors
    /// Fails without a private mount namespace, loop devices, the file system, or permission to use
    /// them, and without FUSE if the options demand a write cache.
    pub fn choose(options: &DiskOptions, dir: &Path, skipped: &mut Vec<String>) -> Result<Self> {
        ensure!(std::env::var_os(MARK).is_some(), "needs unshare and root");
        let probed = |device_program| {
            let kind = Self {
                file_system: options.file_system.unwrap_or_default(),
                device_program,
            };
            kind.probe(dir).map(|()| kind)
        };
        let cached = || probed(Some(device::compile(dir)?));
        match options.write_cache {
            Some(true) => cached().context("--write-cache"),
            Some(false) => probed(None),
            None => cached().or_else(|error| {
                let kind = probed(None)?;
                skipped.push(format!("loss of unflushed device writes: {error:#}"));
                Ok(kind)
            }),
        }
    }

    fn probe(&self, dir: &Path) -> Result<()> {
        let probed = Disk::create(self, dir, "probe", MIN_DISK_BYTES).and_then(|mut disk| {
            disk.cut_power(Loss::All)?;
            disk.shut_down()
        });
        let _ = fs::remove_file(dir.join("probe.img"));
        let _ = fs::remove_dir(dir.join("probe"));
        probed
    }
}
