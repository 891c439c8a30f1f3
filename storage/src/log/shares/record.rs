//! The stored and replicated encoding of share group progress and its changes.

use super::{
    ArchiveReason, DeadReason, Deletion, NamedRecord, QueueInfo, QueuedPhase, QueuedState,
    Removals, SessionRecord, ShareProgress, ShareState, ShareTotals, ShareVersion, Shares,
    StateBatch,
};
use crate::ids::Offset;
use bytes::Bytes;
use prost::Message;
use std::collections::HashMap;
use std::sync::Arc;

/// A change to one group's progress, proposed by the leader. `follows` is the version that it is
/// based on.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "nearly all changes are steps")]
pub enum ShareChange {
    /// Starts or restarts the group at `start`.
    Begin {
        group: String,
        follows: ShareVersion,
        start: Offset,
    },
    /// A new writer takes over, which fences the changes that others have in flight.
    TakeOver {
        group: String,
        follows: ShareVersion,
    },
    Advance {
        group: String,
        follows: ShareVersion,
        step: ShareStep,
    },
    Delete {
        group: String,
        follows: ShareVersion,
    },
    /// Deletes single records. The change belongs to no group, and has no version.
    DeleteRecords(Deletion),
}

/// State transitions for some records.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShareStep {
    /// The new start offset. If it moves back, `state_batches` gives the states of the records up
    /// to the old start offset.
    pub start: Option<Offset>,
    pub state_batches: Vec<StateBatch>,
    /// Increments to the group's totals.
    pub totals: ShareTotals,
    /// The new value of [`ShareProgress::queue`].
    pub queue: Option<QueueInfo>,
    /// The changed sessions, each of which replaces the session with its key.
    pub sessions: Vec<SessionRecord>,
    pub named: Vec<NamedRecord>,
}

impl ShareStep {
    pub fn is_empty(&self) -> bool {
        *self == ShareStep::default()
    }

    /// Merges a later step into this one, so that both form one change.
    pub fn join(&mut self, next: ShareStep) {
        self.start = next.start.or(self.start);
        self.state_batches.extend(next.state_batches);
        self.totals.add(next.totals);
        self.queue = next.queue.or(self.queue);
        self.sessions.extend(next.sessions);
        self.named.extend(next.named);
    }
}

impl ShareChange {
    pub fn group(&self) -> &str {
        match self {
            ShareChange::Begin { group, .. }
            | ShareChange::TakeOver { group, .. }
            | ShareChange::Advance { group, .. }
            | ShareChange::Delete { group, .. } => group,
            ShareChange::DeleteRecords(_) => "",
        }
    }

    pub fn follows(&self) -> ShareVersion {
        match self {
            ShareChange::Begin { follows, .. }
            | ShareChange::TakeOver { follows, .. }
            | ShareChange::Advance { follows, .. }
            | ShareChange::Delete { follows, .. } => *follows,
            ShareChange::DeleteRecords(_) => ShareVersion::default(),
        }
    }

    pub fn to_bytes(&self) -> Bytes {
        let mut record = ChangeRecord {
            group: self.group().to_owned(),
            since: self.follows().since,
            changes: self.follows().changes,
            ..ChangeRecord::default()
        };
        match self {
            ShareChange::Begin { start, .. } => {
                record.kind = BEGIN;
                record.start = Some(*start);
            }
            ShareChange::TakeOver { .. } => record.kind = TAKE_OVER,
            ShareChange::Advance { step, .. } => {
                record.kind = ADVANCE;
                record.start = step.start;
                record.state_batches =
                    Some(StateBatchesRecord::of(step.state_batches.iter().cloned()));
                record.totals = Some(TotalsRecord::of(step.totals));
                record.queue = step.queue;
                record.sessions.clone_from(&step.sessions);
                record.named.clone_from(&step.named);
            }
            ShareChange::Delete { .. } => record.kind = DELETE,
            ShareChange::DeleteRecords(deletion) => {
                record.kind = DELETE_RECORDS;
                record.deletion = Some(deletion.clone());
            }
        }
        record.encode_to_vec().into()
    }

