//! Dead letters (KIP-1191). A rejected or exhausted record is written to the group's dead-letter
//! topic before it is archived, so a failure may duplicate a dead letter but never loses one.
//!
//! [`crate::shares::dead_letters`] tracks the share partitions with pending dead letters. One task
//! per share partition writes them: [`topic`] resolves the destination, [`record`] builds the
//! batches, and [`send`] appends them. Until that succeeds, the records stay
//! [`tidelog_storage::log::ShareState::Dead`] and the task retries.

mod record;
pub mod send;
pub mod signature;

use crate::dead_letters::record::{BatchParams, DeadLetterBatch, Origin};
use crate::produce::Appender;
use crate::shares::dead_letters::{DeadLetterError, Source, topic};
use crate::shares::{DeadRecord, ShareError};
use async_recursion::async_recursion as boxed;
use kafka_protocol::error::ResponseError;
use signature::SigningKey;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::partitions::find::find_leader;
use tidelog_broker_cluster::partitions::reader::{LogReader, ReadFailure, ReadRange};
use tidelog_broker_cluster::remote::ReaderKind;
use tidelog_broker_metadata::blocking::blocking;
use tidelog_broker_metadata::config::table::GroupValues;
use tidelog_broker_metadata::metadata::Topic;
use tidelog_replication::{GroupId, Partition, Role};
use tidelog_storage::batch::BatchHeader;
use tidelog_storage::error::StorageError;
use tidelog_storage::log::{PartitionLog, ShareState, Slice};
use tidelog_values::backoff::Backoff;
use tidelog_values::clock::now_ms;
use tokio::sync::{Semaphore, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;

/// Interval between scans of newly led partitions, which is needed because no client may ever fetch
/// for the group there.
const SCAN_INTERVAL: Duration = Duration::from_secs(5);
/// Number of scans after a leader change, because a partition may be opened shortly after it.
const SCANS_PER_LEADER_CHANGE: u8 = 2;
const RETRY_MIN: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(30);
/// Target size of a batch of dead letters. A larger dead letter gets its own batch.
const TARGET_BATCH_BYTES: usize = 1 << 20;
/// Maximum number of batches being built or sent at a time. Each is held in memory.
const MAX_BATCHES_IN_FLIGHT: usize = 32;

/// Runs one writer for each share partition that has dead letters.
#[boxed]
pub async fn run(appender: Arc<Appender>) {
    let sending = Arc::new(Semaphore::new(MAX_BATCHES_IN_FLIGHT));
    // Dropping the set with this task aborts all writers.
    let mut writers = JoinSet::new();
    let mut busy: BTreeMap<Source, AbortHandle> = BTreeMap::new();
    let mut pending = BTreeSet::new();
    let mut scan = LeaderScan::new(&appender.cluster);
    let mut scan_timer = tokio::time::interval(SCAN_INTERVAL);
    scan_timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            woken = appender.shares.dead_letters.next_pending() => pending.extend(woken),
            _ = scan_timer.tick() => pending.extend(scan.inherited_sources(&appender.cluster)),
            Some(_) = writers.join_next() => {}
        }
        busy.retain(|_, task| !task.is_finished());
        // A source that is woken while its task is finishing gets a new task afterwards.
        let free = pending.extract_if(.., |source| !busy.contains_key(source));
        for source in free.collect::<Vec<_>>() {
            let (owner, sending, key) = (appender.clone(), sending.clone(), source.clone());
            let attempt = move || {
                let writer = Writer {
                    appender: owner.clone(),
                    sending: sending.clone(),
                    source: source.clone(),
                    too_large: HashMap::new(),
                };
                // A change of the metadata may unblock the writer.
                writer.run(owner.cluster.metadata_changes.clone())
            };
            let writer = appender.cluster.tasks.repeat("dead-letters", attempt);
            busy.insert(key, writers.spawn(writer));
        }
    }
}

/// Finds dead letters that previous leaders left unwritten. Remembers the leader epochs seen in the
/// last scan.
struct LeaderScan {
    epochs: HashMap<GroupId, i32>,
    /// Signals leader changes, without which there is nothing new to scan.
    leaders: watch::Receiver<u64>,
    /// Remaining scans.
    remaining: u8,
}

impl LeaderScan {
    fn new(cluster: &Cluster) -> LeaderScan {
        LeaderScan {
            epochs: HashMap::new(),
            leaders: cluster.node.watch_leaders(),
            remaining: SCANS_PER_LEADER_CHANGE,
        }
    }

