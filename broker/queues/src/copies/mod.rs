//! Copies the progress of queues from one cluster to its standby.
//!
//! The *portable* form of a queue's progress contains nothing that belongs to a connection: a
//! leased message is ready again, and a session is unlocked. A standby whose progress is current
//! exports the same bytes as its source, so a link compares digests.

pub mod deleted;
#[cfg(test)]
mod tests;

use super::engine::{CALL_RESULT, SUBSCRIBER};
use super::named::ACK_RECORD;
use bytes::Bytes;
use tidelog_broker_cluster::rpc::CountsRecord;
use tidelog_messaging::catalog::{Queue, Storage};
use tidelog_replication::Partition;
use tidelog_storage::log::{
    LogMode, NamedRecord, QueueInfo, QueuedPhase, SessionRecord, ShareChange, ShareProgress,
    ShareState, ShareStep, ShareTotals, ShareVersion, StateBatch,
};

/// Returns the value of [`QueueInfo::subscription`] for the queue's progress.
fn subscription_id(queue: &Queue) -> u64 {
    let subscription = queue.definition.subscription.as_ref();
    subscription.map_or(0, |_| queue.id.0)
}

/// Returns whether `progress` belongs to `queue`. A deleted subscription of the same name may have
/// left its progress behind.
fn is_own(progress: &ShareProgress, queue: &Queue) -> bool {
    let subscription = progress.queue.map_or(0, |info| info.subscription);
    subscription == 0 || subscription == queue.id.0
}

fn own_progress(partition: &Partition, queue: &Queue) -> Option<ShareProgress> {
    let progress = partition.log().share_progress(&queue.resource);
    progress.filter(|progress| is_own(progress, queue))
}

fn without_lease(mut state_batch: StateBatch) -> StateBatch {
    if let ShareState::Queued(state) = &mut state_batch.state {
        if matches!(state.phase, QueuedPhase::Leased { .. }) {
            state.phase = QueuedPhase::Returned { not_before_ms: 0 };
        }
        // The ids of the targets are those of the source cluster, so the standby must route the
        // message again.
        state.pending_targets = None;
    }
    state_batch
}

/// Returns the step that gives a new share group the portable form of `progress`.
fn portable(progress: &ShareProgress, is_subscription: bool) -> ShareStep {
    // State batches that differ only in their leases merge, as they do on the standby.
    let mut merged = ShareProgress::begin(0, progress.start);
    merged.advance(&ShareStep {
        state_batches: progress.state_batches().map(without_lease).collect(),
        ..ShareStep::default()
    });
    let info = progress.queue.unwrap_or(QueueInfo {
        first_offset: if is_subscription { progress.start } else { 0 },
        ..QueueInfo::default()
    });
    let sessions = progress.sessions.values().map(|session| SessionRecord {
        lock: 0,
        deadline_ms: 0,
        ..session.clone()
    });
    let named = progress.named.iter();
    let named = named
        .filter(|(key, _)| !matches!(key.first(), Some(&(ACK_RECORD | CALL_RESULT | SUBSCRIBER))));
    ShareStep {
        start: Some(merged.start),
        state_batches: merged.state_batches().collect(),
        totals: progress.totals,
        queue: Some(QueueInfo {
            generation: info.generation,
            has_had_consumer: info.has_had_consumer,
            first_offset: info.first_offset,
            restored_ms: info.restored_ms,
            restored_below: info.restored_below,
            last_move: info.last_move,
            ..QueueInfo::default()
        }),
        sessions: sessions.filter(|session| !session.is_vacant()).collect(),
        named: Vec::from_iter(named.map(|(key, value)| NamedRecord {
            key: key.clone(),
            value: Some(value.clone()),
        })),
    }
}

fn encode(step: ShareStep) -> Bytes {
    let change = ShareChange::Advance {
        group: String::new(),
        follows: ShareVersion::default(),
        step,
    };
    change.to_bytes()
}

fn decode(state: &[u8]) -> Result<ShareStep, String> {
    match ShareChange::from_bytes(state)? {
        ShareChange::Advance { step, .. } => Ok(step),
        _ => Err("the progress is malformed".to_owned()),
    }
}

