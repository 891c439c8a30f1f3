//! Reads record batches from this broker's replicas, and waits for more.
//!
//! The log holds only committed batches, so any replica may serve a consumer (KIP-392), and nothing
//! has to be clamped to a high watermark. However, an empty response tells the consumer that it has
//! reached the end. A leader gives that response only while it holds a lease, and a follower only
//! when it has caught up with its leader.
//!
//! A fetch waits for remote records as it waits for new ones, so it blocks no worker and delays no
//! other partition.

use super::find::{LocalReplica, PartitionError, find_partition, find_topic};
use super::reader::{LogReader, ReadFailure, ReadRange, Records};
use super::segments;
use crate::cluster::Cluster;
use crate::remote::{Activity, Miss, ReaderKind, RemoteError};
use kafka_protocol::error::ResponseError;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_metadata::metadata::{MetadataImage, Topic};
use tidelog_replication::{BrokerId, Partition};
use tidelog_storage::batch::{BatchHeader, HEADER_BYTES};
use tidelog_storage::error::StorageError;
use tidelog_storage::log::{LogRead, Outgoing, PartitionLog};
use tokio::sync::Notify;
use tokio::time::Instant;
use uuid::Uuid;

/// The most partitions of one fetch that wait for a download at a time.
const DOWNLOADS_MAX: usize = 8;

/// A fetch with at least this minimum size is not read again until enough data may be available.
/// Otherwise every new batch would cause all earlier ones to be read again.
const ESTIMATE_THRESHOLD_BYTES: usize = 64 * 1024;

/// A response with this many slices takes no further batches from memory, which need two slices
/// each. This bounds the memory of its list of slices.
const RECENT_SLICES_MAX: usize = 2048;

const MAX_DELAY_FACTOR: f64 = 4.0;
/// The longest that a cold fetch is delayed in favor of producers.
const MAX_COLD_DELAY: Duration = Duration::from_millis(500);

/// A pass that has records reads no further partition after this time. A busy volume admits cold
/// reads slowly, and the request must not time out.
const PASS_TIME_MAX: Duration = Duration::from_millis(500);

/// How long a pass may skip batches without records, of which it skips millions in a second.
const SKIP_TIME_MAX: Duration = Duration::from_secs(10);

/// The parameters of a fetch that apply to all its partitions.
#[derive(Debug, Clone, Copy)]
pub struct FetchParams<'a> {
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
    /// Decides where downloaded records are cached.
    pub reader: ReaderKind,
    /// Whether every slice must consist of whole batches, which rules out reads from memory.
    pub needs_whole_batches: bool,
    /// Whether the consumer may advance only past records, as KafkaJS does. It would fetch the same
    /// erased batches for ever, so those are skipped, and at the end of the log they end no wait.
    pub needs_records: bool,
}

/// The part of a fetch for one partition.
#[derive(Debug, Clone, Copy)]
pub struct PartitionRequest<'a> {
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
    OffsetNotAvailable,
    #[error("the log cannot be read")]
    Storage,
}

impl From<ReadError> for ResponseError {
    fn from(error: ReadError) -> ResponseError {
        match error {
            ReadError::Partition(error) => error.into(),
            ReadError::OutOfRange => ResponseError::OffsetOutOfRange,
            ReadError::OffsetNotAvailable => ResponseError::OffsetNotAvailable,
            ReadError::Storage => ResponseError::KafkaStorageError,
        }
    }
}

