//! The data directory: its owner, and the lock that keeps other broker processes out.
//!
//! [`set_aside`] empties a directory that is an older copy, and [`consent`] lets an empty one replace
//! its predecessor. [`verify`] finds corrupt state files, and `listing` reads the names of all files.

pub mod consent;
mod identity;
mod listing;
pub mod set_aside;
pub mod verify;

pub use identity::has_identity;

use identity::{Identity, REMEDY_LOST, read, read_or_create, repair, write};
use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tidelog_broker_metadata::config::BrokerConfig;
use tidelog_replication::journal_volume::{
    DataDirIdentity, JOURNAL, JournalDirError, JournalVolume, Layout, OWNER,
};
use tidelog_replication::{BrokerId, FileLock};
use tidelog_storage::probe;
use uuid::Uuid;

const LOCK: &str = "broker.lock";

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error("{} is in use by another broker process", .0.display())]
    Locked(PathBuf),
    #[error(
        "{} belongs to broker {theirs}, not to broker {ours}: set broker.id = {theirs} or use another data.dir",
        path.display()
    )]
    OtherBroker {
        path: PathBuf,
        theirs: i32,
        ours: i32,
    },
    #[error(
        "{} belongs to cluster {theirs}, but its seed.brokers belong to cluster {ours}",
        path.display()
    )]
    OtherCluster {
        path: PathBuf,
        theirs: String,
        ours: String,
    },
    #[error("{}: {reason}", path.display())]
    Unreadable { path: PathBuf, reason: String },
    #[error(
        "{} has a journal but no broker.json, so the broker that wrote it is unknown: {remedy}",
        .0.display(),
        remedy = REMEDY_LOST
    )]
    NoIdentity(PathBuf),
    #[error(
        "{} contains Apache Kafka data, which Tidelog cannot read. Use a new directory for \
         this broker (data.dir, or log.dirs in a Kafka properties file), and copy the topics \
         from the running Kafka cluster with MirrorMaker 2 or `tidelog cluster backup`: see \
         docs/guides/migration.md",
        .0.display()
    )]
    KafkaLogDir(PathBuf),
    #[error(
        "data.dir {} is a journal volume: check that the volumes of data.dir and journal.dir are not \
         swapped",
        .0.display()
    )]
    JournalVolume(PathBuf),
    #[error(
        "data.dir {} cannot hold records, because {}: use a local file system, such as ext4 or XFS, \
         or in a container a named volume",
        .0.display(),
        .1
    )]
    FileSystem(PathBuf, probe::Unsupported),
    #[error(transparent)]
    Journal(#[from] JournalDirError),
}

/// A locked data directory.
pub struct DataDir {
    path: PathBuf,
    pub incarnation: Uuid,
    /// The locked `journal.dir`, if it is set.
    pub journal_volume: Option<Arc<JournalVolume>>,
    identity: Mutex<Identity>,
    listing: Arc<listing::Listing>,
    /// Released when the process exits, also after a crash.
    _lock: FileLock,
}

