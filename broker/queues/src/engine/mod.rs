//! The state machine of one partition of a queue. It takes the time as a parameter and reads
//! through a [`Source`], so tests run it without a broker.
//!
//! The engine reads the log from a scan position. A plain queue reads only when it has nothing to
//! deliver, so its waiting messages take no memory. A queue with priorities, delays, a filter or a
//! limit in bytes reads as far as its read-ahead limit allows.

mod ack_history;
mod admission;
mod annotations;
mod arrivals;
mod call_results;
mod clock;
mod consumers;
mod dead_letters;
mod entries;
mod forwarding;
mod groups;
mod leases;
mod lifetime;
mod moves;
mod named;
mod peek;
mod read_ahead;
mod redrive;
mod seek;
mod selectors;
mod sessions;
mod stamps;
#[cfg(test)]
mod tests;
mod timed;

pub use admission::{AdmissionResult, AdmittedBatch, needs_admission};
pub use call_results::CALL_RESULT;
pub use consumers::{Holder, SUBSCRIBER};
pub use dead_letters::{
    OutboxMessage, RepublishBatch, RepublishOutcome, RepublishReport, is_dead_lettered,
};
pub use forwarding::FORWARDER;
pub use leases::Receive;
pub use read_ahead::Budget;
pub use sessions::session_holder_prefix;
pub use timed::{LeaseRefusal, TIMED_HOLDER_PREFIX};

use super::index::{DeliveryState, Entry, Index};
use super::named::{LEASES_MAX, PendingEntries};
use super::outbox::Outbox;
use super::outcomes::discards_of;
use super::source::{Source, Unreadable};
use ack_history::AckHistory;
use admission::Admission;
use arrivals::Arrivals;
use call_results::CallResults;
use consumers::Consumers;
use groups::Groups;
use seek::unfinished_within;
use selectors::Selectors;
use sessions::Sessions;
use stamps::Stamps;
use std::hash::RandomState;
use std::ops::Range;
use std::sync::Arc;
use tidelog_broker_cluster::rpc::CountsRecord;
use tidelog_messaging::catalog::{
    DEFAULT_PRIORITY_ARGUMENT, Overflow, Queue, QueueKind, QueueSettings, SERVICE_BUS_SESSIONS,
    Storage, TtlHistory,
};
use tidelog_messaging::{DiscardReason, Discards};
use tidelog_storage::log::{
    DeadReason, QueueInfo, ShareProgress, ShareState, ShareStep, ShareTotals,
};

/// The most records that one step of the scan adds.
const SCAN_RECORDS: usize = 128;
/// The number of messages that one iteration may read, deliver or remove before other tasks get the
/// thread.
const ITERATION_WORK: usize = 8192;
/// The work that applying a filter to one message counts as. Every 64 bytes of the message's
/// headers add one unit.
const FILTER_WORK: usize = 8;
/// The pause before the next attempt to read a log that was unreadable.
const READ_RETRY_MS: i64 = 100;

