//! The file that marks a rebuild until every group has completed it, so that a crash restarts it.

use super::NodeShared;
use crate::error::ReplicationError;
use crate::group::GroupReplicas;
use crate::group::guard::Phase;
use crate::group::log_store::GroupLog;
use crate::ids::BrokerId;
use crate::ids::METADATA_GROUP;
use crate::journal_volume::{JOURNAL, JournalVolume, damaged_path};
use crate::state_files;
use crate::status::StatusCell;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tidelog_storage::ids::GroupId;

const MARKER: &str = state_files::REBUILD_MARKER;
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Whether this broker is being rebuilt.
pub struct Rebuild {
    marker: PathBuf,
    status: Arc<StatusCell>,
    /// Every replica that the metadata assigns to this broker has been opened.
    all_open: AtomicBool,
}

impl Rebuild {
    /// Continues the rebuild that is marked in `data_dir`, if there is one.
    pub fn of(data_dir: &Path, status: Arc<StatusCell>) -> Rebuild {
        status.update(|facts| facts.is_rebuilding = exists(data_dir));
        Rebuild {
            marker: data_dir.join(MARKER),
            status,
            all_open: AtomicBool::new(false),
        }
    }

    pub fn is_active(&self) -> bool {
        self.status.facts().is_rebuilding
    }

    /// Begins the rebuild whose marker has just been written.
    pub fn activate(&self) {
        self.clear_all_open();
        self.status.update(|facts| facts.is_rebuilding = true);
    }

    pub fn set_all_open(&self) {
        self.all_open.store(true, Ordering::Release);
    }

    /// Keeps the rebuild from ending until all replicas are reported as open again.
    pub fn clear_all_open(&self) {
        self.all_open.store(false, Ordering::Release);
    }

    /// The phase in which the replica of broker `me` starts.
    pub fn phase(
        &self,
        group: GroupId,
        me: BrokerId,
        members: &GroupReplicas,
        log: &GroupLog,
    ) -> Phase {
        let has_others = members.replicas.iter().any(|replica| *replica != me);
        match log.floor() {
            // During a rebuild only a forced recovery stores a floor, and that ends all earlier
            // promises.
            (_, Some(floor)) => Phase::Joining(floor),
            _ if self.is_active() && has_others => Phase::Lost,
            _ if !members.initial_voters.is_empty() => Phase::Member,
            // A broker never deletes its replica of the metadata group, so it has had no other.
            (false, None) if group != METADATA_GROUP => Phase::New,
            _ => Phase::FIRST_JOIN,
        }
    }

    fn end(&self) -> io::Result<()> {
        std::fs::remove_file(&self.marker)?;
        if let Some(dir) = self.marker.parent() {
            File::open(dir)?.sync_all()?;
        }
        self.status.update(|facts| facts.is_rebuilding = false);
        Ok(())
    }
}

/// Whether `data_dir` has the marker.
pub fn exists(data_dir: &Path) -> bool {
    data_dir.join(MARKER).exists()
}

/// Writes the marker durably. `cause` is one or more sentences for an operator who finds the file.
///
/// # Errors
/// Fails if the data directory cannot be written.
pub fn write(data_dir: &Path, cause: &str) -> io::Result<()> {
    let mut marker = File::create(data_dir.join(MARKER))?;
    writeln!(
        marker,
        "This broker's replicas are being rebuilt from their peers. Removing this file can lose \
         acknowledged records.\n{cause}"
    )?;
    marker.sync_all()?;
    File::open(data_dir)?.sync_all()
}

/// Writes the marker and moves the corrupt journal aside, within its volume if it has one.
///
/// # Errors
/// Fails if the data directory or the volume cannot be written.
pub fn begin(
    data_dir: &Path,
    volume: Option<&JournalVolume>,
    corruption: &str,
) -> Result<(), ReplicationError> {
    let parent = volume.map_or(data_dir, JournalVolume::dir);
    let journal = parent.join(JOURNAL);
    let moved_to = damaged_path(&journal);
    let cause = format!(
        "The journal was corrupt ({corruption}), and is now in {}.",
        moved_to.display()
    );
    let move_aside = || -> io::Result<()> {
        write(data_dir, &cause)?;
        if let Some(volume) = volume {
            volume.reset_progress().map_err(io::Error::other)?;
        }
        std::fs::rename(&journal, &moved_to)?;
        File::open(parent)?.sync_all()?;
        // The new journal would delete the files that the corrupt one references.
        let checkpoints = data_dir.join(state_files::CHECKPOINTS);
        if checkpoints.exists() {
            let kept = match volume {
                Some(_) => damaged_path(&checkpoints),
                None => moved_to.join(state_files::CHECKPOINTS),
            };
            // A rebuild must not fail because the journal is a link to another file system.
            if let Err(error) = std::fs::rename(&checkpoints, kept) {
                tracing::warn!(
                    "cannot keep {} with the corrupt journal: {error}",
                    checkpoints.display()
                );
            }
        }
        File::open(data_dir)?.sync_all()
    };
    move_aside().map_err(|e| {
        ReplicationError::Rejected(format!("cannot move the corrupt journal aside: {e}"))
    })?;
    tracing::error!(
        "the journal is corrupt ({corruption}): it was moved to {}, and every replica on this \
         broker will be rebuilt from its peers, all of which must be running",
        moved_to.display()
    );
    Ok(())
}