impl DataDir {
    /// Locks the directory and its journal's volume, and checks that both belong to this broker.
    /// Creates them if neither has been used.
    pub fn open(config: &BrokerConfig) -> Result<DataDir, DataDirError> {
        let (path, broker) = (Path::new(&config.fixed.data_dir), config.broker_id());
        reject_kafka_log_dir(path)?;
        reject_journal_volume(path)?;
        let is_unused = !has_identity(path) && !path.join(JOURNAL).exists();
        if is_unused && !set_aside::is_ordered(path) {
            // The data volume may be mounted later, and its mount point must stay empty until then.
            layout(config, None)?.check_before_creation()?;
        }
        std::fs::create_dir_all(path).map_err(|e| io_error(path, e))?;
        let lock = lock(path)?;
        probe::check(&path.join(LOCK)).map_err(|e| DataDirError::FileSystem(path.to_owned(), e))?;
        match set_aside::is_ordered(path) {
            true => {
                // After a crash, only `broker.json` shows whose files are left.
                if let Some(identity) = read(path, broker)? {
                    repair(path, &identity)?;
                }
                set_aside::carry_out(path, broker)?;
            }
            false => consent::withdraw(path)?,
        }
        let identity = read_or_create(path, broker)?;
        let journal_volume = layout(config, Some(&identity))?.open()?.map(Arc::new);
        repair(path, &identity)?;
        // An operator needs this value to write `broker.json` again.
        tracing::info!(
            "the data directory has the incarnation {}",
            identity.incarnation
        );
        let volume = journal_volume.iter().map(|v| ("journal.dir", v.dir()));
        for (setting, dir) in volume.chain([("data.dir", path)]) {
            if let Err(error) = hide_from_others(dir) {
                let dir = dir.display();
                tracing::warn!(
                    "all users can read {setting} {dir}; run `chmod o-rwx` on it: {error}"
                );
            }
        }
        let pid = path.join("broker.pid");
        match std::fs::write(&pid, format!("{}\n", std::process::id())) {
            // Only a running broker can free space.
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                tracing::warn!("cannot write {}: {error}", pid.display());
            }
            written => written.map_err(|e| io_error(&pid, e))?,
        }
        Ok(DataDir {
            path: path.to_owned(),
            incarnation: identity.incarnation,
            journal_volume,
            identity: Mutex::new(identity),
            listing: listing::Listing::new(path),
            _lock: lock,
        })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The id of the cluster that this directory belongs to. Empty until the broker has joined one.
    pub fn cluster_id(&self) -> String {
        self.identity().cluster_id.clone()
    }

    fn identity(&self) -> MutexGuard<'_, Identity> {
        self.identity.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The `metadata.version` of the directory's contents. Unlike the metadata, it is current as
    /// soon as the broker has started.
    pub fn format_version(&self) -> u32 {
        self.identity().format_version
    }

    /// Durably raises the directory's `metadata.version`. Builds that do not support that version
    /// will refuse to open it.
    pub fn raise_format(&self, version: u32) -> Result<(), DataDirError> {
        let mut identity = self.identity();
        if version <= identity.format_version {
            return Ok(());
        }
        identity.format_version = version;
        write(&self.path, &identity)
    }

    /// Records the cluster that this directory belongs to, or checks that it has not changed.
    pub fn join_cluster(&self, cluster_id: &str) -> Result<(), DataDirError> {
        let mut identity = self.identity();
        if identity.cluster_id == cluster_id {
            return Ok(());
        }
        if !identity.cluster_id.is_empty() {
            return Err(DataDirError::OtherCluster {
                path: self.path.clone(),
                theirs: identity.cluster_id.clone(),
                ours: cluster_id.to_owned(),
            });
        }
        cluster_id.clone_into(&mut identity.cluster_id);
        write(&self.path, &identity)
    }
}

fn io_error(path: &Path, source: io::Error) -> DataDirError {
    DataDirError::Io {
        path: path.to_owned(),
        source,
    }
}

fn lock(path: &Path) -> Result<FileLock, DataDirError> {
    let lock_path = path.join(LOCK);
    let lock = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&lock_path)
        .map_err(|e| io_error(&lock_path, e))?;
    FileLock::acquire(lock).map_err(|error| match error {
        TryLockError::WouldBlock => DataDirError::Locked(path.to_owned()),
        TryLockError::Error(error) => io_error(&lock_path, error),
    })
}

fn layout(config: &BrokerConfig, identity: Option<&Identity>) -> Result<Layout, DataDirError> {
    let absolute = |dir: &Path| std::path::absolute(dir).map_err(|e| io_error(dir, e));
    let journal_dir = &config.fixed.journal_dir;
    let journal_dir = (!journal_dir.is_empty()).then(|| Path::new(journal_dir));
    Ok(Layout {
        broker: config.broker_id(),
        // An empty `data.dir` is the working directory.
        data_dir: absolute(&Path::new(".").join(&config.fixed.data_dir))?,
        journal_dir: journal_dir.map(absolute).transpose()?,
        file_bytes: config.fixed.journal_file_bytes,
        identity: identity.map(|identity| DataDirIdentity {
            incarnation: identity.incarnation.as_u128(),
            cluster_id: identity.cluster_id.clone(),
        }),
    })
}

/// The directory of a broker's journal files. The broker may be running.
///
/// # Errors
/// Fails if the broker would refuse its journal.
pub fn journal_files_dir(config: &BrokerConfig) -> Result<PathBuf, DataDirError> {
    let identity = read(Path::new(&config.fixed.data_dir), config.broker_id())?;
    Ok(layout(config, identity.as_ref())?.check()?)
}

