//! `force-recover.json`: an operator's order to recover the metadata group at the next start.

use crate::transport::history::MetadataRecovery;
use crate::transport::roster::write_json;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

const FILE_NAME: &str = "force-recover.json";

/// The contents of the file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryOrder {
    /// Sorted broker ids.
    pub lost: Vec<i32>,
    /// How many forced recoveries the data directory had been through when the order was given.
    pub position: usize,
    /// The peer addresses of the other brokers, by broker id.
    pub addresses: BTreeMap<i32, String>,
    /// The choice, once this broker has recorded it.
    pub choice: Option<MetadataRecovery>,
}

impl RecoveryOrder {
    pub fn path(data_dir: &Path) -> PathBuf {
        data_dir.join(FILE_NAME)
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

    /// Replaces the file atomically and durably.
    ///
    /// # Errors
    /// Fails if the data directory cannot be written.
    pub fn write(&self, data_dir: &Path) -> io::Result<()> {
        write_json(data_dir, FILE_NAME, self)
    }

    pub(super) fn remove(data_dir: &Path) -> io::Result<()> {
        std::fs::remove_file(RecoveryOrder::path(data_dir))?;
        File::open(data_dir)?.sync_all()
    }
}
