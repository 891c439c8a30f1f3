//! Reads record batches from this broker's replicas, and waits for more.
//!
//! The log holds only committed batches, so any replica may serve a consumer (KIP-392), and nothing
//! has to be clamped to a high watermark. However, an empty response tells the consumer that it has
//! reached the end. A leader gives that response only while it holds a lease, and a follower only
//! when it has caught up with its leader.

use super::find::{Found, PartitionError, find_partition, find_topic};
use crate::blocking::blocking;
use crate::cluster::Cluster;
use crate::metadata::{MetadataImage, Topic};
use std::sync::Arc;
use std::time::Duration;
use tidelog_replication::{BrokerId, Partition};
use tidelog_storage::error::StorageError;
use tidelog_storage::log::{INDEX_STEP_MAX, LogRead, PartitionLog, Slice};
use tokio::sync::Notify;
use tokio::time::Instant;
use uuid::Uuid;

/// A consumer further behind than this reads pages that may not be in the page cache.
const COLD_BYTES: u64 = 64 * 1024 * 1024;

/// A fetch with at least this minimum size is not read again until enough data may be available.
/// Otherwise every new batch would cause all earlier ones to be read again.
const COUNTED_BYTES_MIN: usize = 64 * 1024;

const PAUSE_SHARE: f64 = 4.0;
/// The longest that a cold fetch is delayed in favor of producers.
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// The parameters of a fetch that apply to all its partitions.
#[derive(Debug, Clone, Copy)]
pub struct Terms<'a> {
    /// How long to wait for `bytes_min`.
    pub wait: Duration,
    pub bytes_min: usize,
    /// Exceeded only if a single batch is larger.
    pub bytes_max: usize,
    /// Whether to read up to the last stable offset only, and list aborted transactions.
    pub committed: bool,
    /// The consumer's rack, whose replicas it prefers. Empty if it has none.
    pub rack: &'a str,
    /// The consumer's listener. It cannot reach brokers without a listener of that name.
    pub listener: &'a str,
}

/// The part of a fetch for one partition.
#[derive(Debug, Clone, Copy)]
pub struct Wanted<'a> {
    /// The topic name. `topic_id` takes precedence if it is set.
    pub topic: &'a str,
    pub topic_id: Option<Uuid>,
    pub partition: i32,
    /// The consumer's current leader epoch, or −1 if it has none.
    pub epoch: i32,
    pub offset: i64,
    /// The epoch of the last fetched batch, used to detect log divergence (KIP-595).
    pub last_epoch: Option<i32>,
    pub bytes_max: usize,
}

/// Why a partition was not read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    #[error(transparent)]
    Partition(#[from] PartitionError),
    #[error("offset out of range")]
    OutOfRange,
    /// The consumer may have learned of the offset from the leader, and must not reset its
    /// position.
    #[error("the replica does not have that offset yet")]
    NotYet,
    #[error("the log cannot be read")]
    Storage,
}

