//! Ensures that `tidelog dev --temporary` leaves nothing behind, however it exits.
//!
//! The command removes its directory when it stops. If it is killed, its brokers do: each has a
//! pipe as standard input whose other end closes when the command dies.

use anyhow::{Context, Result};
use rustix::process::getppid;
use std::fs::{self, DirBuilder};
use std::io::ErrorKind;
use std::os::fd::AsFd;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
use tokio::signal::unix::{SignalKind, signal};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A new directory that is removed on drop.
pub struct TempDir(PathBuf);

impl TempDir {
    /// Creates a directory under the system's temporary directory (`TMPDIR`).
    ///
    /// # Errors
    /// Fails if the directory cannot be created.
    pub fn create() -> Result<TempDir> {
        let parent = std::path::absolute(std::env::temp_dir())?;
        let mut number = 0;
        loop {
            let path = parent.join(format!("tidelog-dev-{}-{number}", std::process::id()));
            match DirBuilder::new().mode(0o700).create(&path) {
                Ok(()) => return Ok(TempDir(path)),
                // Left over from an earlier process with the same id.
                Err(error) if error.kind() == ErrorKind::AlreadyExists => number += 1,
                Err(error) => {
                    let shown = path.display();
                    return Err(error).with_context(|| format!("create directory {shown}"));
                }
            }
        }
    }

    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.0) {
            eprintln!("cannot remove {}: {error}", self.0.display());
        }
    }
}

/// Waits until this command is orphaned: its parent process has exited or its terminal has closed.
pub async fn abandoned() {
    let hangup = async {
        match signal(SignalKind::hangup()) {
            Ok(mut hangup) => drop(hangup.recv().await),
            Err(_) => std::future::pending().await,
        }
    };
    // Poll instead of using the parent-death signal, which fires when the spawning thread exits.
    // Test runners spawn processes from short-lived threads.
    let parent = getppid();
    let orphaned = async {
        while getppid() == parent {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        () = hangup => {}
        () = orphaned => {}
    }
}

/// A broker's end of the pipe that closes when `tidelog dev` exits.
pub struct ParentPipe {
    input: pipe::Receiver,
    dir: PathBuf,
}

impl ParentPipe {
    /// `dir` is this broker's directory, inside the cluster's.
    ///
    /// # Errors
    /// Fails if standard input is not a pipe.
    pub fn open(dir: PathBuf) -> Result<ParentPipe> {
        let input = std::io::stdin().as_fd().try_clone_to_owned()?;
        let input = pipe::Receiver::from_owned_fd(input).context("standard input")?;
        Ok(ParentPipe { input, dir })
    }

    /// Waits until `tidelog dev` has exited.
    pub async fn closed(&mut self) {
        let mut byte = [0];
        // Nothing is ever written. An error counts as end of file.
        while matches!(self.input.read(&mut byte).await, Ok(1..)) {}
    }

    /// Removes the broker's directory, and the cluster's if it is then empty.
    ///
    /// # Errors
    /// Fails if the broker's directory cannot be removed completely.
    pub fn remove_dir(&self) -> Result<()> {
        let shown = self.dir.display();
        fs::remove_dir_all(&self.dir).with_context(|| format!("remove {shown}"))?;
        if let Some(cluster) = self.dir.parent() {
            super::remote::remove_if_unused(cluster);
            // This fails while other brokers' directories remain.
            let _ = fs::remove_dir(cluster);
        }
        Ok(())
    }
}