pub struct Engine<S> {
    queue: Arc<Queue>,
    pub source: S,
    index: Index,
    outbox: Outbox,
    /// Whether a message has moved elsewhere since the last step.
    has_moved: bool,
    /// False if `delete.topic.enable` protects the topic that an idle expiry would delete.
    pub may_expire: bool,
    /// A jump of the clock that the deadlines have not followed yet.
    clock_jump_ms: i64,
    /// Whether the timestamps of the records are the times of their appends.
    pub has_append_time: bool,
    /// Whether the queue waits for its dead letters to leave, and serves no client meanwhile.
    pub is_flushing: bool,
    /// The scan position. Each earlier message is finished, or is in the index or in the outbox.
    scan: i64,
    /// The last stable offset at the start of the iteration.
    end: i64,
    /// The offset after the last transaction marker.
    markers_end: i64,
    /// The offset after the last record that was erased while this engine ran.
    erased_end: i64,
    /// The state that the previous leader left, until the scan has passed all of it.
    inherited: Option<ShareProgress>,
    totals: ShareTotals,
    info: QueueInfo,
    /// The value of `info` as of the last step.
    replicated_info: QueueInfo,
    /// Whether the scan runs ahead of the deliveries.
    is_eager: bool,
    /// Whether a message without a key is dead-lettered, because no client could receive it.
    requires_sessions: bool,
    /// The offset up to which the log has been inspected. No message between the scan position and
    /// this offset has a priority or a delay.
    inspected: i64,
    /// The latest timestamp that the scan has passed.
    newest_ms: i64,
    /// The number of messages that have stopped waiting, either through their first delivery or
    /// because they were dead-lettered before it.
    dequeued: u64,
    last_used_ms: i64,
    arrivals: Arrivals,
    stamps: Stamps,
    ttl_history: TtlHistory,
    /// The priority of a message that has none.
    default_priority: u8,
    pub budget: Budget,
    hasher: RandomState,
    consumers: Consumers,
    admission: Admission,
    selectors: Selectors,
    groups: Groups,
    sessions: Sessions,
    named: Option<Box<PendingEntries>>,
    ack_history: AckHistory,
    call_results: CallResults,
    /// The time of the iteration, in milliseconds since the Unix epoch.
    now_ms: i64,
    work_left: usize,
    is_unreadable: bool,
}

impl<S: Source> Engine<S> {
    /// Creates an engine from the replicated progress. The engine serves no request while it
    /// [is recovering](Self::is_recovering).
    pub fn new(
        queue: Arc<Queue>,
        source: S,
        mut progress: ShareProgress,
        now_ms: i64,
    ) -> Engine<S> {
        let (settings, subscription) = (&queue.settings, queue.definition.subscription.as_ref());
        let replicated_info = progress.queue.unwrap_or_default();
        let sessions = std::mem::take(&mut progress.sessions);
        let requires_sessions = settings.is_ordered
            && settings.dead_letter_exchange.is_some()
            && queue.definition.attribute(SERVICE_BUS_SESSIONS).is_some();
        let mut engine = Engine {
            requires_sessions,
            info: QueueInfo {
                subscription: subscription.map_or(0, |_| queue.id.0),
                first_offset: match (progress.queue, subscription) {
                    (None, Some(_)) => progress.start,
                    _ => replicated_info.first_offset,
                },
                ..replicated_info
            },
            replicated_info,
            is_eager: requires_sessions
                || settings.max_length_bytes.is_some()
                || settings.delay_ms.is_some_and(|ms| ms > 0)
                || subscription.is_some_and(|subscription| subscription.filter.is_some()),
            inspected: 0,
            newest_ms: i64::MIN,
            dequeued: 0,
            last_used_ms: now_ms,
            arrivals: Arrivals::restore(&progress.named, progress.start),
            stamps: Stamps::default(),
            ttl_history: TtlHistory::of(&queue.definition),
            default_priority: (queue.definition.amqp_argument(DEFAULT_PRIORITY_ARGUMENT))
                .and_then(|value| value.as_integer()?.try_into().ok())
                .unwrap_or(0),
            consumers: Consumers::restore(replicated_info, &progress.named),
            outbox: Outbox::default(),
            has_moved: false,
            may_expire: true,
            clock_jump_ms: 0,
            has_append_time: true,
            is_flushing: false,
            budget: Budget::default(),
            queue,
            source,
            index: Index::default(),
            scan: progress.start,
            end: progress.start,
            markers_end: 0,
            erased_end: 0,
            totals: progress.totals,
            named: PendingEntries::restore(&progress.named).map(Box::new),
            ack_history: AckHistory::restore(&progress.named),
            call_results: CallResults::restore(&progress.named),
            inherited: Some(progress),
            hasher: RandomState::new(),
            selectors: Selectors::default(),
            groups: Groups::default(),
            sessions: Sessions::default(),
            admission: Admission::default(),
            now_ms,
            work_left: 0,
            is_unreadable: false,
        };
        engine.restore_sessions(sessions.into_values());
        engine.restore_last_use();
        engine.compare_clocks();
        engine
    }

    fn settings(&self) -> &QueueSettings {
        &self.queue.settings
    }

    /// Returns the number of seeks.
    pub fn generation(&self) -> u64 {
        self.info.generation
    }

