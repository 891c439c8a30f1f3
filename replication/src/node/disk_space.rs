//! Free space on the data disk and on the journal's volume.

use crate::config::NodeConfig;
use crate::journal_volume::JournalVolume;
use crate::registry::disks::DiskUse;
use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidelog_storage::journal::Journal;

/// Caches the free space of the data disk, querying it at most a few times per second.
pub struct DiskSpace {
    dir: PathBuf,
    reserve_bytes: u64,
    journal: Journal,
    journal_volume: Option<Arc<JournalVolume>>,
    state: Mutex<(Instant, Option<DiskUse>)>,
}

impl DiskSpace {
    const REFRESH: Duration = Duration::from_millis(200);

    pub fn new(config: &NodeConfig, journal: &Journal) -> DiskSpace {
        DiskSpace {
            dir: config.data_dir.clone(),
            reserve_bytes: config.disk_reserve_bytes,
            journal: journal.clone(),
            journal_volume: config.journal_volume.clone(),
            state: Mutex::new((Instant::now(), query(&config.data_dir))),
        }
    }

    /// `None` if the file system does not tell.
    pub fn space(&self) -> Option<DiskUse> {
        let mut state = self.state.lock();
        if state.0.elapsed() >= Self::REFRESH {
            *state = (Instant::now(), query(&self.dir));
        }
        state.1
    }

    pub fn free_bytes(&self) -> u64 {
        self.space().map_or(u64::MAX, |space| space.free_bytes)
    }

    /// Whether both the data disk and the journal's volume have enough free space.
    pub fn has_free_space(&self) -> bool {
        self.free_bytes() >= self.reserve_bytes && !self.is_journal_volume_full()
    }

    /// Whether the journal is waiting for free space on a volume of its own.
    pub fn is_journal_volume_full(&self) -> bool {
        let volume = self.journal_volume.as_deref();
        self.journal.is_out_of_space() && volume.is_some_and(JournalVolume::is_full)
    }
}

fn query(dir: &Path) -> Option<DiskUse> {
    let stat = rustix::fs::statvfs(dir).ok()?;
    Some(DiskUse {
        total_bytes: stat.f_blocks * stat.f_frsize,
        free_bytes: stat.f_bavail * stat.f_frsize,
    })
}