    /// Decodes the result of [`ShareChange::to_bytes`].
    ///
    /// # Errors
    /// Returns a description of the invalid input.
    pub fn from_bytes(bytes: &[u8]) -> Result<ShareChange, String> {
        let record = ChangeRecord::decode(bytes).map_err(|e| e.to_string())?;
        let group = record.group;
        let follows = ShareVersion {
            since: record.since,
            changes: record.changes,
        };
        match record.kind {
            BEGIN => Ok(ShareChange::Begin {
                group,
                follows,
                start: record.start.unwrap_or_default(),
            }),
            TAKE_OVER => Ok(ShareChange::TakeOver { group, follows }),
            ADVANCE => Ok(ShareChange::Advance {
                group,
                follows,
                step: ShareStep {
                    start: record.start,
                    state_batches: record.state_batches.unwrap_or_default().state_batches()?,
                    totals: record.totals.unwrap_or_default().totals(),
                    queue: record.queue,
                    sessions: record.sessions,
                    named: record.named,
                },
            }),
            DELETE => Ok(ShareChange::Delete { group, follows }),
            DELETE_RECORDS => Ok(ShareChange::DeleteRecords(
                record.deletion.unwrap_or_default(),
            )),
            other => Err(format!("unknown share group change kind {other}")),
        }
    }
}

const BEGIN: u32 = 1;
const ADVANCE: u32 = 2;
const DELETE: u32 = 3;
const TAKE_OVER: u32 = 4;
const DELETE_RECORDS: u32 = 5;

#[derive(Clone, PartialEq, Message)]
struct ChangeRecord {
    #[prost(string, tag = "1")]
    group: String,
    /// With `changes`, the version that the change is based on.
    #[prost(uint64, tag = "2")]
    since: u64,
    #[prost(uint64, tag = "7")]
    changes: u64,
    #[prost(uint32, tag = "3")]
    kind: u32,
    #[prost(int64, optional, tag = "4")]
    start: Option<i64>,
    #[prost(message, optional, tag = "5")]
    state_batches: Option<StateBatchesRecord>,
    #[prost(message, optional, tag = "6")]
    totals: Option<TotalsRecord>,
    #[prost(message, optional, tag = "8")]
    queue: Option<QueueInfo>,
    #[prost(message, repeated, tag = "9")]
    sessions: Vec<SessionRecord>,
    #[prost(message, repeated, tag = "10")]
    named: Vec<NamedRecord>,
    #[prost(message, optional, tag = "11")]
    deletion: Option<Deletion>,
}

/// One group's progress, or the deleted records, in a checkpoint or a manifest.
#[derive(Clone, PartialEq, Message)]
pub struct ProgressRecord {
    #[prost(string, tag = "1")]
    group: String,
    /// With `changes`, the version of the progress.
    #[prost(uint64, tag = "2")]
    since: u64,
    #[prost(uint64, tag = "6")]
    changes: u64,
    #[prost(int64, tag = "3")]
    start: i64,
    #[prost(message, optional, tag = "4")]
    state_batches: Option<StateBatchesRecord>,
    #[prost(message, optional, tag = "5")]
    totals: Option<TotalsRecord>,
    #[prost(message, optional, tag = "7")]
    queue: Option<QueueInfo>,
    #[prost(message, repeated, tag = "8")]
    sessions: Vec<SessionRecord>,
    #[prost(message, repeated, tag = "10")]
    named: Vec<NamedRecord>,
    /// The deleted records of the log. A record with this field has no other field.
    #[prost(message, optional, tag = "11")]
    deleted: Option<Deletion>,
    /// A record with this field has no other field either.
    #[prost(message, optional, tag = "12")]
    removals: Option<Removals>,
}

#[derive(Clone, PartialEq, Message)]
struct StateBatchesRecord {
    /// The distinct member IDs, which state batches reference by index.
    #[prost(string, repeated, tag = "1")]
    members: Vec<String>,
    #[prost(message, repeated, tag = "2")]
    state_batches: Vec<StateBatchRecord>,
}

#[derive(Clone, PartialEq, Message)]
struct StateBatchRecord {
    #[prost(int64, tag = "1")]
    first: i64,
    /// The number of records after the first.
    #[prost(int64, tag = "2")]
    more: i64,
    #[prost(uint32, tag = "3")]
    state: u32,
    #[prost(uint32, tag = "4")]
    deliveries: u32,
    /// A value that depends on the state: the earliest redelivery time in milliseconds since the
    /// Unix epoch, the member index or the archive reason.
    #[prost(int64, tag = "5")]
    detail: i64,
    #[prost(uint32, tag = "6")]
    failures: u32,
    /// The end of a lease in milliseconds since the Unix epoch, or 0.
    #[prost(int64, tag = "7")]
    deadline_ms: i64,
    #[prost(int64, tag = "8")]
    first_delivered_ms: i64,
    #[prost(bool, tag = "9")]
    is_deferred: bool,
    #[prost(bytes = "bytes", optional, tag = "10")]
    annotations: Option<Bytes>,
    #[prost(uint64, repeated, tag = "11")]
    pending_targets: Vec<u64>,
}