    pub fn is_recovering(&self) -> bool {
        self.inherited.is_some()
    }

    /// Starts an iteration: applies the changes of the log, and the timers that are due.
    pub fn begin_iteration(&mut self, now_ms: i64) {
        let (start, end) = self.source.bounds();
        (self.now_ms, self.end, self.markers_end) = (now_ms, end, self.source.markers_end());
        (self.work_left, self.is_unreadable) = (ITERATION_WORK, false);
        self.budget.set(self.read_ahead_used());
        let ttl_ms = self.settings().message_ttl_ms;
        (self.arrivals).observe(end, now_ms, ttl_ms.filter(|_| !self.has_append_time));
        self.stamps.observe(end, now_ms);
        self.selectors.begin_iteration();
        self.drop_below(start);
        self.drop_erased();
        self.recover();
        if !self.is_recovering() {
            self.follow_clock_jump();
            if self.is_held() {
                self.note_use();
            }
            self.expire_sessions();
            self.ack_history.expire(now_ms);
            if self.recompute_times() {
                self.run_timers();
            }
        }
    }

    /// Ends an iteration: delivers to the consumers that have credit, and enforces the length
    /// limit.
    pub fn end_iteration(&mut self) {
        if self.is_recovering() {
            return;
        }
        if matches!(self.queue.definition.kind, QueueKind::Stream { .. }) {
            // The engine of a stream only detects duplicates, so its share group has no backlog.
            self.finish_waiting();
        }
        self.dispatch();
        while let Some(offset) = self.next_ready() {
            let is_immediate = self.index.get(offset).is_some_and(|e| e.is_immediate);
            let overflow = self.settings().overflow.unwrap_or(Overflow::DropOldest);
            if is_immediate {
                self.dead_letter(offset, DeadReason::Expired);
            } else if overflow == Overflow::DropOldest && self.exceeds_limit(0, 0) {
                self.dead_letter(offset, DeadReason::Overflow);
            } else {
                break;
            }
        }
    }

    /// Returns whether the iteration has left work undone, so that counts and an empty result may
    /// be wrong.
    pub fn is_behind(&self) -> bool {
        self.work_left == 0 || self.is_unreadable || self.is_recovering()
    }

    /// Returns the offsets that an open transaction hides from the queue, including those of the
    /// messages that follow it.
    pub fn hidden(&self) -> Range<i64> {
        self.end..self.source.unstable_end()
    }

    pub fn is_unreadable(&self) -> bool {
        self.is_unreadable
    }

    /// Returns the time at which the next iteration is due, even without a request or a new record.
    pub fn next_iteration_ms(&self) -> i64 {
        if self.is_unreadable {
            return self.now_ms + READ_RETRY_MS;
        }
        if self.is_behind() {
            return self.now_ms;
        }
        let timer = self.index.first_timer().map(|(ms, _)| ms);
        let expiry = self.index.head().map(|(_, entry)| entry.expires_ms);
        let times = [
            timer,
            expiry,
            // An expiry in the past is ignored, because an abandoned queue may have to wait for its
            // dead letters.
            self.idle_expiry_ms().filter(|ms| *ms > self.now_ms),
            self.next_retry_ms(),
            self.sessions.first_deadline_ms(),
            self.next_selection_ms(),
        ];
        times.into_iter().flatten().min().unwrap_or(i64::MAX)
    }

    /// Takes the changes that must be replicated before the results of this iteration leave the
    /// broker.
    pub fn take_step(&mut self) -> ShareStep {
        let mut step = self.index.take_step();
        if let Some(pending_entries) = &mut self.named {
            step.named = pending_entries.take_changes();
        }
        step.named.append(&mut self.ack_history.changes);
        step.named.append(&mut self.call_results.changes);
        // The consumers of an exclusive queue end with the queue, so they need not be listed.
        let lists_consumers = self.queue.definition.owner.is_none();
        (step.named).extend(self.consumers.replicate(&mut self.info, lists_consumers));
        if self.queue.storage == Storage::Adopted && self.queue.has_share_group() {
            // The topic outlives the queue, so the progress must say whose it is, as that of a
            // subscription does.
            self.info.subscription = self.queue.id.0;
        }
        self.record_last_use();
        self.record_clock(&step);
        self.record_moves(&step);
        self.totals.add(step.totals);
        step.named.append(&mut self.arrivals.changes);
        let info = self.info;
        if std::mem::replace(&mut self.replicated_info, info) != info {
            step.queue = Some(info);
        }
        step
    }

