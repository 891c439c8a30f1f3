//! `force-recover.json`: an operator's order to recover the metadata group at the next start.

use crate::lineage::history::MetadataRecovery;
use crate::lineage::roster::Roster;
use crate::state_files::{self, write_json};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

const FILE_NAME: &str = state_files::RECOVERY_ORDER;
const LIFETIME: Duration = Duration::from_secs(3_600);

/// The contents of the file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryOrder {
    /// Sorted broker ids.
    pub lost: Vec<i32>,
    /// How many forced recoveries the data directory had been through when the order was given.
    pub position: usize,
    /// The peer addresses of the other brokers, by broker id.
    pub addresses: BTreeMap<i32, String>,
    /// The brokers to wait for besides the known members of the metadata group. Sorted.
    pub awaited: Vec<i32>,
    /// The choice, once this broker has recorded it.
    pub choice: Option<MetadataRecovery>,
    /// The data directories were restored from copies. The original cluster may still be running, so
    /// such an order neither expires nor is cancelled.
    #[serde(default)]
    pub is_restored: bool,
    /// The directory was marked as replaced, so another one may have voted under its broker's id.
    #[serde(default)]
    pub was_replaced: bool,
    /// The operating system's user who gave the order, for the audit log.
    #[serde(default)]
    pub uid: Option<u32>,
}

impl RecoveryOrder {
    pub fn path(data_dir: &Path) -> PathBuf {
        data_dir.join(FILE_NAME)
    }

    /// An empty order of the user who runs this process.
    pub fn of_current_user() -> RecoveryOrder {
        RecoveryOrder {
            uid: Some(rustix::process::getuid().as_raw()),
            ..RecoveryOrder::default()
        }
    }

    /// Lets the directory with this incarnation id start although it is marked as replaced or as an
    /// older copy. Call after an order is stored.
    ///
    /// # Errors
    /// Fails if the data directory cannot be written.
    pub fn clear_marks(data_dir: &Path, incarnation: u128) -> io::Result<()> {
        let mut roster = Roster::read(data_dir, incarnation)?;
        match roster.clear_marks() {
            true => roster.write(data_dir),
            false => Ok(()),
        }
    }

    /// # Errors
    /// Fails if the file exists and cannot be read or is corrupt.
    pub fn read(data_dir: &Path) -> io::Result<Option<RecoveryOrder>> {
        match std::fs::read(RecoveryOrder::path(data_dir)) {
            Ok(bytes) => Ok(Some(serde_json::from_slice(&bytes)?)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Changes a broker's address, unless the operator has named one.
    pub(super) fn set_address(&mut self, broker: i32, address: &str) {
        if !self.awaited.contains(&broker) {
            self.addresses.insert(broker, address.to_owned());
        }
    }

    /// Whether the order is too old to be carried out. A broker that was stopped cannot know whether the
    /// lost brokers have returned meanwhile, and have acknowledged more records.
    pub(super) fn has_expired(&self, data_dir: &Path) -> bool {
        let modified = std::fs::metadata(RecoveryOrder::path(data_dir)).and_then(|m| m.modified());
        let age = modified.ok().and_then(|modified| modified.elapsed().ok());
        !self.is_restored && self.choice.is_none() && age.is_some_and(|age| age > LIFETIME)
    }

    /// Starts the lifetime of the stored order again, without changing it.
    ///
    /// # Errors
    /// Fails if there is no order, or the data directory cannot be written.
    pub fn renew(data_dir: &Path) -> io::Result<()> {
        let file = File::options()
            .write(true)
            .open(RecoveryOrder::path(data_dir))?;
        file.set_modified(SystemTime::now())
    }

    /// Replaces the file atomically and durably.
    ///
    /// # Errors
    /// Fails if the data directory cannot be written.
    pub fn write(&self, data_dir: &Path) -> io::Result<()> {
        write_json(data_dir, FILE_NAME, self)
    }

    /// Removes the order, and logs why.
    pub(crate) fn cancel(data_dir: &Path, reason: &str) -> io::Result<()> {
        RecoveryOrder::remove(data_dir)?;
        tracing::warn!(
            "the forced recovery is cancelled, because {reason}; if it is still needed, run `tidelog \
             cluster force-recover` again"
        );
        Ok(())
    }

    pub(super) fn remove(data_dir: &Path) -> io::Result<()> {
        std::fs::remove_file(RecoveryOrder::path(data_dir))?;
        File::open(data_dir)?.sync_all()
    }
}