/// Removes the marker when every replica has been rebuilt.
pub async fn watch_end(shared: Arc<NodeShared>) {
    while shared.rebuild.is_active() {
        tokio::time::sleep(CHECK_INTERVAL).await;
        // The list of groups is complete only if no replica was opened or closed while it was read.
        let all_open = || shared.rebuild.all_open.load(Ordering::Acquire);
        if !all_open() || shared.groups().iter().any(|g| g.guard.is_lost()) || !all_open() {
            continue;
        }
        // A replica applies committed entries before they are durable here. Without the marker, a
        // crash would leave it voting with a log that lacks them.
        let journal = shared.journal.clone();
        let host = &shared.transport.host;
        if !matches!(
            host.spawn_blocking(move || journal.sync_barrier()).await,
            Ok(true)
        ) {
            return;
        }
        match shared.rebuild.end() {
            Ok(()) => {
                tracing::info!("all replicas are rebuilt");
                let transport = &shared.transport;
                let fence = &transport.fence;
                fence.update(|roster| roster.voters_at_admission.clear());
                transport.sync_fence().await;
            }
            Err(error) => {
                tracing::error!(
                    "cannot remove the rebuild marker; the next start repeats the rebuild: \
                     {error}"
                );
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::{Vote, log_id};
    use tidelog_storage::journal::{Journal, JournalConfig};

    const ME: BrokerId = BrokerId(1);
    const PARTITION: GroupId = GroupId(9);

    fn open(dir: &Path) -> (Journal, Arc<GroupLog>) {
        let config = JournalConfig {
            dir: dir.join("journal"),
            file_bytes: 1 << 20,
            direct_io: false,
            ..JournalConfig::default()
        };
        let (journal, mut recovered) = Journal::open(config).expect("a journal");
        let found = recovered.groups.remove(&PARTITION);
        let (bytes, speculative_writes) = (Arc::default(), Arc::default());
        let log = GroupLog::new(
            PARTITION,
            journal.clone(),
            bytes,
            found,
            None,
            speculative_writes,
        );
        (journal, log.expect("a log"))
    }

    fn members(replicas: &[i32], initial_voters: &[i32]) -> GroupReplicas {
        let brokers = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect();
        GroupReplicas {
            replicas: brokers(replicas),
            initial_voters: brokers(initial_voters),
        }
    }

    #[test]
    fn the_marker_outlives_the_process() {
        let dir = tempfile::tempdir().expect("a directory");
        let (journal, log) = open(dir.path());
        journal.close();
        assert!(!exists(dir.path()));
        begin(dir.path(), None, "file 1 at byte 7").expect("set aside");
        assert!(!dir.path().join("journal").exists());
        let rebuild = Rebuild::of(dir.path(), Arc::default());
        let phase = |members| rebuild.phase(METADATA_GROUP, ME, &members, &log);
        assert_eq!(phase(members(&[1], &[1])), Phase::Member);
        assert_eq!(phase(members(&[1, 2, 3], &[1, 2, 3])), Phase::Lost);
        // A broker that joined through a single seed.
        assert_eq!(phase(members(&[2], &[])), Phase::Lost);
        rebuild.end().expect("removed");
        assert!(!exists(dir.path()));
    }

    #[test]
    fn the_floor_survives_restarts_and_checkpoints() {
        let dir = tempfile::tempdir().expect("a directory");
        let rebuild = Rebuild::of(dir.path(), Arc::default());
        let added = members(&[1, 2, 3], &[]);
        let (journal, log) = open(dir.path());
        assert_eq!(rebuild.phase(PARTITION, ME, &added, &log), Phase::New);
        let vote = Vote {
            term: 4,
            node: BrokerId(2),
            committed: true,
        };
        log.set_floor(log_id(3, 17));
        log.save_vote(vote, Box::new(|| {}));
        assert!(log.sync());
        journal.close();
        // Outdated metadata may still list the replica as an initial voter.
        for members in [added, members(&[1, 2, 3], &[1, 2, 3])] {
            let (journal, log) = open(dir.path());
            let phase = rebuild.phase(PARTITION, ME, &members, &log);
            assert_eq!(phase, Phase::Joining(log_id(3, 17)));
            assert_eq!(log.vote(), Some(vote));
            let state = crate::group::log_store::StoredState::Inline(bytes::Bytes::new());
            assert!(log.checkpoint(None, state) && log.sync());
            journal.close();
        }
    }
}