/// The fetch result for one partition.
#[derive(Debug, Default)]
pub struct PartitionRead {
    pub error: Option<ReadError>,
    /// The log's offsets. `None` if the partition was not found.
    pub ends: Option<LogOffsets>,
    /// A replica in the consumer's rack.
    pub preferred_replica: Option<BrokerId>,
    /// The `(epoch, end offset)` at which the consumer's log diverges from this one.
    pub diverging: Option<(i32, i64)>,
    /// The current leader and epoch, if the consumer's are out of date.
    pub leader: Option<(BrokerId, i32)>,
    /// The `(producer id, first offset)` of aborted transactions, for a read-committed consumer.
    pub aborted: Option<Vec<(i64, i64)>>,
    pub records: Vec<Outgoing>,
    /// The number of offsets that the records span.
    pub offsets: u64,
    /// The size of the records if they come from memory, and otherwise 0.
    pub recent_bytes: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogOffsets {
    pub log_start: i64,
    pub last_stable: i64,
    pub high_watermark: i64,
}

/// Reads until there is enough data, a result that needs an immediate response, or the deadline
/// passes. Returns the results in request order, and the time spent waiting.
pub async fn read(
    cluster: &Cluster,
    requested: &[PartitionRequest<'_>],
    params: FetchParams<'_>,
) -> (Vec<PartitionRead>, Duration) {
    let started = Instant::now();
    let mut deadline = started + params.wait;
    let mut waited = Duration::ZERO;
    let mut waiter = Arc::new(Notify::new());
    let mut is_first = true;
    loop {
        let image = cluster.metadata.load_full();
        let mut pass = Pass {
            cluster,
            image: &image,
            params,
            began: Instant::now(),
            bytes: 0,
            slices: 0,
            available: 0,
            cold_read_time: Duration::ZERO,
            respond_now: false,
            downloads: 0,
            unconfirmed: Vec::new(),
        };
        if is_first || Instant::now() >= deadline || pass.may_complete(requested, &waiter) {
            is_first = false;
            let mut read = pass.read_all(requested, &waiter).await;
            let enough = pass.available >= pass.bytes_min(requested) || requested.is_empty();
            if pass.downloads > 0 && pass.bytes == 0 {
                // Some clients would take an empty response for the end of the log.
                let wait_ms = cluster.settings().broker.remote_fetch_max_wait_ms;
                deadline = deadline.max(started + Duration::from_millis(wait_ms.unsigned_abs()));
            }
            let enough = enough && (pass.bytes > 0 || pass.downloads == 0);
            if enough || pass.respond_now || Instant::now() >= deadline {
                pass.confirm_ends(requested, &mut read).await;
                if !pass.cold_read_time.is_zero() {
                    let delay = cold_fetch_delay(pass.cold_read_time, cluster.node.journal_load());
                    sleep_unless_negligible(delay).await;
                }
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
    params: FetchParams<'a>,
    began: Instant,
    bytes: usize,
    slices: usize,
    /// The bytes available, up to the limits. Only whole batches are read, so a response can be
    /// below its limit although more data exists.
    available: usize,
    /// The time spent on cold reads.
    cold_read_time: Duration,
    /// Respond without waiting: there is an error, a preferred replica, or a consumer that is
    /// behind the active segment.
    respond_now: bool,
    /// The number of partitions whose records are not in the cache of remote storage.
    downloads: usize,
    /// Partitions that this broker leads and that have no records for the consumer.
    unconfirmed: Vec<UnconfirmedEnd>,
}

struct UnconfirmedEnd {
    /// Position in the request.
    position: usize,
    partition: Arc<Partition>,
    epoch: i32,
}

type FoundTopic = Result<Arc<Topic>, PartitionError>;

impl Pass<'_> {
    /// The minimum size to wait for, capped at what fits into a response.
    fn bytes_min(&self, requested: &[PartitionRequest<'_>]) -> usize {
        let limits = requested.iter().map(|w| w.bytes_max);
        let fits = self.params.bytes_max.min(limits.sum()).max(1);
        fits.min(self.params.bytes_min)
    }

    fn topic(&self, requested: &PartitionRequest<'_>) -> FoundTopic {
        find_topic(self.image, requested.topic, requested.topic_id)
    }

    /// Estimates, without reading, whether a read could complete the fetch.
    fn may_complete(&self, requested: &[PartitionRequest<'_>], waiter: &Arc<Notify>) -> bool {
        let bytes_min = self.bytes_min(requested);
        if bytes_min < ESTIMATE_THRESHOLD_BYTES {
            return true;
        }
        let mut bytes = 0;
        for item in requested {
            let found = self
                .topic(item)
                .and_then(|topic| find_partition(self.cluster, &topic, item.partition, item.epoch));
            let Ok(found) = found else {
                return true;
            };
            found.partition.notify_on_change(waiter);
            let log = found.partition.log();
            let (from, end) = (item.offset, log.log_end_offset());
            if from == end {
                continue;
            }
            // The offset is out of range or in a closed segment, or another replica is preferred.
            if from > end || log.is_behind(from) || self.preferred_replica(&found).is_some() {
                return true;
            }
            bytes += item.bytes_max.min(log.bytes_behind(from) as usize);
        }
        bytes >= bytes_min
    }

    async fn read_all(
        &mut self,
        requested: &[PartitionRequest<'_>],
        waiter: &Arc<Notify>,
    ) -> Vec<PartitionRead> {
        let mut last: Option<(&PartitionRequest<'_>, FoundTopic)> = None;
        let mut all = Vec::with_capacity(requested.len());
        for item in requested {
            // Consecutive partitions usually have the same topic.
            let topic = match &last {
                Some((of, topic)) if of.topic_id == item.topic_id && of.topic == item.topic => {
                    topic.clone()
                }
                _ => self.topic(item),
            };
            all.push(match &topic {
                Ok(topic) => self.read(topic, (all.len(), item), waiter).await,
                Err(error) => self.failed((*error).into()),
            });
            last = Some((item, topic));
        }
        all
    }

    fn failed(&mut self, error: ReadError) -> PartitionRead {
        self.respond_now = true;
        PartitionRead {
            error: Some(error),
            ..PartitionRead::default()
        }
    }

    async fn read(
        &mut self,
        topic: &Topic,
        (position, requested): (usize, &PartitionRequest<'_>),
        waiter: &Arc<Notify>,
    ) -> PartitionRead {
        let found = match find_partition(self.cluster, topic, requested.partition, requested.epoch)
        {
            Ok(found) => found,
            Err(error) => return self.redirect(topic, requested.partition, error),
        };
        if !self.cluster.may_serve_records() {
            return self.failed(PartitionError::NotLeaderOrFollower.into());
        }
        // Register before reading, so that no later append is missed.
        found.partition.notify_on_change(waiter);
        if let Some(replica) = self.preferred_replica(&found) {
            self.respond_now = true;
            return PartitionRead {
                ends: Some(ends(found.partition.log())),
                preferred_replica: Some(replica),
                ..PartitionRead::default()
            };
        }
        // Also checked before reading, so that it holds for the data that is read.
        let knows_end = found.is_leader
            || found.partition.is_caught_up_follower() && !self.disk_hangs(self.cluster.id);
        let read = self.read_log(requested, &found, waiter).await;
        let is_empty = read.records.is_empty();
        let is_unreadable = is_empty && found.partition.log().is_remote(requested.offset);
        if !knows_end && (read.error.is_none() && is_empty || is_unreadable) {
            return self.redirect(
                topic,
                requested.partition,
                PartitionError::NotLeaderOrFollower,
            );
        }
        // OFFSET_OUT_OF_RANGE is a statement about the end too: the reader resets its position.
        if found.is_leader && read.records.is_empty() {
            self.unconfirmed.push(UnconfirmedEnd {
                position,
                partition: found.partition,
                epoch: found.epoch,
            });
        }
        read
    }

    /// Replaces the empty results of leaders that cannot confirm their leadership with an error.
    /// Their successors may have acknowledged records that this broker has never seen.
    async fn confirm_ends(
        &mut self,
        requested: &[PartitionRequest<'_>],
        reads: &mut [PartitionRead],
    ) {
        let mut unconfirmed = std::mem::take(&mut self.unconfirmed);
        unconfirmed.retain(|item| !item.partition.holds_lease(item.epoch));
        if unconfirmed.is_empty() {
            return;
        }
        let led: Vec<_> = unconfirmed
            .iter()
            .map(|u| (&*u.partition, u.epoch))
            .collect();
        let confirmed = self.cluster.node.confirm_leaders(&led).await;
        for (item, _) in unconfirmed.iter().zip(confirmed).filter(|(_, ok)| !ok) {
            let requested = &requested[item.position];
            let mut read = match self.topic(requested) {
                Ok(topic) => self.redirect(
                    &topic,
                    requested.partition,
                    PartitionError::NotLeaderOrFollower,
                ),
                Err(error) => self.failed(error.into()),
            };
            read.leader.take_if(|(id, _)| *id == self.cluster.id);
            reads[item.position] = read;
        }
    }

    /// Returns an error without offsets, because librdkafka treats a high watermark equal to its
    /// position as the end of the partition, whatever the error.
    fn redirect(&mut self, topic: &Topic, index: i32, error: PartitionError) -> PartitionRead {
        let has_stale_leader = matches!(
            error,
            PartitionError::NotLeaderOrFollower | PartitionError::FencedEpoch
        );
        PartitionRead {
            leader: has_stale_leader
                .then(|| self.leader_of(topic, index))
                .flatten(),
            ..self.failed(error.into())
        }
    }

    async fn read_log(
        &mut self,
        requested: &PartitionRequest<'_>,
        found: &LocalReplica,
        waiter: &Arc<Notify>,
    ) -> PartitionRead {
        let log = found.partition.log();
        let ends = ends(log);
        let mut read = PartitionRead {
            ends: Some(ends),
            ..PartitionRead::default()
        };
        if let Some(last_epoch) = requested.last_epoch {
            match log.epoch_end_offset(last_epoch, found.epoch) {
                Some((epoch, end)) if epoch < last_epoch || end < requested.offset => {
                    read.diverging = Some((epoch, end));
                    self.respond_now = true;
                    return read;
                }
                Some(_) => {}
                // The epoch is older than any in the log.
                None => return self.failed(ReadError::OutOfRange),
            }
        }
        let upper = if self.params.committed {
            ends.last_stable
        } else {
            ends.high_watermark
        };
        let whole_left = self.params.bytes_max.saturating_sub(self.bytes);
        let bytes_max = whole_left.min(requested.bytes_max);
        let first = self.bytes == 0;
        if !found.is_leader {
            // A consumer reads from this follower and will read new records soon.
            log.record_follower_fetch();
        }
        // Register before reading, so that the end of a download is not missed.
        if let Some(remote) = &self.cluster.remote
            && log.is_behind(requested.offset)
        {
            remote.cache.notify_on_change(waiter);
        }
        let may_download = self.downloads < DOWNLOADS_MAX && (first || bytes_max > 0);
        let kind = may_download.then_some(self.params.reader);
        let reader = LogReader::new(self.cluster, &found.partition, kind);
        let mut range = ReadRange {
            from: requested.offset,
            upper,
            bytes_max,
            at_least_one: first,
            committed: self.params.committed,
        };
        let tries_memory = !self.params.needs_whole_batches && self.slices < RECENT_SLICES_MAX;
        let recent = tries_memory.then(|| reader.read_recent(range)).flatten();
        read.recent_bytes = recent.as_ref().map_or(0, |records| records.batches.bytes);
        let mut is_useless = false;
        let records = match recent {
            Some(records) => Ok(records.into_outgoing()),
            None => loop {
                let Some(records) = self.read_stored(reader, log, range).await else {
                    return self.failed(PartitionError::NotLeaderOrFollower.into());
                };
                let batches = records.as_ref().ok().map(|it| &it.batches);
                let empty = batches.filter(|it| self.params.needs_records && are_empty(it));
                is_useless = empty.is_some();
                match empty.map(|it| it.next_offset) {
                    Some(next) if next < upper && self.began.elapsed() < SKIP_TIME_MAX => {
                        range.from = next;
                        tokio::task::yield_now().await;
                    }
                    _ => break records,
                }
            },
        };
        match records {
            Ok(records) => {
                let aborted = records.aborted.iter();
                let aborted = aborted.map(|a| (a.producer_id, a.first_offset));
                read.aborted = self.params.committed.then(|| aborted.collect());
                self.cold_read_time += records.cold_time;
                let batches = records.batches;
                self.bytes += batches.bytes;
                if batches.bytes > 0 && self.began.elapsed() >= PASS_TIME_MAX {
                    self.params.bytes_max = self.bytes;
                    self.respond_now = true;
                }
                self.slices += batches.slices.len();
                // The read may be empty, because compaction leaves gaps.
                if self.bytes > 0 && !is_useless {
                    let is_cut = batches.next_offset < upper;
                    self.available += batches.bytes.max(if is_cut { bytes_max } else { 0 });
                    self.respond_now |= batches.is_behind;
                }
                read.offsets = (batches.next_offset - requested.offset)
                    .max(0)
                    .unsigned_abs();
                read.records = batches.slices;
            }
            // The error waits with the fetch, because clients repeat it without a pause.
            Err(ReadFailure::Remote { miss, .. }) => {
                self.downloads += usize::from(miss == Miss::Pending);
                read.aborted = self.params.committed.then(Vec::new);
                if let Miss::Failed { error, .. } = miss {
                    read.error = Some(ReadError::Storage);
                    self.report_gap(found, &error);
                }
            }
            // The topic was deleted, or the replica was moved, since it was found.
            Err(ReadFailure::Storage(StorageError::Closed { .. })) => {
                return self.failed(PartitionError::NotLeaderOrFollower.into());
            }
            Err(ReadFailure::Storage(error)) => {
                self.respond_now = true;
                read.error = Some(match error {
                    StorageError::OffsetOutOfRange { .. }
                        if !found.is_leader && requested.offset > ends.high_watermark =>
                    {
                        ReadError::OffsetNotAvailable
                    }
                    StorageError::OffsetOutOfRange { .. } => ReadError::OutOfRange,
                    error => {
                        tracing::error!("cannot read log for fetch: {error}");
                        ReadError::Storage
                    }
                });
            }
        }
        read
    }

    /// Reads from the segments or from remote storage. Returns `None` if the disk hangs.
    async fn read_stored(
        &self,
        reader: LogReader<'_>,
        log: &Arc<PartitionLog>,
        range: ReadRange,
    ) -> Option<Result<Records<Outgoing>, ReadFailure>> {
        if !log.is_remote(range.from) {
            match segments::fetch(self.cluster.node.host(), log, range).await? {
                // The segments were dropped a moment ago.
                Err(StorageError::Remote { .. }) => {}
                result => return Some(result.map_err(ReadFailure::from)),
            }
        }
        Some(reader.read(range).map(Records::into_outgoing))
    }

    /// Reports offsets that no object holds. The cache reports failed downloads itself, and a
    /// follower may only be behind.
    fn report_gap(&self, found: &LocalReplica, error: &RemoteError) {
        if let (Some(remote), RemoteError::Unlisted { .. }) = (&self.cluster.remote, error)
            && found.is_leader
        {
            remote.status().record_failure(Activity::Read, error);
        }
    }

    /// Returns a replica in the consumer's rack, if this broker is the leader and is in another
    /// rack.
    fn preferred_replica(&self, found: &LocalReplica) -> Option<BrokerId> {
        let rack = self.params.rack;
        if rack.is_empty() || !found.is_leader {
            return None;
        }
        let in_rack = |id: &BrokerId| {
            let broker = self.image.brokers.get(id);
            let reached = broker.filter(|b| b.address_for(self.params.listener).is_some());
            reached.and_then(|b| b.rack.as_deref()) == Some(rack)
        };
        if in_rack(&self.cluster.id) {
            return None;
        }
        let mut in_sync = found.partition.in_sync_replicas().into_iter();
        in_sync.find(|id| in_rack(id) && !self.disk_hangs(*id))
    }

    /// A follower whose data volume hangs applies no records, even if its journal keeps it in sync.
    fn disk_hangs(&self, broker: BrokerId) -> bool {
        self.cluster.node.disk_faults(broker).hangs
    }

    fn leader_of(&self, topic: &Topic, index: i32) -> Option<(BrokerId, i32)> {
        let partition = topic.partitions.get(usize::try_from(index).ok()?)?;
        let known = self.cluster.redirect_target(partition)?;
        Some((known.leader, known.epoch))
    }
}

/// Whether there are batches, and none of them has a record.
fn are_empty(batches: &LogRead<Outgoing>) -> bool {
    let is_empty = |header: &[u8]| BatchHeader::parse(header).is_ok_and(|it| it.record_count == 0);
    let has_only_headers = |slice: &Outgoing| {
        let mut first = [0; HEADER_BYTES];
        slice.len().is_multiple_of(HEADER_BYTES)
            && slice
                .copy_to(0, &mut first)
                .is_ok_and(|()| is_empty(&first))
            && (slice.to_bytes()).is_ok_and(|all| all.chunks(HEADER_BYTES).all(is_empty))
    };
    batches.bytes > 0 && batches.slices.iter().all(has_only_headers)
}

fn ends(log: &PartitionLog) -> LogOffsets {
    let ends = log.watermarks();
    LogOffsets {
        log_start: log.log_start_offset(),
        last_stable: ends.last_stable_offset,
        high_watermark: ends.high_watermark,
    }
}

/// How long to delay a cold fetch whose read took `read`, to leave disk and CPU to producers: from
/// zero if the journal is idle, to `MAX_DELAY_FACTOR` times the read time if it is always busy.
fn cold_fetch_delay(read: Duration, journal_load: f64) -> Duration {
    read.mul_f64(MAX_DELAY_FACTOR * journal_load)
        .min(MAX_COLD_DELAY)
}

/// Sleeps unless the delay is below a millisecond. Timers round up, so even a zero delay would take
/// one or two milliseconds.
async fn sleep_unless_negligible(delay: Duration) {
    if delay >= Duration::from_millis(1) {
        tokio::time::sleep(delay).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn cold_fetches_yield_to_producers() {
        let read = Duration::from_millis(10);
        assert_eq!(cold_fetch_delay(read, 0.0), Duration::ZERO);
        assert_eq!(cold_fetch_delay(read, 0.5), 2 * read);
        assert_eq!(cold_fetch_delay(read, 1.0), 4 * read);
        assert_eq!(cold_fetch_delay(60 * read, 1.0), MAX_COLD_DELAY);
        assert_eq!(cold_fetch_delay(Duration::ZERO, 1.0), Duration::ZERO);
    }

    #[tokio::test]
    async fn a_negligible_delay_does_not_sleep() {
        let is_over = |delay| sleep_unless_negligible(delay).now_or_never().is_some();
        assert!(is_over(Duration::ZERO));
        assert!(is_over(Duration::from_micros(900)));
        assert!(!is_over(Duration::from_millis(10)));
    }
}