#[derive(Clone, PartialEq, Message)]
struct TotalsRecord {
    #[prost(uint64, tag = "1")]
    acknowledged: u64,
    #[prost(uint64, tag = "2")]
    rejected: u64,
    #[prost(uint64, tag = "3")]
    exhausted: u64,
    #[prost(uint64, tag = "4")]
    lost: u64,
    #[prost(uint64, tag = "5")]
    dead_letters: u64,
    #[prost(uint64, tag = "6")]
    redelivered: u64,
    /// The numbers of discarded messages by reason, without trailing zeros.
    #[prost(uint64, repeated, tag = "7")]
    discarded: Vec<u64>,
}

const NEW: u32 = 0;
const AVAILABLE: u32 = 1;
const ACQUIRED: u32 = 2;
const DEAD: u32 = 3;
const DONE: u32 = 4;
const QUEUED_RETURNED: u32 = 5;
const QUEUED_LEASED: u32 = 6;
const QUEUED_DEAD: u32 = 7;

const REJECTED: i64 = 1;
const EXHAUSTED: i64 = 2;

impl StateBatchesRecord {
    fn of(state_batches: impl Iterator<Item = StateBatch>) -> StateBatchesRecord {
        let mut record = StateBatchesRecord::default();
        let mut member_indexes: HashMap<Arc<str>, i64> = HashMap::new();
        let mut index_of = |member: Arc<str>| {
            *member_indexes.entry(member).or_insert_with_key(|member| {
                record.members.push(member.to_string());
                record.members.len() as i64 - 1
            })
        };
        for state_batch in state_batches {
            let mut queued = StateBatchRecord::default();
            let (state, deliveries, detail) = match state_batch.state {
                ShareState::New => (NEW, 0, 0),
                ShareState::Available {
                    delivery_count: deliveries,
                    not_before_ms,
                } => (AVAILABLE, deliveries, not_before_ms),
                ShareState::Acquired {
                    delivery_count: deliveries,
                    member,
                } => (ACQUIRED, deliveries, index_of(member)),
                ShareState::Dead {
                    delivery_count: deliveries,
                    reason,
                } => {
                    let reason = match reason {
                        ArchiveReason::Rejected => REJECTED,
                        ArchiveReason::Exhausted => EXHAUSTED,
                    };
                    (DEAD, deliveries, reason)
                }
                ShareState::Queued(state) => {
                    queued.failures = state.failures.into();
                    queued.first_delivered_ms = state.first_delivered_ms;
                    queued.is_deferred = state.is_deferred;
                    queued.annotations = state.annotations.as_deref().cloned();
                    queued.pending_targets =
                        (state.pending_targets.as_deref().cloned()).unwrap_or_default();
                    let (kind, detail) = match state.phase {
                        QueuedPhase::Returned { not_before_ms } => (QUEUED_RETURNED, not_before_ms),
                        QueuedPhase::Leased {
                            holder,
                            deadline_ms: deadline,
                        } => {
                            queued.deadline_ms = deadline;
                            (QUEUED_LEASED, index_of(holder))
                        }
                        QueuedPhase::Dead(reason) => (QUEUED_DEAD, reason as i64),
                    };
                    (kind, state.deliveries, detail)
                }
                ShareState::Done => (DONE, 0, 0),
            };
            record.state_batches.push(StateBatchRecord {
                first: state_batch.first,
                more: state_batch.last - state_batch.first,
                state,
                deliveries: deliveries.into(),
                detail,
                ..queued
            });
        }
        record
    }

