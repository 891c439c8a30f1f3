//! Free space on the data disk and on the journal's volume.

use super::Node;
use crate::config::NodeConfig;
use crate::host::Host;
use crate::journal_volume::{JournalVolume, VolumeSpace};
use crate::registry::disks::DiskUse;
use parking_lot::RwLock;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidelog_storage::journal::Journal;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

/// The results of one query of both volumes.
#[derive(Clone, Copy)]
struct Sample {
    data: Option<DiskUse>,
    journal: Option<VolumeSpace>,
    is_journal_full: bool,
}

#[derive(Clone)]
struct Volumes {
    data_dir: PathBuf,
    journal: Option<Arc<JournalVolume>>,
}

impl Volumes {
    /// Blocks on both disks.
    fn sample(&self) -> Sample {
        let journal = self.journal.as_deref();
        Sample {
            data: query(&self.data_dir),
            journal: journal.and_then(JournalVolume::space),
            is_journal_full: journal.is_some_and(JournalVolume::is_full),
        }
    }
}

struct Cache {
    sample: Sample,
    /// `None` while the next sample is being taken.
    sampled_at: Option<Instant>,
}

impl Cache {
    fn of(sample: Sample) -> Cache {
        let sampled_at = Some(Instant::now());
        Cache { sample, sampled_at }
    }
}

/// Caches the free space, and refreshes it more often near the reserve. Callers never wait for the
/// refresh, because a volume that hangs may block it.
pub struct DiskSpace {
    volumes: Volumes,
    reserve_bytes: u64,
    journal: Journal,
    /// `None` in the simulation, whose schedule must not depend on the real clock.
    runtime: Option<Handle>,
    cache: Arc<RwLock<Cache>>,
}

impl DiskSpace {
    const REFRESH: Duration = Duration::from_millis(200);
    /// Within this many bytes of the reserve, writes could use up the reserve between two refreshes.
    const NEAR_BYTES: u64 = 1 << 30;
    const NEAR_REFRESH: Duration = Duration::from_millis(10);

    pub fn new(config: &NodeConfig, journal: &Journal, host: &Host) -> DiskSpace {
        let volumes = Volumes {
            data_dir: config.data_dir.clone(),
            journal: config.journal_volume.clone(),
        };
        DiskSpace {
            cache: Arc::new(RwLock::new(Cache::of(volumes.sample()))),
            volumes,
            reserve_bytes: config.disk_reserve_bytes,
            journal: journal.clone(),
            runtime: matches!(host, Host::System).then(Handle::current),
        }
    }

    /// The data directory, and the journal's volume if it has its own.
    pub fn dirs(&self) -> impl Iterator<Item = &Path> {
        let journal = self.volumes.journal.iter().map(|volume| volume.dir());
        journal.chain([&*self.volumes.data_dir])
    }

    /// Starts a refresh if one is due.
    pub fn refresh(&self) -> Option<JoinHandle<()>> {
        // Every produced batch comes here, and must not exclude the others.
        self.is_due(&self.cache.read()).then_some(())?;
        let mut cache = self.cache.write();
        self.is_due(&cache).then(|| cache.sampled_at = None)?;
        drop(cache);
        let (volumes, cache) = (self.volumes.clone(), self.cache.clone());
        let refresh = move || {
            let sample = volumes.sample();
            *cache.write() = Cache::of(sample);
        };
        let Some(runtime) = &self.runtime else {
            refresh();
            return None;
        };
        Some(runtime.spawn_blocking(refresh))
    }

    fn is_due(&self, cache: &Cache) -> bool {
        let near = self.reserve_bytes.saturating_add(Self::NEAR_BYTES);
        let interval = match cache.sample.data.is_some_and(|s| s.free_bytes < near) {
            true => Self::NEAR_REFRESH,
            false => Self::REFRESH,
        };
        cache.sampled_at.is_some_and(|at| at.elapsed() >= interval)
    }

    fn sample(&self) -> Sample {
        self.refresh();
        self.cache.read().sample
    }

    /// `None` if the file system does not tell.
    pub fn space(&self) -> Option<DiskUse> {
        self.sample().data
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
        self.journal.is_out_of_space() && self.sample().is_journal_full
    }
}

impl Node {
    /// Whether the journal is waiting for free space, on whichever volume it is.
    pub fn is_journal_out_of_space(&self) -> bool {
        self.shared.journal.is_out_of_space()
    }

    /// Whether some replica has neither led nor followed a leader since the start.
    pub fn has_unstarted_replica(&self) -> bool {
        self.shared.groups().iter().any(|group| {
            group.machine.applied_term() == 0
                && group.leader().0.is_none_or(|id| id == self.config.broker)
        })
    }

    /// The setting that names the volume of the journal, and its value.
    pub fn journal_location(&self) -> (&'static str, &Path) {
        match &self.config.journal_volume {
            Some(volume) => ("journal.dir", volume.dir()),
            None => ("data.dir", &self.config.data_dir),
        }
    }

    /// The recent space of the data volume; `None` if its file system does not report it.
    pub fn data_volume_space(&self) -> Option<DiskUse> {
        self.disk.space()
    }

    /// The recent space of the journal's volume, if the journal has its own.
    pub fn journal_volume_space(&self) -> Option<VolumeSpace> {
        self.disk.sample().journal
    }
}

fn query(dir: &Path) -> Option<DiskUse> {
    let stat = rustix::fs::statvfs(dir).ok()?;
    Some(DiskUse {
        total_bytes: stat.f_blocks * stat.f_frsize,
        free_bytes: stat.f_bavail * stat.f_frsize,
    })
}