    /// Returns the share partitions with pending dead letters among those that this broker has
    /// started leading since the last scan.
    fn inherited_sources(&mut self, cluster: &Cluster) -> Vec<Source> {
        if self.leaders.has_changed().unwrap_or(true) {
            self.leaders.mark_unchanged();
            self.remaining = SCANS_PER_LEADER_CHANGE;
        }
        if self.remaining == 0 {
            return Vec::new();
        }
        self.remaining -= 1;
        let image = cluster.metadata.load_full();
        let mut found = Vec::new();
        for topic in image.topics.values() {
            for (index, meta) in topic.partitions.iter().enumerate() {
                let Some(partition) = cluster.node.partition(meta.group) else {
                    self.epochs.remove(&meta.group);
                    continue;
                };
                let Role::Leader { epoch, ready } = partition.role() else {
                    continue;
                };
                if !ready {
                    self.remaining = self.remaining.max(1);
                }
                if !ready || self.epochs.insert(meta.group, epoch) == Some(epoch) {
                    continue;
                }
                let groups = partition.log().share_groups().into_iter();
                let groups = groups.filter(|group| has_dead(partition.log(), group));
                found.extend(groups.map(|group| Source {
                    topic: topic.id,
                    partition: index as i32,
                    group,
                }));
            }
        }
        found
    }
}

fn has_dead(log: &PartitionLog, group: &str) -> bool {
    let is_dead = |state| matches!(state, ShareState::Dead { .. });
    let progress = log.share_progress(group);
    progress.is_some_and(|progress| {
        progress
            .state_batches()
            .any(|state_batch| is_dead(state_batch.state))
    })
}

/// Writes the dead letters of one group in one partition.
struct Writer {
    appender: Arc<Appender>,
    sending: Arc<Semaphore>,
    source: Source,
    /// Offsets whose dead letters are too large for the topic, with the time of rejection. They do
    /// not block other dead letters.
    too_large: HashMap<i64, Instant>,
}

/// The result of one write attempt.
enum Outcome {
    /// A batch was written. More dead letters may be pending.
    Written,
    /// The batch was written, but the state change was lost, possibly because of a leader change.
    Lost,
    /// No dead letters remain, or another broker is responsible for them.
    Finished,
}

impl Writer {
    /// Runs until no dead letters remain or another broker leads the partition.
    async fn run(mut self, mut changes: watch::Receiver<u64>) {
        let appender = self.appender.clone();
        let dead_letters = &appender.shares.dead_letters;
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        loop {
            changes.borrow_and_update();
            match self.write_batch().await {
                Ok(Outcome::Written) => {
                    backoff.reset();
                    if self.too_large.is_empty() {
                        dead_letters.mark_unblocked(&self.source);
                    }
                    continue;
                }
                Ok(Outcome::Lost) => {}
                Ok(Outcome::Finished) => return dead_letters.mark_unblocked(&self.source),
                Err((error, count)) => dead_letters.mark_blocked(&self.source, &error, count),
            }
            tokio::time::sleep(RETRY_MIN).await;
            // Retry on a metadata change, so that creating the topic takes effect at once.
            let changed = tokio::time::timeout(backoff.next_delay(), changes.changed()).await;
            if changed.is_ok() {
                self.too_large.clear();
            }
            if !self.too_large.is_empty() {
                // New dead letters that fit may have arrived by then.
                backoff.reset();
            }
        }
    }

    /// Writes one batch of dead letters. An error includes a lower bound on the number pending.
    async fn write_batch(&mut self) -> Result<Outcome, (DeadLetterError, usize)> {
        let (appender, source) = (self.appender.clone(), self.source.clone());
        let cluster = &appender.cluster;
        let image = cluster.metadata.load_full();
        let Some(topic) = image.topic_by_id(source.topic) else {
            return Ok(Outcome::Finished);
        };
        // A group that has become a declared queue publishes its own dead letters.
        let key = (source.topic, source.partition);
        if appender.shares.queue_of(&source.group, key).is_some() {
            return Ok(Outcome::Finished);
        }
        let queue = appender.shares.find(topic, source.partition, &source.group);
        let Ok(Some(queue)) = queue else {
            return Ok(Outcome::Finished);
        };
        let dead = queue.dead();
        let count = dead.len();
        if dead.is_empty() {
            return Ok(Outcome::Finished);
        }
        let group = cluster.settings().group(&source.group);
        let name = &group.errors_deadletterqueue_topic_name;
        // Records of the group's own dead-letter topic are not written to it again.
        if name.is_empty() || *name == topic.name {
            let offsets: Vec<i64> = dead.iter().map(|dead| dead.offset).collect();
            return archive_outcome(queue.archive_dead(&offsets, false).await);
        }
        let to = topic::find(cluster, name).await;
        let to = to.map_err(|error| (error, count))?;
        self.too_large
            .retain(|_, since| since.elapsed() < RETRY_MAX);
        let fits = |dead: &DeadRecord| !self.too_large.contains_key(&dead.offset);
        let mut dead: Vec<DeadRecord> = dead.into_iter().filter(fits).collect();
        if dead.is_empty() {
            return Err((DeadLetterError::TooLarge(to.name.clone()), count));
        }
        if group.errors_deadletterqueue_copy_record_enable {
            let downloaded = download_first(cluster, topic, &source, &mut dead).await;
            downloaded.map_err(|error| (error, count))?;
        }
        let key = SigningKey::ensure(cluster).await;
        let key = key.map_err(|error| (DeadLetterError::NoKey(error.to_string()), count))?;
        let sending = self.sending.clone();
        let _permit = sending.acquire().await;
        let built = build_batch(cluster, topic, &source, (&group, &to), &dead, &key);
        let Some(built) = built.map_err(|error| (error, count))? else {
            return Ok(Outcome::Finished);
        };
        let partition = source.partition as usize % to.partitions.len().max(1);
        let written = &dead[..built.count];
        match crate::dead_letters::send::append(&appender, &to, partition, built.batch).await {
            Ok(()) => {
                let offsets: Vec<i64> = written.iter().map(|dead| dead.offset).collect();
                archive_outcome(queue.archive_dead(&offsets, true).await)
            }
            Err((ResponseError::MessageTooLarge, reason)) => {
                tracing::debug!(
                    ?source,
                    offset = written[0].offset,
                    "dead letter is too large: {reason}"
                );
                let offsets = written.iter().map(|dead| dead.offset);
                let now = Instant::now();
                self.too_large.extend(offsets.map(|offset| (offset, now)));
                Ok(Outcome::Written)
            }
            Err((_, reason)) => {
                let name = to.name.clone();
                Err((DeadLetterError::AppendFailed { name, reason }, count))
            }
        }
    }
}