/// The directories of a broker that is stopped, and cannot start while this value exists.
pub struct StoppedBroker {
    pub layout: Layout,
    /// Whether a broker has used the data directory.
    pub is_used: bool,
    _lock: Option<FileLock>,
}

impl StoppedBroker {
    /// Locks the data directory, unless it is unused.
    ///
    /// # Errors
    /// Fails if the broker is running, or the directory belongs to another one.
    pub fn lock(config: &BrokerConfig) -> Result<StoppedBroker, DataDirError> {
        let (path, broker) = (Path::new(&config.fixed.data_dir), config.broker_id());
        reject_journal_volume(path)?;
        let lock = read(path, broker)?.map(|_| lock(path)).transpose()?;
        let identity = read(path, broker)?.filter(|_| lock.is_some());
        if identity.is_none() && path.join(JOURNAL).exists() {
            return Err(DataDirError::NoIdentity(path.to_owned()));
        }
        Ok(StoppedBroker {
            layout: layout(config, identity.as_ref())?,
            is_used: identity.is_some(),
            _lock: lock,
        })
    }
}

fn reject_journal_volume(path: &Path) -> Result<(), DataDirError> {
    match path.join(OWNER).is_file() && !has_identity(path) {
        true => Err(DataDirError::JournalVolume(path.to_owned())),
        false => Ok(()),
    }
}

/// Checks that the directory neither contains Apache Kafka data nor lies inside a Kafka log
/// directory. Kafka treats every subdirectory there as a partition and fails to start if one is
/// not.
///
/// # Errors
/// Names the Kafka log directory.
pub fn reject_kafka_log_dir(path: &Path) -> Result<(), DataDirError> {
    if has_identity(path) {
        return Ok(());
    }
    let mut nearest = path.ancestors().take(2);
    match nearest.find(|data_dir| data_dir.join("meta.properties").exists()) {
        Some(kafka_dir) => Err(DataDirError::KafkaLogDir(kafka_dir.to_owned())),
        None => Ok(()),
    }
}

/// What a data directory says about itself.
pub struct Inspected {
    pub incarnation: Uuid,
    pub cluster_id: String,
    pub format_version: u32,
    /// Whether a broker is running on it.
    pub is_locked: bool,
}

/// Reads a directory without changing it. `None` if no broker has used it.
///
/// # Errors
/// Fails if it cannot be read, or belongs to another broker.
pub fn inspect(path: &Path, broker: BrokerId) -> Result<Option<Inspected>, DataDirError> {
    let is_locked = FileLock::is_held(&path.join("broker.lock"));
    Ok(read(path, broker)?.map(|identity| Inspected {
        incarnation: identity.incarnation,
        cluster_id: identity.cluster_id,
        format_version: identity.format_version,
        is_locked,
    }))
}

/// Removes the permissions of other users from the data directory, which holds all records and the
/// SCRAM credentials. The group keeps its permissions, since backup and monitoring tools use them.
fn hide_from_others(path: &Path) -> std::io::Result<()> {
    const OTHERS: u32 = 0o007;
    const STICKY: u32 = 0o1000;
    let mode = std::fs::metadata(path)?.permissions().mode();
    if mode & OTHERS == 0 {
        return Ok(());
    }
    if mode & STICKY != 0 {
        return Err(std::io::Error::other("it is a shared directory"));
    }
    std::fs::set_permissions(path, PermissionsExt::from_mode(mode & !OTHERS))
}