/// Returns the portable progress, which is empty if the queue has not started in the partition. The
/// totals of a former source may be ahead of those that it copies, so a comparison must leave them
/// out. It also leaves out the last move, which an older standby does not store.
pub fn export(partition: &Partition, queue: &Queue, has_totals: bool) -> Bytes {
    let Some(progress) = own_progress(partition, queue) else {
        return Bytes::new();
    };
    let mut step = portable(&progress, subscription_id(queue) != 0);
    if !has_totals {
        step.totals = ShareTotals::default();
        forget_moves(&mut step);
    }
    encode(step)
}

fn forget_moves(step: &mut ShareStep) {
    if let Some(info) = &mut step.queue {
        info.last_move = None;
    }
}

/// Returns [`QueueInfo::last_move`] of a result of [`export`].
pub fn last_move(state: &[u8]) -> Option<i64> {
    decode(state).ok()?.queue?.last_move
}

/// Returns the single step that turns `current` into the portable progress `wanted`.
fn replacement(current: &ShareProgress, mut wanted: ShareStep, subscription: u64) -> ShareStep {
    let cleared = StateBatch {
        first: current.start,
        last: current.first_undelivered() - 1,
        state: ShareState::New,
    };
    wanted
        .state_batches
        .splice(..0, (!current.is_empty()).then_some(cleared));
    let (named, sessions) = (&wanted.named, &wanted.sessions);
    let removed_named = current.named.keys().filter(|key| {
        let found = named.binary_search_by(|record| record.key.cmp(key));
        found.is_err()
    });
    let removed_named = Vec::from_iter(removed_named.map(|key| NamedRecord {
        key: key.clone(),
        value: None,
    }));
    let removed_sessions = current.sessions.keys().filter(|key| {
        let found = sessions.binary_search_by(|record| record.key.cmp(key));
        found.is_err()
    });
    let removed_sessions = Vec::from_iter(removed_sessions.map(|key| SessionRecord {
        key: key.clone(),
        ..SessionRecord::default()
    }));
    (wanted.named).retain(|record| current.named.get(&record.key) != record.value.as_ref());
    wanted.named.extend(removed_named);
    (wanted.sessions).retain(|record| current.sessions.get(&record.key) != Some(record));
    wanted.sessions.extend(removed_sessions);
    wanted.totals = increase(current.totals, wanted.totals);
    wanted.queue = wanted.queue.map(|info| QueueInfo {
        subscription,
        ..info
    });
    wanted
}

fn increase(from: ShareTotals, to: ShareTotals) -> ShareTotals {
    ShareTotals {
        acknowledged: to.acknowledged.saturating_sub(from.acknowledged),
        rejected: to.rejected.saturating_sub(from.rejected),
        exhausted: to.exhausted.saturating_sub(from.exhausted),
        lost: to.lost.saturating_sub(from.lost),
        dead_letters: to.dead_letters.saturating_sub(from.dead_letters),
        redelivered: to.redelivered.saturating_sub(from.redelivered),
        discarded: std::array::from_fn(|at| to.discarded[at].saturating_sub(from.discarded[at])),
    }
}

/// Gives the messages that the portable progress `step` has finished their states in `later`. Returns
/// whether any of them is unfinished there.
fn reopen(step: &mut ShareStep, later: &ShareStep) -> bool {
    let progress_of = |step: &ShareStep| {
        let mut progress = ShareProgress::default();
        progress.advance(step);
        progress
    };
    let (later, start) = (progress_of(later), step.start.unwrap_or(0));
    let done = |first, last| StateBatch {
        first,
        last,
        state: ShareState::Done,
    };
    let below_start = (later.start < start).then(|| done(later.start, start - 1));
    let mut state_batches = Vec::new();
    for old in below_start.iter().chain(&step.state_batches) {
        if old.state != ShareState::Done {
            state_batches.push(old.clone());
            continue;
        }
        state_batches.push(done(old.first, old.last.min(later.start - 1)));
        let states = later.within(old.first, old.last);
        state_batches.extend(states.map(|(first, last, state)| StateBatch {
            first,
            last,
            state: state.clone(),
        }));
    }
    let merged = progress_of(&ShareStep {
        start: Some(start.min(later.start)),
        state_batches,
        ..ShareStep::default()
    });
    let state_batches = Vec::from_iter(merged.state_batches());
    let has_changed = merged.start != start || state_batches != step.state_batches;
    (step.start, step.state_batches) = (Some(merged.start), state_batches);
    has_changed
}