    fn state_batches(self) -> Result<Vec<StateBatch>, String> {
        let members: Vec<Arc<str>> = self.members.into_iter().map(Arc::from).collect();
        let each = self.state_batches.into_iter().map(|state_batch| {
            let unknown = || format!("unknown share record state {state_batch:?}");
            let deliveries = state_batch.deliveries.try_into().unwrap_or(u16::MAX);
            let member = |index: i64| {
                let member = usize::try_from(index)
                    .ok()
                    .and_then(|index| members.get(index));
                member.cloned().ok_or_else(unknown)
            };
            let queued = |phase| {
                ShareState::Queued(QueuedState {
                    deliveries,
                    failures: state_batch.failures.try_into().unwrap_or(u16::MAX),
                    phase,
                    first_delivered_ms: state_batch.first_delivered_ms,
                    is_deferred: state_batch.is_deferred,
                    annotations: state_batch.annotations.clone().map(Arc::new),
                    pending_targets: (!state_batch.pending_targets.is_empty())
                        .then(|| Arc::new(state_batch.pending_targets.clone())),
                })
            };
            let state = match (state_batch.state, state_batch.detail) {
                (NEW, _) => ShareState::New,
                (AVAILABLE, not_before_ms) => ShareState::Available {
                    delivery_count: deliveries,
                    not_before_ms,
                },
                (ACQUIRED, index) => ShareState::Acquired {
                    delivery_count: deliveries,
                    member: member(index)?,
                },
                (QUEUED_RETURNED, not_before_ms) => queued(QueuedPhase::Returned { not_before_ms }),
                (QUEUED_LEASED, index) => queued(QueuedPhase::Leased {
                    holder: member(index)?,
                    deadline_ms: state_batch.deadline_ms,
                }),
                (QUEUED_DEAD, code) => {
                    let reason = DeadReason::ALL.into_iter().find(|r| *r as i64 == code);
                    queued(QueuedPhase::Dead(reason.ok_or_else(unknown)?))
                }
                (DEAD, REJECTED) => ShareState::Dead {
                    delivery_count: deliveries,
                    reason: ArchiveReason::Rejected,
                },
                (DEAD, EXHAUSTED) => ShareState::Dead {
                    delivery_count: deliveries,
                    reason: ArchiveReason::Exhausted,
                },
                (DONE, _) => ShareState::Done,
                _ => return Err(unknown()),
            };
            Ok(StateBatch {
                first: state_batch.first,
                last: state_batch.first.saturating_add(state_batch.more),
                state,
            })
        });
        each.collect()
    }
}

impl TotalsRecord {
    fn of(totals: ShareTotals) -> TotalsRecord {
        let last_reason = totals.discarded.iter().rposition(|count| *count != 0);
        TotalsRecord {
            discarded: totals.discarded[..last_reason.map_or(0, |last| last + 1)].to_vec(),
            acknowledged: totals.acknowledged,
            rejected: totals.rejected,
            exhausted: totals.exhausted,
            lost: totals.lost,
            dead_letters: totals.dead_letters,
            redelivered: totals.redelivered,
        }
    }

    fn totals(&self) -> ShareTotals {
        ShareTotals {
            acknowledged: self.acknowledged,
            rejected: self.rejected,
            exhausted: self.exhausted,
            lost: self.lost,
            dead_letters: self.dead_letters,
            redelivered: self.redelivered,
            discarded: std::array::from_fn(|at| self.discarded.get(at).copied().unwrap_or(0)),
        }
    }
}

impl Shares {
    pub fn to_records(&self) -> Vec<ProgressRecord> {
        let named = |(key, value): (&Vec<u8>, &Vec<u8>)| NamedRecord {
            key: key.clone(),
            value: Some(value.clone()),
        };
        let each = self.groups.iter().map(|(group, progress)| ProgressRecord {
            group: group.clone(),
            since: progress.version.since,
            changes: progress.version.changes,
            start: progress.start,
            state_batches: Some(StateBatchesRecord::of(progress.state_batches())),
            totals: Some(TotalsRecord::of(progress.totals)),
            queue: progress.queue,
            sessions: progress.sessions.values().cloned().collect(),
            named: progress.named.iter().map(named).collect(),
            deleted: None,
            removals: None,
        });
        let deleted = self.deleted.to_deletion().map(|deletion| ProgressRecord {
            deleted: Some(deletion),
            ..ProgressRecord::default()
        });
        let removals = (self.removals != Removals::default()).then(|| ProgressRecord {
            removals: Some(self.removals.clone()),
            ..ProgressRecord::default()
        });
        each.chain(deleted).chain(removals).collect()
    }

    /// Decodes the result of [`Shares::to_records`].
    ///
    /// # Errors
    /// Returns a description of the invalid input.
    pub fn from_records(records: &[ProgressRecord]) -> Result<Shares, String> {
        let mut shares = Shares::default();
        for record in records {
            if let Some(removals) = &record.removals {
                shares.removals.clone_from(removals);
                continue;
            }
            if let Some(deletion) = &record.deleted {
                shares.deleted.apply(deletion);
                continue;
            }
            let mut progress = ShareProgress {
                version: ShareVersion {
                    since: record.since,
                    changes: record.changes,
                },
                start: record.start,
                totals: record.totals.clone().unwrap_or_default().totals(),
                queue: record.queue,
                ..ShareProgress::default()
            };
            for state_batch in record
                .state_batches
                .clone()
                .unwrap_or_default()
                .state_batches()?
            {
                progress.set(&state_batch);
            }
            progress.set_sessions(&record.sessions);
            progress.set_named(&record.named);
            shares.groups.insert(record.group.clone(), progress);
        }
        Ok(shares)
    }
}