    /// Returns the discards of the next step.
    pub fn pending_discards(&mut self) -> Discards {
        discards_of(self.index.totals())
    }

    /// Counts the messages of the queue by their states. Records that have not been read count as
    /// ready, and those behind an open transaction count as delayed.
    pub fn counts(&mut self) -> CountsRecord {
        let (counts, mut totals) = (self.index.counts(), self.totals);
        totals.add(*self.index.totals());
        let pending_entries = self.named.as_deref();
        let leased = counts.leased
            + pending_entries.map_or(0, |pending_entries| pending_entries.leases().len() as u64);
        let holders = pending_entries.map_or(0, |pending_entries| pending_entries.holders().len());
        let ready = counts.ready + self.unscanned();
        let (mut delayed, mut waiting_dead_letters) = (counts.delayed + counts.deferred, 0);
        delayed += (self.source.unstable_end() - self.end.max(self.scan)).max(0) as u64;
        match self.is_logged_exchange() {
            true => delayed += self.outbox.messages(),
            false => waiting_dead_letters = self.outbox.messages(),
        }
        let discards = discards_of(&totals);
        let finished = totals.acknowledged + totals.dead_letters + discards.total();
        CountsRecord {
            ready,
            ready_bytes: counts.ready_bytes,
            leased,
            delayed,
            waiting_dead_letters,
            consumers: (self.consumers.count() + holders) as u64,
            published: match self.queue.storage {
                // The offsets of such a partition also count messages from before the queue's
                // creation, so the total is summed up instead.
                Storage::Pooled { .. } | Storage::Subscribed { .. } => {
                    finished + ready + leased + delayed + waiting_dead_letters
                }
                Storage::Own | Storage::Adopted => self.end.max(0) as u64,
            },
            acknowledged: totals.acknowledged,
            redelivered: totals.redelivered,
            dead_lettered: totals.dead_letters,
            discarded: discards.counts().to_vec(),
        }
    }

    /// Returns whether the queue has neither messages nor consumers, and no timer.
    pub fn is_dormant(&self) -> bool {
        let is_empty = self.index.size() == 0 && self.unscanned() + self.outbox.messages() == 0;
        let has_timer = self.idle_expiry_ms().is_some() || self.consumers.has_grace();
        is_empty && !self.has_consumers() && !has_timer
    }

    pub fn has_ready(&self) -> bool {
        self.index.head().is_some() && self.index.counts().leased < LEASES_MAX
    }

    /// Discards the messages that are ready, delayed or deferred, and returns their number.
    pub fn purge(&mut self) -> u64 {
        let count = self.finish_waiting();
        self.count_discards(DiscardReason::Purged, count);
        self.dequeued = 0;
        count
    }

    fn finish_waiting(&mut self) -> u64 {
        let is_waiting = |entry: &Entry| {
            matches!(
                entry.delivery_state,
                DeliveryState::Ready | DeliveryState::Delayed { .. } | DeliveryState::Deferred
            )
        };
        let waiting = self.index.entries().filter(|(_, entry)| is_waiting(entry));
        let offsets: Vec<i64> = waiting.map(|(offset, _)| offset).collect();
        let count = offsets.len() as u64 + self.unscanned();
        for offset in offsets {
            self.index.finish(offset);
        }
        match &mut self.named {
            Some(pending_entries) => pending_entries.move_to(self.end),
            None => self.skip_to(self.end),
        }
        count
    }

    fn is_logged_exchange(&self) -> bool {
        matches!(self.queue.definition.kind, QueueKind::Forwarder { .. })
    }

    fn unscanned(&self) -> u64 {
        let cursor = self
            .named
            .as_ref()
            .map_or(0, |pending_entries| pending_entries.cursor().offset);
        (self.end - self.scan.max(cursor)).max(0) as u64
    }

