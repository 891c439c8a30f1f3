//! Moves an older copy out of the way, so that the broker starts on an empty data directory.
//!
//! The running broker only stores the order, `set-aside.json`. Its next start carries the order out,
//! and repeats that after a crash. The files stay on their volumes, in `older-copy-N/`, which is a
//! complete data directory.

use super::{DataDir, DataDirError, Identity, io_error, read, write};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use tidelog_broker_metadata::metadata::version::FIRST;
use tidelog_replication::{BrokerId, Roster, write_json};
use tidelog_replication::{journal_volume, state_files};
use uuid::Uuid;

pub(super) const ORDER: &str = "set-aside.json";
const PREFIX: &str = "older-copy-";
const CORRUPT_JOURNAL_PREFIX: &str = "journal.damaged-";
/// The directory for the segments of sole replicas that were lost with a journal.
pub const LOST: &str = "lost";

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Order {
    /// The subdirectory for the files, on each volume.
    name: String,
    incarnation: Uuid,
    journal_dir: Option<PathBuf>,
    successor: Uuid,
    cluster_id: String,
}

impl DataDir {
    /// Orders the next start to set this directory's state aside. Returns where that will be.
    ///
    /// # Errors
    /// Fails if the directory cannot be written.
    pub fn order_set_aside(&self) -> io::Result<PathBuf> {
        let journal_dir = self.journal_volume.as_ref().map(|v| v.dir().to_owned());
        let is_unused = |name: &String| {
            let mut dirs = journal_dir.iter().chain([&self.path]);
            dirs.all(|dir| dir.join(name).symlink_metadata().is_err())
        };
        let mut names = (1..u64::MAX).map(|number| format!("{PREFIX}{number}"));
        let name = names.find(is_unused).unwrap_or_default();
        let kept = self.path.join(&name);
        let order = Order {
            name,
            incarnation: self.incarnation,
            journal_dir,
            successor: Uuid::new_v4(),
            cluster_id: self.cluster_id(),
        };
        write_json(&self.path, ORDER, &order).map(|()| kept)
    }

    /// The names of the older copies and corrupt journals that have been set aside and not deleted.
    pub fn set_aside_names(&self) -> Vec<String> {
        let mut names = self.unused_names();
        names.retain(|name| name != LOST);
        names
    }

    /// Like [`DataDir::set_aside_names`], followed by [`LOST`] if it exists.
    pub fn unused_names(&self) -> Vec<String> {
        let mut names = self.listing.names();
        let has_lost = names.iter().any(|name| name == LOST);
        names.retain(|name| name.starts_with(PREFIX) || name.starts_with(CORRUPT_JOURNAL_PREFIX));
        names.extend(has_lost.then(|| LOST.to_owned()));
        names
    }
}

/// Whether the next start will set the state of this data directory aside.
pub fn is_ordered(data_dir: &Path) -> bool {
    data_dir.join(ORDER).exists()
}

/// Carries out the order in a locked directory.
pub(super) fn carry_out(path: &Path, broker: BrokerId) -> Result<(), DataDirError> {
    let file = path.join(ORDER);
    let parse = |bytes: Vec<u8>| Ok(serde_json::from_slice::<Order>(&bytes)?);
    let order = std::fs::read(&file).and_then(parse);
    let order = order.map_err(|error| DataDirError::Unreadable {
        path: file.clone(),
        reason: format!("{error}; delete this file, and start the broker again"),
    })?;
    if read(path, broker)?.is_some_and(|found| found.incarnation == order.incarnation) {
        if let Some(dir) = &order.journal_dir {
            journal_volume::set_aside(dir, order.incarnation.as_u128(), &order.name)?;
        }
        state_files::set_aside(path, &path.join(&order.name)).map_err(|e| io_error(path, e))?;
    }
    if read(path, broker)?.is_none() {
        begin_successor(path, broker, &order)?;
    }
    let removed = std::fs::remove_file(&file).and_then(|()| File::open(path)?.sync_all());
    removed.map_err(|e| io_error(&file, e))
}

/// The successor knows that its cluster exists, so it never helps to form another one.
fn begin_successor(path: &Path, broker: BrokerId, order: &Order) -> Result<(), DataDirError> {
    let roster = Roster {
        met_cluster: order.cluster_id.clone(),
        ..Roster::new(order.successor.as_u128())
    };
    roster.write(path).map_err(|e| io_error(path, e))?;
    let identity = Identity {
        format_version: FIRST,
        broker_id: broker.0,
        incarnation: order.successor,
        cluster_id: String::new(),
    };
    write(path, &identity)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_broker_metadata::config::BrokerConfig;

    fn open(dir: &Path) -> DataDir {
        let set = [format!("data.dir={}", dir.display())];
        let config = BrokerConfig::load(None, std::iter::empty(), &set).expect("a configuration");
        DataDir::open(&config).expect("a data directory")
    }

    #[test]
    fn a_start_completes_the_order_after_a_crash_at_any_step() -> io::Result<()> {
        for moved in 0..=state_files::ALL.len() {
            let dir = tempfile::tempdir()?;
            let path = dir.path();
            let old = open(path);
            old.join_cluster("c").expect("joined");
            for name in [state_files::JOURNAL, "partitions", "certificates"] {
                std::fs::create_dir(path.join(name))?;
            }
            let (kept, incarnation) = (old.order_set_aside()?, old.incarnation);
            drop(old);
            std::fs::create_dir(&kept)?;
            for name in state_files::ALL[..moved]
                .iter()
                .filter(|n| path.join(n).exists())
            {
                std::fs::rename(path.join(name), kept.join(name))?;
            }

            let new = open(path);
            assert!(new.incarnation != incarnation && new.cluster_id().is_empty());
            assert_eq!(new.set_aside_names(), ["older-copy-1"]);
            assert_eq!(
                Roster::read(path, new.incarnation.as_u128())?.met_cluster,
                "c"
            );
            assert!(!is_ordered(path) && !path.join("partitions").exists());
            assert!(path.join("certificates").exists() && kept.join(state_files::JOURNAL).exists());
            assert_eq!(open(&kept).incarnation, incarnation);
        }
        Ok(())
    }
}
