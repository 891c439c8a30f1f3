//! The log cleaner: a few threads that compact all replicas on this broker. Each broker compacts
//! its own replicas independently. The threads also remove the finished records that
//! [`super::consumed`] finds, and the deleted records that take most of a log. Setting changes take effect at once, except that a running compaction
//! keeps its thread and its memory.

use super::unfinished_jobs;
use parking_lot::{Condvar, Mutex};
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_replication::host::Host;
use tidelog_replication::{GroupId, Partition};
use tidelog_storage::log::{CompactionReport, CompactionRun, DeletedPrefix, OffsetSet, Throttle};
use tidelog_values::clock::now_ms;
use tokio::runtime::Handle;

/// Cleaner statistics for `/metrics`, and the limit that erasures share with the cleaner.
#[derive(Default)]
pub struct CleanerStatus {
    pub runs: AtomicU64,
    pub bytes_read: AtomicU64,
    pub bytes_written: AtomicU64,
    /// Records removed by compaction.
    pub records_removed: AtomicU64,
    /// The highest dirty ratio of any replica in the last scan, in thousandths.
    pub max_dirty_permille: AtomicU64,
    /// Milliseconds since the Unix epoch, or 0 if the cleaner has never run.
    pub last_run_ms: AtomicI64,
    pub throttle: Throttle,
}

impl CleanerStatus {
    fn count(&self, report: &CompactionReport) {
        self.runs.fetch_add(1, Ordering::Relaxed);
        self.last_run_ms.store(now_ms(), Ordering::Relaxed);
        self.bytes_read
            .fetch_add(report.bytes_read, Ordering::Relaxed);
        self.bytes_written
            .fetch_add(report.bytes_written, Ordering::Relaxed);
        self.records_removed
            .fetch_add(report.records_removed, Ordering::Relaxed);
    }
}

/// The finished records that wait for the cleaner, by replica.
pub type Removals = Arc<Mutex<BTreeMap<GroupId, OffsetSet>>>;

enum Task {
    Compact,
    RemoveFinished(OffsetSet),
    RemoveDeleted(DeletedPrefix),
}

type Job = (Arc<Partition>, Task);

/// The current `log.cleaner.*` settings.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Settings {
    threads: usize,
    backoff: Duration,
    /// Per thread.
    memory_bytes: usize,
    /// 0 means unlimited.
    bytes_per_second: u64,
}

impl Settings {
    fn of(cluster: &Cluster) -> Settings {
        let settings = cluster.settings();
        let threads = match cluster.config.fixed.log_cleaner_enable {
            true => settings.broker.log_cleaner_threads,
            false => 0,
        };
        let limit = settings.broker.log_cleaner_io_max_bytes_per_second;
        Settings {
            threads,
            backoff: Duration::from_millis(settings.broker.log_cleaner_backoff_ms),
            memory_bytes: settings.broker.log_cleaner_dedupe_buffer_size / threads.max(1),
            // A rate that no disk reaches means unlimited.
            bytes_per_second: if limit < 1e15 {
                limit.max(1.0) as u64
            } else {
                0
            },
        }
    }
}

/// The running cleaner threads.
#[derive(Default)]
struct Threads {
    /// Indexed by thread number. Threads beyond the configured count exit once they are idle.
    running: Vec<bool>,
    handles: Vec<JoinHandle<()>>,
}

/// State shared by the cleaner threads.
struct Shared {
    cluster: Arc<Cluster>,
    status: Arc<CleanerStatus>,
    removals: Removals,
    stopping: AtomicBool,
    settings: Mutex<Settings>,
    threads: Mutex<Threads>,
    /// Replicas that are being compacted or are backing off, with the time when they become
    /// eligible again.
    ineligible_until: Mutex<HashMap<GroupId, Instant>>,
    woken: Condvar,
}

/// The cleaner threads, which run until [`Cleaner::stop`]. A simulated host has no threads and uses
/// a task instead.
pub struct Cleaner {
    shared: Arc<Shared>,
}

/// Longer than any compaction.
const BUSY: Duration = Duration::from_secs(365 * 24 * 3600);
/// How long a replica waits after its rewrite has lacked the space.
const LACKS_SPACE: Duration = Duration::from_secs(20);

impl Cleaner {
    /// `changed` signals new metadata, which includes the settings.
    ///
    /// # Errors
    /// Fails if a thread cannot be started.
    pub fn start(
        cluster: &Arc<Cluster>,
        status: &Arc<CleanerStatus>,
        removals: Removals,
    ) -> std::io::Result<Cleaner> {
        let settings = Settings::of(cluster);
        let shared = Arc::new(Shared {
            cluster: cluster.clone(),
            status: status.clone(),
            removals,
            stopping: AtomicBool::new(false),
            settings: Mutex::new(settings),
            threads: Mutex::default(),
            ineligible_until: Mutex::default(),
            woken: Condvar::new(),
        });
        status.throttle.set_limit(settings.bytes_per_second);
        let host = cluster.node.host();
        if settings.threads > 0 {
            if matches!(host, Host::Simulated(_)) {
                cluster
                    .tasks
                    .essential("cleaner", shared.clone().run_as_task(host.clone()));
            } else {
                shared.start_threads()?;
            }
            cluster
                .tasks
                .periodic("cleaner-settings", &shared, Shared::follow_settings);
        }
        Ok(Cleaner { shared })
    }