/// Whether two paths name the same directory. A relative path, such as the default of `data.dir`,
/// starts at the broker's working directory. Symbolic links are not followed, because a client may
/// have chosen the path.
pub fn is_same_path(first: &Path, second: &Path) -> bool {
    match (std::path::absolute(first), std::path::absolute(second)) {
        (Ok(first), Ok(second)) => first == second,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_broker_metadata::metadata::version::{FIRST, NEWEST};

    fn open(path: &Path, broker: i32) -> Result<DataDir, DataDirError> {
        let set = [
            format!("data.dir={}", path.display()),
            format!("broker.id={broker}"),
        ];
        DataDir::open(&BrokerConfig::load(None, std::iter::empty(), &set).expect("valid"))
    }

    #[test]
    fn other_users_cannot_enter_the_data_directory() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::set_permissions(dir.path(), PermissionsExt::from_mode(0o755)).unwrap();
        open(dir.path(), 1).unwrap();
        let mode = dir.path().metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o750);
    }

    #[test]
    fn a_data_directory_keeps_its_owner() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let first = open(dir.path(), 1).expect("new directory");
        let incarnation = first.incarnation;
        assert!(matches!(open(dir.path(), 1), Err(DataDirError::Locked(_))));
        first.join_cluster("a").expect("first cluster");
        drop(first);
        let again = open(dir.path(), 1).expect("same broker");
        assert_eq!(again.incarnation, incarnation);
        again.join_cluster("a").expect("same cluster");
        assert!(matches!(
            again.join_cluster("b"),
            Err(DataDirError::OtherCluster { .. })
        ));
        drop(again);
        assert!(matches!(
            open(dir.path(), 2),
            Err(DataDirError::OtherBroker { .. })
        ));
    }

    #[test]
    fn a_journal_without_its_identity_is_not_adopted() {
        let dir = tempfile::tempdir().expect("temporary directory");
        std::fs::create_dir(dir.path().join("journal")).expect("created");
        let opened = open(dir.path(), 1);
        assert!(matches!(opened, Err(DataDirError::NoIdentity(_))));
        assert!(!dir.path().join("broker.json").exists());
    }

    #[test]
    fn a_journal_volume_is_not_taken_for_a_data_directory() {
        let dir = tempfile::tempdir().expect("temporary directory");
        std::fs::create_dir(dir.path().join(JOURNAL)).expect("created");
        std::fs::write(dir.path().join(OWNER), "").expect("written");
        let opened = open(dir.path(), 1);
        assert!(matches!(opened, Err(DataDirError::JournalVolume(_))));
        assert!(!dir.path().join("broker.lock").exists());
    }

    #[test]
    fn kafka_log_directories_are_not_modified() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let ours = dir.path().join("ours");
        drop(open(&ours, 1).expect("new directory"));
        std::fs::write(dir.path().join("meta.properties"), "node.id=1\n").expect("written");
        for path in [dir.path().to_owned(), dir.path().join("new")] {
            let result = open(&path, 1).map(|_| ());
            let message = result.expect_err("Kafka's").to_string();
            assert!(message.contains("MirrorMaker 2"), "{message}");
        }
        let left = std::fs::read_dir(dir.path()).expect("readable").count();
        assert_eq!(left, 2, "the Kafka directory was modified");
        drop(open(&ours, 1).expect("an existing data directory still opens"));
    }

    #[test]
    fn a_directory_with_an_unknown_format_version_is_rejected() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let data_dir = open(dir.path(), 1).expect("new directory");
        data_dir.raise_format(NEWEST).expect("raised");
        // The version never decreases.
        data_dir.raise_format(FIRST).expect("nothing to do");
        data_dir.join_cluster("a").expect("first cluster");
        drop(data_dir);
        let file = dir.path().join("broker.json");
        let text = std::fs::read_to_string(&file).expect("readable");
        let stored = format!("\"format_version\": {NEWEST}");
        assert!(text.contains(&stored), "{text}");
        drop(open(dir.path(), 1).expect("known"));

        let newer = format!("\"format_version\": {}", NEWEST + 1);
        // With the old checksum, the file would be corrupt instead of newer.
        let text = text.replace("checksum", "unknown");
        std::fs::write(&file, text.replace(&stored, &newer)).expect("written");
        let result = open(dir.path(), 1).map(|_| ());
        let message = result.expect_err("unsupported version").to_string();
        assert!(
            message.contains("the build of the other brokers"),
            "{message}"
        );
        let after = std::fs::read_to_string(&file).expect("readable");
        assert!(after.contains(&newer));
    }

    #[test]
    fn a_relative_directory_also_has_its_absolute_path() {
        let relative = Path::new("./tidelog-data/1");
        let parent = std::env::current_dir().unwrap().join("tidelog-data");
        assert!(is_same_path(&parent.join("1"), relative));
        assert!(is_same_path(Path::new("tidelog-data/1/"), relative));
        assert!(!is_same_path(&parent.join("2"), relative));
        assert!(!is_same_path(Path::new(""), relative));
    }
}