    /// Returns whether the ready messages, with these additional ones, exceed a length limit.
    fn exceeds_limit(&self, messages: u64, bytes: u64) -> bool {
        let (counts, settings) = (self.index.counts(), self.settings());
        let length = counts.ready + self.unscanned() + messages;
        settings.max_length.is_some_and(|max| length > max)
            || (settings.max_length_bytes).is_some_and(|max| counts.ready_bytes + bytes > max)
    }

    fn spend(&mut self, work: usize) {
        self.work_left = self.work_left.saturating_sub(work);
    }

    /// Returns the next message to deliver. Expired messages that precede it are removed.
    fn next_ready(&mut self) -> Option<i64> {
        while !self.is_behind() && self.named.is_none() {
            if self.read_ahead() {
                continue;
            }
            let (offset, entry) = self.head()?;
            if entry.expires_ms > self.now_ms {
                return Some(offset);
            }
            self.dead_letter(offset, DeadReason::Expired);
        }
        None
    }

    /// Finishes the messages that were deleted from the log.
    fn drop_below(&mut self, start: i64) {
        let deleted = self.index.entries().map(|(offset, _)| offset);
        let deleted: Vec<i64> = deleted.take_while(|offset| *offset < start).collect();
        let unread = match &self.inherited {
            Some(inherited) => unfinished_within(inherited, self.scan..start),
            None => (start - self.scan).max(0) as u64,
        };
        self.count_discards(DiscardReason::Retention, deleted.len() as u64 + unread);
        for offset in deleted {
            self.index.finish(offset);
        }
        self.skip_to(start);
    }

    /// Finishes the messages whose records are being erased, even if they are leased.
    fn drop_erased(&mut self) {
        let Some(erasure) = self.source.new_erasure() else {
            return;
        };
        let indexed = self.index.entries().map(|(offset, _)| offset);
        for offset in Vec::from_iter(indexed.filter(|it| erasure.offsets.contains(*it))) {
            self.discard(offset, DiscardReason::Purged);
        }
        // Unread offsets count as ready messages.
        self.erased_end = self.erased_end.max(erasure.end());
    }

    fn skip_to(&mut self, offset: i64) {
        self.index.skip(self.scan, offset);
        self.scan = self.scan.max(offset);
    }

    /// Reads the records that the previous leader had reached, except for finished state batches.
    fn recover(&mut self) {
        while let Some(inherited) = &self.inherited {
            if self.work_left == 0 || self.is_unreadable {
                return;
            }
            let next = inherited.state_batches_from(self.scan).next();
            match next {
                Some(state_batch)
                    if state_batch.first <= self.scan && state_batch.state == ShareState::Done =>
                {
                    self.scan = state_batch.last + 1;
                }
                Some(state_batch)
                    if state_batch.first <= self.scan
                        && self.restore_to_outbox(
                            (self.scan, state_batch.last),
                            &state_batch.state,
                        ) =>
                {
                    self.scan = state_batch.last + 1;
                }
                Some(_) if self.scan < self.end => self.scan_more(),
                _ if self.restore_duplicates() => {
                    self.inherited = None;
                    self.expect_holders();
                    self.restore_groups();
                    let entries = self.index.entries();
                    let waiting = entries.filter(|(_, entry)| entry.deliveries == 0).count();
                    self.dequeued = (self.scan as u64).saturating_sub(waiting as u64);
                }
                _ => {}
            }
        }
    }

    fn scan_more(&mut self) {
        let (records, next) = match self.source.read(self.scan) {
            Ok((records, next)) => match records.get(SCAN_RECORDS) {
                Some(after) => (records[..SCAN_RECORDS].to_vec(), after.offset),
                None => (records.to_vec(), next),
            },
            Err(Unreadable) => {
                self.is_unreadable = true;
                return;
            }
        };
        self.spend(records.len().max(1));
        for record in records {
            self.skip_to(record.offset);
            self.scan = record.offset + 1;
            self.add(&record);
            if self.work_left == 0 {
                return;
            }
        }
        self.skip_to(next);
    }
}