    /// Aborts running compactions and blocks until the threads have exited.
    pub fn stop(self) {
        self.shared.stopping.store(true, Ordering::Release);
        self.shared.woken.notify_all();
        let threads = std::mem::take(&mut *self.shared.threads.lock());
        for thread in threads.handles {
            let _ = thread.join();
        }
    }
}

impl Shared {
    async fn follow_settings(self: Arc<Self>) {
        let mut changed = self.cluster.metadata_changes.clone();
        loop {
            if changed.changed().await.is_err() {
                return;
            }
            let settings = Settings::of(&self.cluster);
            if std::mem::replace(&mut *self.settings.lock(), settings) == settings {
                continue;
            }
            self.status.throttle.set_limit(settings.bytes_per_second);
            if matches!(self.cluster.node.host(), Host::System)
                && let Err(error) = self.start_threads()
            {
                tracing::warn!("cannot start a cleaner thread: {error}");
            }
            self.woken.notify_all();
        }
    }

    /// Starts threads until the configured number is running.
    fn start_threads(self: &Arc<Self>) -> std::io::Result<()> {
        let mut threads = self.threads.lock();
        let target = self.settings.lock().threads;
        threads.handles.retain(|thread| !thread.is_finished());
        for number in 0..target {
            if threads.running.get(number) == Some(&true) {
                continue;
            }
            let (shared, runtime) = (self.clone(), Handle::current());
            let thread = std::thread::Builder::new().name(format!("cleaner-{number}"));
            let thread = thread.spawn(move || {
                // Enter the runtime, because corruption found here is repaired by a task.
                let _runtime = runtime.enter();
                shared.run(number);
            })?;
            threads.handles.push(thread);
            let known = threads.running.len().max(number + 1);
            threads.running.resize(known, false);
            threads.running[number] = true;
        }
        Ok(())
    }

    /// Whether thread `number` is within the configured count. If not, it must exit.
    fn is_needed(&self, number: usize) -> bool {
        let mut threads = self.threads.lock();
        let is_needed = number < self.settings.lock().threads;
        if let Some(running) = threads.running.get_mut(number) {
            *running = is_needed;
        }
        is_needed
    }

    fn run(&self, number: usize) {
        while self.is_running() && self.is_needed(number) {
            let mut claimed = None;
            let step = catch_unwind(AssertUnwindSafe(|| match self.next() {
                Some(job) => {
                    claimed = Some(job.0.spec().group);
                    self.compact(job);
                }
                None => self.pause(),
            }));
            if step.is_err() {
                let delay = self.cluster.tasks.record_panic("cleaner");
                self.pause();
                // The other replicas get their turn meanwhile.
                let until = Instant::now() + delay;
                self.ineligible_until
                    .lock()
                    .extend(claimed.map(|group| (group, until)));
            }
        }
    }

    async fn run_as_task(self: Arc<Self>, host: Host) {
        while self.is_running() {
            let this = self.clone();
            let work = move || this.next().map(|job| this.compact(job));
            let compacted = host.spawn_blocking(work).await;
            if !matches!(compacted, Ok(Some(()))) {
                tokio::time::sleep(self.backoff()).await;
            }
        }
    }

    fn is_running(&self) -> bool {
        !self.stopping.load(Ordering::Acquire)
    }

    fn pause(&self) {
        let mut ineligible_until = self.ineligible_until.lock();
        if self.is_running() {
            self.woken.wait_for(&mut ineligible_until, self.backoff());
        }
    }

    fn backoff(&self) -> Duration {
        self.settings.lock().backoff
    }

    /// Claims a replica for the calling thread.
    fn next(&self) -> Option<Job> {
        let compaction = || Some((self.next_compaction()?, Task::Compact));
        let removal = self.next_removal().or_else(|| self.next_deleted_prefix());
        removal.or_else(compaction)
    }

