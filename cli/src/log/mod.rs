//! `tidelog log`: inspects a broker's files offline.
//!
//! `list` summarizes partitions, `dump` prints a segment or an index, `journal` prints the journal,
//! and `verify` reads everything and reports corruption with its remedy. All are read-only and may
//! run alongside a broker, although data that it is writing may then appear incomplete.

mod checkpoints;
mod dump;
mod journal;
mod list;
mod readings;
mod remote;
mod removals;
mod verify;

use anyhow::{Context, Error, Result, anyhow, bail};
use clap::{Args, Subcommand};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::slice;
use tidelog_commands::output::{OutputOptions, is_closed_pipe};
use tidelog_storage::log::inspect::segments;

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tidelog log list tidelog-data/1\n  \
                  tidelog log dump tidelog-data/1/partitions/orders-0 --records\n  \
                  tidelog log verify tidelog-data/1")]
pub struct Log {
    #[command(flatten)]
    output: OutputOptions,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the partitions in a data directory with their segments, offsets, sizes and remote ranges
    #[command(after_help = "Example:\n  tidelog log list tidelog-data/1")]
    List {
        /// The broker's data.dir, or the directory of one partition
        #[arg(value_name = "DIR")]
        folder: PathBuf,
    },
    /// Print the batches of segments, index entries, aborted transactions or remote ranges
    #[command(
        after_help = "Examples:\n  tidelog log dump tidelog-data/1/partitions/orders-0\n  \
                      tidelog log dump 00000000000000000000.log --records --output json\n  \
                      tidelog log dump 00000000000000000000.index 00000000000000000000.txnindex"
    )]
    Dump(dump::Dump),
    /// Print the batches of the journal, or the Raft records in them
    #[command(after_help = "Examples:\n  tidelog log journal tidelog-data/1\n  \
                      tidelog log journal tidelog-data/1 --records --group 0")]
    Journal(journal::Journal),
    /// Verify every checksum, offset and index entry, and report corruption with its remedy
    #[command(after_help = "Examples:\n  tidelog log verify tidelog-data/1\n  \
                      tidelog log verify tidelog-data/1/partitions/orders-0 --output json")]
    Verify {
        /// The broker's data.dir, the directory of one partition, or one segment
        path: PathBuf,
        /// Where the broker's journal.dir is mounted, if not at the path of its last start
        #[arg(long, value_name = "DIR")]
        journal_dir: Option<PathBuf>,
    },
}

impl Log {
    pub fn run(self) -> Result<()> {
        let json = self.output.json();
        self.command
            .paths()
            .iter()
            .try_for_each(|path| exists(path))?;
        let done = match self.command {
            Command::List { folder: dir } => list::run(&dir, json),
            Command::Dump(dump) => dump.run(json),
            Command::Journal(journal) => journal.run(json),
            Command::Verify { path, journal_dir } => {
                verify::run(&path, journal_dir.as_deref(), json)
            }
        };
        match done {
            Err(error) if is_closed_pipe(&error) => Ok(()),
            done => done,
        }
    }
}

impl Command {
    /// The paths that the command reads.
    fn paths(&self) -> &[PathBuf] {
        match self {
            Command::List { folder: path } | Command::Verify { path, .. } => slice::from_ref(path),
            Command::Dump(dump) => &dump.paths,
            Command::Journal(journal) => slice::from_ref(&journal.path),
        }
    }
}

/// # Errors
/// Fails if the path does not exist, with a hint on where brokers keep their files.
fn exists(path: &Path) -> Result<()> {
    if let Err(error) = std::fs::metadata(path) {
        let shown = path.display();
        if error.kind() == ErrorKind::NotFound {
            bail!(
                "{shown}: no such file or directory; a broker keeps its files in its data.dir, \
                 which is tidelog-data/1 and so on for `tidelog dev`"
            );
        }
        return Err(error).with_context(|| format!("read {shown}"));
    }
    Ok(())
}

/// The error for a path that holds no partition, with a hint on what to pass instead.
fn not_a_partition_error(path: &Path) -> Error {
    let shown = path.display();
    let first = path.join("1");
    if first.join("partitions").is_dir() {
        let first = first.display();
        return anyhow!(
            "{shown} has a directory for each broker; specify one of them, such as {first}"
        );
    }
    anyhow!(
        "{shown} has neither a partitions directory nor segments; specify a broker's data.dir \
         or the directory of a partition"
    )
}

/// The partition directories in a data directory, or `dir` itself if it is one.
fn partition_dirs(dir: &Path) -> Result<Vec<PathBuf>> {
    let all = dir.join("partitions");
    if !all.is_dir() {
        // A tiered partition may have all its records in remote storage.
        let is_tiered = || !matches!(remote::RemotePart::read(dir), Ok(None));
        if !dir.is_dir() || segments(dir)?.is_empty() && !is_tiered() {
            return Err(not_a_partition_error(dir));
        }
        return Ok(vec![dir.to_owned()]);
    }
    let entries = std::fs::read_dir(&all).with_context(|| format!("read {}", all.display()))?;
    let mut dirs = Vec::new();
    for entry in entries {
        let path = entry?.path();
        if path.is_dir() {
            dirs.push(path);
        }
    }
    dirs.sort_by_key(|path| topic_and_partition(path));
    Ok(dirs)
}

/// Splits `orders-10` into `("orders", 10)`, so that it sorts after `orders-9`.
fn topic_and_partition(dir: &Path) -> (String, i32) {
    let name = name(dir);
    let split = name
        .rsplit_once('-')
        .and_then(|(topic, n)| Some((topic.to_owned(), n.parse().ok()?)));
    split.unwrap_or((name, -1))
}

/// The last component of a path.
fn name(path: &Path) -> String {
    path.file_name()
        .map_or_else(String::new, |name| name.to_string_lossy().into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_path_gets_a_hint() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let missing = exists(&dir.path().join("nosuch")).expect_err("the path does not exist");
        assert!(missing.to_string().contains("data.dir"), "{missing}");
        let message = || partition_dirs(dir.path()).expect_err("empty").to_string();
        assert!(
            message().contains("specify a broker's data.dir"),
            "{}",
            message()
        );
        std::fs::create_dir_all(dir.path().join("1/partitions")).expect("create the directory");
        assert!(
            message().contains("such as") && message().ends_with("/1"),
            "{}",
            message()
        );
    }
}
