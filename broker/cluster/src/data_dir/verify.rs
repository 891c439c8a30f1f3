//! Checks the small state files of a data directory, for `tidelog log verify`.

use super::identity::{self, COPY_NAME, Defect, FILE_NAME, REMEDY_LOST};
use super::{DataDirError, io_error, set_aside};
use serde::de::DeserializeOwned;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use tidelog_replication::forced::{MetadataRecovery, RecoveryOrder};
use tidelog_replication::journal_volume::JOURNAL;
use tidelog_replication::{Roster, has_intact_timelines, state_files};
use tidelog_storage::bad_block;

/// A state file that the broker cannot use.
#[derive(Debug)]
pub struct CorruptFile {
    pub path: PathBuf,
    pub description: String,
    pub remedy: &'static str,
}

/// A file that a data directory may lack.
struct OptionalFile {
    name: &'static str,
    check: fn(&[u8]) -> Option<Defect>,
    remedy: &'static str,
}

const OPTIONAL_FILES: [OptionalFile; 5] = [
    OptionalFile {
        name: state_files::PEERS,
        check: check_json::<Roster>,
        remedy: "make sure that no process runs on a replaced data directory of another broker, and \
                 delete this file; the broker then writes it again",
    },
    OptionalFile {
        name: state_files::RECOVERIES,
        check: check_json::<Vec<MetadataRecovery>>,
        remedy: "copy this file from another broker of this cluster or from a backup of this directory",
    },
    OptionalFile {
        name: state_files::RECOVERY_ORDER,
        check: check_json::<RecoveryOrder>,
        remedy: "delete this file, and run `tidelog cluster force-recover` again",
    },
    OptionalFile {
        name: set_aside::ORDER,
        check: check_json::<set_aside::Order>,
        remedy: "delete this file, and start the broker again",
    },
    OptionalFile {
        name: state_files::TIMELINES,
        check: check_timelines,
        remedy: "start the broker: it writes this file again",
    },
];

fn check_not_blank(bytes: &[u8]) -> Option<Defect> {
    bytes.iter().all(|byte| *byte == 0).then_some(Defect::Empty)
}

fn check_timelines(bytes: &[u8]) -> Option<Defect> {
    let corrupt = || Defect::Corrupt("no checksum matches".to_owned());
    check_not_blank(bytes).or_else(|| (!has_intact_timelines(bytes)).then(corrupt))
}

fn check_json<T: DeserializeOwned>(bytes: &[u8]) -> Option<Defect> {
    let error = serde_json::from_slice::<T>(bytes).err()?;
    check_not_blank(bytes).or_else(|| Some(Defect::Corrupt(error.to_string())))
}

/// Lists the corrupt state files, without changing any. The broker may be running. A directory that
/// is not a data directory has none.
///
/// # Errors
/// Fails if a file cannot be read, or if a newer build has written the directory.
pub fn corrupt_files(dir: &Path) -> Result<Vec<CorruptFile>, DataDirError> {
    let mut found = Vec::new();
    let mut report = |name: &str, defect: Defect, remedy: &'static str| {
        found.push(CorruptFile {
            path: dir.join(name),
            description: format!("the file {defect}"),
            remedy,
        });
    };
    match identity::read_file(&dir.join(FILE_NAME))? {
        Err(Defect::Missing) if !dir.join(JOURNAL).exists() => {}
        Err(defect) => match identity::usable_copy(dir)? {
            Ok(_) => {
                let remedy = "start the broker: it restores this file from broker.json.copy";
                report(FILE_NAME, defect, remedy);
            }
            Err(of_copy) => {
                report(FILE_NAME, defect, REMEDY_LOST);
                report(
                    COPY_NAME,
                    of_copy,
                    "repair broker.json; do not copy this file",
                );
            }
        },
        Ok(_) => match identity::read_file(&dir.join(COPY_NAME))? {
            // Older builds write no copy.
            Ok(_) | Err(Defect::Missing) => {}
            Err(defect) => {
                let remedy = "start the broker: it restores this file from broker.json";
                report(COPY_NAME, defect, remedy);
            }
        },
    }
    for file in OPTIONAL_FILES {
        let path = dir.join(file.name);
        let bytes = match bad_block::read(&path) {
            Err(error) if bad_block::is_bad_block(&error) => {
                report(file.name, Defect::Corrupt(error.to_string()), file.remedy);
                continue;
            }
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            read => read.map_err(|e| io_error(&path, e))?,
        };
        if let Some(defect) = (file.check)(&bytes) {
            report(file.name, defect, file.remedy);
        }
    }
    Ok(found)
}