fn archive_outcome(
    archive_outcome: Result<(), ShareError>,
) -> Result<Outcome, (DeadLetterError, usize)> {
    Ok(match archive_outcome {
        Ok(()) => Outcome::Written,
        Err(_) => Outcome::Lost,
    })
}

/// Waits for the first of the `dead` records that is in remote storage, and keeps only those that
/// can then be read.
async fn download_first(
    cluster: &Cluster,
    from: &Topic,
    source: &Source,
    dead: &mut Vec<DeadRecord>,
) -> Result<(), DeadLetterError> {
    let Ok(found) = find_leader(cluster, from, source.partition, -1) else {
        return Ok(());
    };
    let reader = LogReader::new(cluster, &found.partition, Some(ReaderKind::Lookup));
    let mut offsets = dead.iter().map(|dead| dead.offset);
    if let Some(first) = offsets.find(|offset| reader.log.is_remote(*offset)) {
        let end = reader.wait_for(first).await;
        let end = end.map_err(|_| DeadLetterError::Unreadable)?;
        dead.retain(|dead| end.is_none_or(|end| dead.offset < end));
    }
    Ok(())
}

/// Returns `None` if this broker no longer leads the partition.
fn build_batch(
    cluster: &Cluster,
    from: &Topic,
    source: &Source,
    (group, to): (&GroupValues, &Topic),
    dead: &[DeadRecord],
    key: &SigningKey,
) -> Result<Option<DeadLetterBatch>, DeadLetterError> {
    let Ok(found) = find_leader(cluster, from, source.partition, -1) else {
        return Ok(None);
    };
    let params = BatchParams {
        target_bytes: TARGET_BATCH_BYTES,
        max_bytes: cluster.settings().topic(to).max_message_bytes,
        now_ms: now_ms(),
    };
    let origin = Origin {
        topic: &from.name,
        topic_id: from.id,
        partition: source.partition,
        group: &source.group,
        key: Some(key),
    };
    let copies = group.errors_deadletterqueue_copy_record_enable;
    let write = || {
        crate::dead_letters::record::write(origin, dead, params, |offset| {
            if copies {
                batch_at(cluster, &found.partition, offset)
            } else {
                Ok(None)
            }
        })
    };
    // Copying records may read from disk and compress.
    let built = if copies { blocking(write) } else { write() };
    built.map(Some).map_err(|error| {
        tracing::error!("cannot read the records to copy into dead letters: {error}");
        DeadLetterError::Unreadable
    })
}

/// The batch that contains `offset`, if the log still has it.
fn batch_at(
    cluster: &Cluster,
    partition: &Arc<Partition>,
    offset: i64,
) -> Result<Option<Slice>, ReadFailure> {
    let reader = LogReader::new(cluster, partition, Some(ReaderKind::Lookup));
    let read = match reader.read(ReadRange::one_batch(offset)) {
        Ok(records) => records.batches,
        Err(ReadFailure::Storage(StorageError::OffsetOutOfRange { .. })) => return Ok(None),
        Err(error) => return Err(error),
    };
    let contains_offset = |batch: &Slice| {
        let header = BatchHeader::parse(batch);
        header.is_ok_and(|header| header.base_offset <= offset && offset <= header.last_offset())
    };
    Ok(read.slices.into_iter().next().filter(contains_offset))
}