    fn next_deleted_prefix(&self) -> Option<Job> {
        let (image, settings) = (self.cluster.metadata.load_full(), self.cluster.settings());
        for partition in self.cluster.node.partitions() {
            let Some(prefix) = partition.log().deleted_prefix() else {
                continue;
            };
            // A queue has its own rule, and the replicas of a tiered topic must upload the same bytes.
            let config = image
                .topic(&partition.spec().topic)
                .map(|topic| settings.topic(topic));
            if config.is_none_or(|it| it.retention_consumed_ms.is_some() || it.tiering.is_enabled) {
                continue;
            }
            if let Entry::Vacant(slot) = self.ineligible_until.lock().entry(partition.spec().group)
            {
                if prefix.kept_bytes > self.cluster.node.disk_free_bytes() / 2 {
                    slot.insert(Instant::now() + LACKS_SPACE);
                    tracing::warn!(
                        "the deleted records of a partition of {} stay on the disk, because its other {} bytes \
                         do not fit twice into the free space; delete more records",
                        partition.spec().topic,
                        prefix.kept_bytes
                    );
                    continue;
                }
                slot.insert(Instant::now() + BUSY);
                return Some((partition, Task::RemoveDeleted(prefix)));
            }
        }
        None
    }

    fn next_removal(&self) -> Option<Job> {
        let mut removals = self.removals.lock();
        let mut ineligible_until = self.ineligible_until.lock();
        ineligible_until.retain(|_, until| *until > Instant::now());
        let (partition, finished) = removals
            .extract_if(.., |group, _| !ineligible_until.contains_key(group))
            .find_map(|(group, finished)| Some((self.cluster.node.partition(group)?, finished)))?;
        ineligible_until.insert(partition.spec().group, Instant::now() + BUSY);
        Some((partition, Task::RemoveFinished(finished)))
    }

    /// Claims the replica that most needs compaction.
    fn next_compaction(&self) -> Option<Arc<Partition>> {
        let now = now_ms();
        let mut dirtiest = 0.0_f64;
        let mut due = Vec::new();
        for partition in self.cluster.node.partitions() {
            if !partition.log().is_compacted() {
                continue;
            }
            let Some(need) = partition.log().compaction_need(now) else {
                continue;
            };
            dirtiest = dirtiest.max(need.dirty_ratio);
            if need.is_due {
                due.push((need.dirty_ratio, partition));
            }
        }
        let status = &self.status;
        let permille = (dirtiest * 1_000.0) as u64;
        status.max_dirty_permille.store(permille, Ordering::Relaxed);
        due.sort_by(|a, b| b.0.total_cmp(&a.0));
        let mut ineligible_until = self.ineligible_until.lock();
        ineligible_until.retain(|_, until| *until > Instant::now());
        let (_, chosen) = due
            .into_iter()
            .find(|(_, p)| !ineligible_until.contains_key(&p.spec().group))?;
        ineligible_until.insert(chosen.spec().group, Instant::now() + BUSY);
        Some(chosen)
    }

    /// Compaction that a topic only inherits waits until its queue has finished the closed segments.
    fn first_protected_offset(&self, partition: &Partition) -> Option<i64> {
        let image = self.cluster.metadata.load();
        let topic = image.topic(&partition.spec().topic);
        let topic = topic.filter(|topic| !topic.configs.contains_key("cleanup.policy"))?;
        unfinished_jobs::first_offset(&image, topic, partition.log())
    }

    fn compact(&self, (partition, task): Job) {
        let needed = self.first_protected_offset(&partition);
        let spares_jobs = || needed.is_none_or(|at| partition.log().active_base_offset() <= at);
        // The removal of deleted records may use the reserve of a full disk, which it frees.
        let is_safe = matches!(task, Task::RemoveDeleted(_));
        let should_continue = || {
            self.is_running()
                && (is_safe || self.cluster.node.disk_has_free_space() && spares_jobs())
        };
        let run = CompactionRun {
            now_ms: now_ms(),
            closed_before: 0,
            memory_bytes: self.settings.lock().memory_bytes,
            throttle: &self.status.throttle,
            should_continue: &should_continue,
        };
        let began = Instant::now();
        let name = format!("{}-{}", partition.spec().topic, partition.spec().partition);
        let remove = |offsets: &OffsetSet| match partition.log().is_removal_due(offsets) {
            true => partition.remove_finished(offsets, &run),
            // A consumer group may need most of them. The removal would begin with a checkpoint.
            false => Ok(CompactionReport::default()),
        };
        let result = match &task {
            Task::RemoveFinished(finished) => remove(finished),
            Task::RemoveDeleted(prefix) => {
                partition.log().roll_if_finished(&prefix.offsets);
                remove(&prefix.offsets)
            }
            Task::Compact if !spares_jobs() => Ok(CompactionReport::default()),
            Task::Compact => partition.compact(&run),
        };
        match result {
            Ok(report) => {
                self.status.count(&report);
                tracing::debug!("{name} compacted in {:?}: {report:?}", began.elapsed());
            }
            Err(error) => tracing::warn!("cannot compact {name}: {error}"),
        }
        let until = Instant::now() + self.backoff();
        self.ineligible_until
            .lock()
            .insert(partition.spec().group, until);
    }
}