/// Replaces the queue's progress with `state`, if that is given. The messages that are unfinished in
/// `later` are unfinished afterwards in either case. Both are results of [`export`].
///
/// # Errors
/// Returns the reason why the caller must try again.
pub async fn import(
    partition: &Partition,
    queue: &Queue,
    state: Option<&[u8]>,
    later: Option<&[u8]>,
) -> Result<(), String> {
    let (log, group) = (partition.log(), queue.resource.clone());
    // The progress is read before the mode. A queue that opens after a failover has then changed
    // the version, which fences the import.
    let current = log.share_progress(&group);
    if log.mirror_status().mode() != LogMode::Mirror {
        return Err("the partition is not a mirror".to_owned());
    }
    let follows = current.as_ref().map(|it| it.version).unwrap_or_default();
    let propose = async |change: ShareChange| {
        let proposal = partition.propose_share(&change);
        proposal.await.map_err(|error| error.to_string())
    };
    if state.is_some_and(<[u8]>::is_empty) {
        if current.is_some() {
            propose(ShareChange::Delete { group, follows }).await?;
        }
        return Ok(());
    }
    let current = current.filter(|current| is_own(current, queue));
    let mut step = match (state, &current) {
        (Some(state), _) => decode(state)?,
        (None, Some(current)) => portable(current, subscription_id(queue) != 0),
        (None, None) => return Ok(()),
    };
    let later = later.filter(|it| !it.is_empty()).map(decode).transpose()?;
    let has_reopened = later.is_some_and(|later| reopen(&mut step, &later));
    if state.is_none() && !has_reopened {
        return Ok(());
    }
    let start = step.start.unwrap_or(0);
    // The progress must not pass the end of the log, because new messages would get the offsets of
    // finished ones after a failover.
    if step
        .state_batches
        .last()
        .map_or(start, |state_batch| state_batch.last + 1)
        > log.log_end_offset()
    {
        return Err("the progress is ahead of the mirror".to_owned());
    }
    let current = match current {
        Some(current) => current,
        None => {
            let group = group.clone();
            let begin = ShareChange::Begin {
                group,
                follows,
                start,
            };
            ShareProgress::begin(propose(begin).await?, start)
        }
    };
    // As on the source, progress in a topic that outlives the queue says whose it is.
    let owner = match queue.storage {
        Storage::Adopted if queue.has_share_group() => queue.id.0,
        _ => subscription_id(queue),
    };
    let advance = ShareChange::Advance {
        group,
        follows: current.version,
        step: replacement(&current, step, owner),
    };
    propose(advance).await.map(drop)
}

/// Returns the counts of a queue that no engine serves. Delayed and filtered messages count as
/// ready.
pub fn counts(partition: &Partition, queue: &Queue) -> CountsRecord {
    let (log, progress) = (partition.log(), own_progress(partition, queue));
    let progress = progress.unwrap_or_default();
    let (states, totals) = (progress.counts(), progress.totals);
    let start = progress.start.max(log.log_start_offset());
    let end = log.watermarks().last_stable_offset;
    CountsRecord {
        ready: ((end - start).max(0) as u64).saturating_sub(states.done + states.dead),
        waiting_dead_letters: states.dead,
        published: end.max(0) as u64,
        acknowledged: totals.acknowledged,
        redelivered: totals.redelivered,
        dead_lettered: totals.dead_letters,
        discarded: super::outcomes::discards_of(&totals).counts().to_vec(),
        ..CountsRecord::default()
    }
}