/// The fetch result for one partition.
#[derive(Debug, Default)]
pub struct Read {
    pub error: Option<ReadError>,
    /// The log's offsets. `None` if the partition was not found.
    pub ends: Option<Ends>,
    /// A replica in the consumer's rack.
    pub better: Option<BrokerId>,
    /// The `(epoch, end offset)` at which the consumer's log diverges from this one.
    pub diverging: Option<(i32, i64)>,
    /// The current leader and epoch, if the consumer's are out of date.
    pub leader: Option<(BrokerId, i32)>,
    /// The `(producer id, first offset)` of aborted transactions, for a read-committed consumer.
    pub aborted: Option<Vec<(i64, i64)>>,
    pub records: Vec<Slice>,
    /// The number of offsets that the records span.
    pub offsets: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ends {
    pub log_start: i64,
    pub last_stable: i64,
    pub high_watermark: i64,
}

/// Reads until there is enough data, a result that needs an immediate response, or the deadline
/// passes. Returns the results in request order, and the time spent waiting.
pub async fn read(
    cluster: &Cluster,
    wanted: &[Wanted<'_>],
    terms: Terms<'_>,
) -> (Vec<Read>, Duration) {
    let deadline = Instant::now() + terms.wait;
    let mut waited = Duration::ZERO;
    let mut waiter = Arc::new(Notify::new());
    let mut is_first = true;
    loop {
        let image = cluster.metadata.load_full();
        let mut pass = Pass {
            cluster,
            image: &image,
            terms,
            bytes: 0,
            available: 0,
            behind: Duration::ZERO,
            answer_now: false,
            unconfirmed: Vec::new(),
        };
        let is_late = || Instant::now() >= deadline;
        if is_first || is_late() || pass.may_end(wanted, &waiter) {
            is_first = false;
            let mut read = pass.read_all(wanted, &waiter);
            let enough = pass.available >= pass.bytes_min(wanted) || wanted.is_empty();
            if enough || pass.answer_now || is_late() {
                pass.confirm_ends(wanted, &mut read).await;
                rest(pause_after(pass.behind, cluster.node.journal_load())).await;
                return (read, waited);
            }
        }
        let began = Instant::now();
        let _ = tokio::time::timeout_at(deadline, waiter.notified()).await;
        waited += began.elapsed();
        // Use a new waiter. Dropping the old one cancels its registrations.
        waiter = Arc::new(Notify::new());
    }
}

/// One pass over all partitions of a fetch.
struct Pass<'a> {
    cluster: &'a Cluster,
    image: &'a MetadataImage,
    terms: Terms<'a>,
    bytes: usize,
    /// The bytes available, up to the limits. Only whole batches are read, so a response can be
    /// below its limit although more data exists.
    available: usize,
    /// The time spent on cold reads.
    behind: Duration,
    /// Respond without waiting: there is an error, a preferred replica, or a consumer that is
    /// behind the active segment.
    answer_now: bool,
    /// Partitions that this broker leads and that have no records for the consumer.
    unconfirmed: Vec<Unconfirmed>,
}

struct Unconfirmed {
    /// Position in the request.
    position: usize,
    partition: Arc<Partition>,
    epoch: i32,
}

type FoundTopic = Result<Arc<Topic>, PartitionError>;

impl Pass<'_> {
    /// The minimum size to wait for, capped at what fits into a response.
    fn bytes_min(&self, wanted: &[Wanted<'_>]) -> usize {
        let limits = wanted.iter().map(|w| w.bytes_max);
        let fits = self.terms.bytes_max.min(limits.sum()).max(1);
        fits.min(self.terms.bytes_min)
    }

    fn topic(&self, wanted: &Wanted<'_>) -> FoundTopic {
        find_topic(self.image, wanted.topic, wanted.topic_id)
    }

    /// Estimates, without reading, whether a read could complete the fetch.
    fn may_end(&self, wanted: &[Wanted<'_>], waiter: &Arc<Notify>) -> bool {
        let bytes_min = self.bytes_min(wanted);
        if bytes_min < COUNTED_BYTES_MIN {
            return true;
        }
        let mut bytes = 0;
        for one in wanted {
            let found = self
                .topic(one)
                .and_then(|topic| find_partition(self.cluster, &topic, one.partition, one.epoch));
            let Ok(found) = found else {
                return true;
            };
            found.partition.notify_on_change(waiter);
            let log = found.partition.log();
            let (from, end) = (one.offset, log.log_end_offset());
            if from == end {
                continue;
            }
            // The offset is out of range or in a closed segment, or another replica is preferred.
            if from > end || log.is_behind(from) || self.better_replica(&found).is_some() {
                return true;
            }
            bytes += one.bytes_max.min(log.bytes_behind(from) as usize);
        }
        bytes >= bytes_min
    }

    fn read_all(&mut self, wanted: &[Wanted<'_>], waiter: &Arc<Notify>) -> Vec<Read> {
        let mut last: Option<(&Wanted<'_>, FoundTopic)> = None;
        let mut all = Vec::with_capacity(wanted.len());
        for one in wanted {
            // Consecutive partitions usually have the same topic.
            let topic = match &last {
                Some((of, topic)) if of.topic_id == one.topic_id && of.topic == one.topic => {
                    topic.clone()
                }
                _ => self.topic(one),
            };
            all.push(match &topic {
                Ok(topic) => self.read(topic, (all.len(), one), waiter),
                Err(error) => self.failed((*error).into()),
            });
            last = Some((one, topic));
        }
        all
    }

    fn failed(&mut self, error: ReadError) -> Read {
        self.answer_now = true;
        Read {
            error: Some(error),
            ..Read::default()
        }
    }

    fn read(
        &mut self,
        topic: &Topic,
        (position, wanted): (usize, &Wanted<'_>),
        waiter: &Arc<Notify>,
    ) -> Read {
        let found = match find_partition(self.cluster, topic, wanted.partition, wanted.epoch) {
            Ok(found) => found,
            Err(error) => return self.turn_away(topic, wanted.partition, error),
        };
        // Register before reading, so that no later append is missed.
        found.partition.notify_on_change(waiter);
        if let Some(replica) = self.better_replica(&found) {
            self.answer_now = true;
            return Read {
                ends: Some(ends(found.partition.log())),
                better: Some(replica),
                ..Read::default()
            };
        }
        // Also checked before reading, so that it holds for the data that is read.
        let knows_end = found.leads || found.partition.is_abreast();
        let read = self.read_log(wanted, &found);
        if !knows_end && read.error.is_none() && read.records.is_empty() {
            return self.turn_away(topic, wanted.partition, PartitionError::NotHere);
        }
        // OFFSET_OUT_OF_RANGE is a statement about the end too: the reader resets its position.
        if found.leads && read.records.is_empty() {
            self.unconfirmed.push(Unconfirmed {
                position,
                partition: found.partition,
                epoch: found.epoch,
            });
        }
        read
    }

    /// Replaces the empty results of leaders that cannot confirm their leadership with an error.
    /// Their successors may have acknowledged records that this broker has never seen.
    async fn confirm_ends(&mut self, wanted: &[Wanted<'_>], reads: &mut [Read]) {
        let mut unconfirmed = std::mem::take(&mut self.unconfirmed);
        unconfirmed.retain(|one| !one.partition.holds_lease(one.epoch));
        if unconfirmed.is_empty() {
            return;
        }
        let led: Vec<_> = unconfirmed
            .iter()
            .map(|u| (&*u.partition, u.epoch))
            .collect();
        let confirmed = self.cluster.node.confirm_leaders(&led).await;
        for (one, _) in unconfirmed.iter().zip(confirmed).filter(|(_, ok)| !ok) {
            let wanted = &wanted[one.position];
            let mut read = match self.topic(wanted) {
                Ok(topic) => self.turn_away(&topic, wanted.partition, PartitionError::NotHere),
                Err(error) => self.failed(error.into()),
            };
            read.leader.take_if(|(id, _)| *id == self.cluster.id);
            reads[one.position] = read;
        }
    }

    /// Returns an error without offsets, because librdkafka treats a high watermark equal to its
    /// position as the end of the partition, whatever the error.
    fn turn_away(&mut self, topic: &Topic, index: i32, error: PartitionError) -> Read {
        let is_misled = matches!(error, PartitionError::NotHere | PartitionError::OldEpoch);
        Read {
            leader: is_misled.then(|| self.leader_of(topic, index)).flatten(),
            ..self.failed(error.into())
        }
    }

    fn read_log(&mut self, wanted: &Wanted<'_>, found: &Found) -> Read {
        let log = found.partition.log();
        let ends = ends(log);
        let mut read = Read {
            ends: Some(ends),
            ..Read::default()
        };
        if let Some(last_epoch) = wanted.last_epoch {
            match log.epoch_end_offset(last_epoch, found.epoch) {
                Some((epoch, end)) if epoch < last_epoch || end < wanted.offset => {
                    read.diverging = Some((epoch, end));
                    self.answer_now = true;
                    return read;
                }
                Some(_) => {}
                // The epoch is older than any in the log.
                None => return self.failed(ReadError::OutOfRange),
            }
        }
        let upper = if self.terms.committed {
            ends.last_stable
        } else {
            ends.high_watermark
        };
        let whole_left = self.terms.bytes_max.saturating_sub(self.bytes);
        let bytes_max = whole_left.min(wanted.bytes_max);
        let first = self.bytes == 0;
        if !found.leads {
            // A consumer reads from this follower and will read new records soon.
            log.note_reader();
        }
        let (batches, took) = read_batches(log, wanted.offset, upper, bytes_max, first);
        self.behind += took;
        let batches = batches.and_then(|batches| {
            if self.terms.committed {
                let aborted = log.aborted_transactions(wanted.offset, batches.next_offset)?;
                let listed = aborted.iter().map(|a| (a.producer_id, a.first_offset));
                read.aborted = Some(listed.collect());
            }
            Ok(batches)
        });
        match batches {
            Ok(batches) => {
                self.bytes += batches.bytes;
                // The read may be empty, because compaction leaves gaps.
                if self.bytes > 0 {
                    let is_cut = batches.next_offset < upper;
                    self.available += batches.bytes.max(if is_cut { bytes_max } else { 0 });
                    self.answer_now |= batches.is_behind;
                }
                read.offsets = (batches.next_offset - wanted.offset).max(0).unsigned_abs();
                read.records = batches.slices;
            }
            Err(error) => {
                self.answer_now = true;
                read.error = Some(match error {
                    StorageError::OffsetOutOfRange { .. }
                        if !found.leads && wanted.offset > ends.high_watermark =>
                    {
                        ReadError::NotYet
                    }
                    StorageError::OffsetOutOfRange { .. } => ReadError::OutOfRange,
                    error => {
                        tracing::error!("cannot read log for fetch: {error}");
                        if matches!(error, StorageError::Corrupt { .. }) {
                            found.partition.mend(wanted.offset);
                        }
                        ReadError::Storage
                    }
                });
            }
        }
        read
    }

    /// Returns a replica in the consumer's rack, if this broker is the leader and is in another
    /// rack.
    fn better_replica(&self, found: &Found) -> Option<BrokerId> {
        let rack = self.terms.rack;
        if rack.is_empty() || !found.leads {
            return None;
        }
        let in_rack = |id: &BrokerId| {
            let broker = self.image.brokers.get(id);
            let reached = broker.filter(|b| b.address_for(self.terms.listener).is_some());
            reached.and_then(|b| b.rack.as_deref()) == Some(rack)
        };
        if in_rack(&self.cluster.id) {
            return None;
        }
        found.partition.in_sync_replicas().into_iter().find(in_rack)
    }

    fn leader_of(&self, topic: &Topic, index: i32) -> Option<(BrokerId, i32)> {
        let partition = topic.partitions.get(usize::try_from(index).ok()?)?;
        let known = self.cluster.node.leader_of(partition.group)?;
        Some((known.leader, known.epoch))
    }
}

fn ends(log: &PartitionLog) -> Ends {
    let ends = log.readable_ends();
    Ends {
        log_start: log.log_start_offset(),
        last_stable: ends.last_stable_offset,
        high_watermark: ends.high_watermark,
    }
}

/// How long to delay a cold fetch whose read took `read`, to leave disk and CPU to producers: from
/// zero if the journal is idle, to `MAX_DELAY_FACTOR` times the read time if it is always busy.
fn pause_after(read: Duration, journal_load: f64) -> Duration {
    read.mul_f64(PAUSE_SHARE * journal_load).min(PAUSE_MAX)
}

/// Sleeps unless the delay is below a millisecond. Timers round up, so even a zero delay would take
/// one or two milliseconds.
async fn rest(pause: Duration) {
    if pause >= Duration::from_millis(1) {
        tokio::time::sleep(pause).await;
    }
}

/// As [`PartitionLog::read`]. Also returns the read time if the consumer is far behind.
///
/// The checksum touches every byte, and pages that come from the disk must not block an async
/// worker.
pub fn read_batches(
    log: &PartitionLog,
    from: i64,
    upper: i64,
    bytes_max: usize,
    at_least_one: bool,
) -> (Result<LogRead, StorageError>, Duration) {
    let batches = || log.read(from, upper, bytes_max, at_least_one);
    if !is_far_behind(log, from, upper) {
        return (batches(), Duration::ZERO);
    }
    let began = Instant::now();
    let there = log
        .bytes_behind(from)
        .saturating_sub(log.bytes_behind(upper));
    let bytes = bytes_max.min((there + INDEX_STEP_MAX) as usize);
    let batches = if log.is_in_page_cache(from, bytes as u64) {
        batches()
    } else {
        blocking(|| {
            log.prefetch(from, bytes);
            batches()
        })
    };
    (batches, began.elapsed())
}

/// Whether the range may have left the page cache.
fn is_far_behind(log: &PartitionLog, from: i64, upper: i64) -> bool {
    from < upper && (log.bytes_behind(from) > COLD_BYTES || log.may_have_left_cache(from))
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn readers_of_old_records_give_way_to_what_is_written() {
        let read = Duration::from_millis(10);
        assert_eq!(pause_after(read, 0.0), Duration::ZERO);
        assert_eq!(pause_after(read, 0.5), 2 * read);
        assert_eq!(pause_after(read, 1.0), 4 * read);
        assert_eq!(pause_after(60 * read, 1.0), PAUSE_MAX);
        assert_eq!(pause_after(Duration::ZERO, 1.0), Duration::ZERO);
    }

    #[tokio::test]
    async fn who_need_not_give_way_is_answered_at_once() {
        let is_over = |pause| rest(pause).now_or_never().is_some();
        assert!(is_over(Duration::ZERO));
        assert!(is_over(Duration::from_micros(900)));
        assert!(!is_over(Duration::from_millis(10)));
    }
}
