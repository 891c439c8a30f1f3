//! Reports on and forces a replica that is not running, from its state in the journal.

use crate::error::ReplicationError;
use crate::group::state_machine::decode_group_state;
use crate::raft::configuration::GroupMembership;
use crate::raft::forced::{ForcedStart, ReplicaReport, StoredState};
use crate::raft::types::*;
use crate::registry::NodeShared;
use bytes::Bytes;
use tidelog_storage::ids::GroupId;
use tidelog_storage::journal::{Record, RecoveredGroup};

/// The entries after the replica's checkpoint.
pub fn entries(stored: &RecoveredGroup) -> impl Iterator<Item = Result<RaftEntry, Malformed>> {
    let entries = stored.entries.iter();
    entries.map(|e| entry_from_parts(e.index, e.term, e.kind, e.body.clone()))
}

/// The state machine's part of the replica's checkpoint, if it has one.
///
/// # Errors
/// Fails if the stored state cannot be decoded.
pub fn machine_state(stored: &RecoveredGroup) -> Result<Option<Bytes>, Malformed> {
    let state = stored.state.as_ref().filter(|state| !state.is_empty());
    let decoded = state.map(|state| decode_group_state(state)).transpose()?;
    Ok(decoded.map(|(_, machine)| machine))
}

/// # Errors
/// Fails if the stored state cannot be decoded.
pub fn report(stored: &RecoveredGroup, is_rebuilding: bool) -> Result<ReplicaReport, Malformed> {
    let mut membership = match stored.state.as_deref() {
        None | Some([]) => GroupMembership::default(),
        Some(state) => decode_group_state(state)?.0,
    };
    for entry in entries(stored) {
        let entry = entry?;
        if let Some(members) = entry.members() {
            (membership.log_id, membership.members) = (Some(entry.log_id), members.clone());
        }
    }
    let state = StoredState {
        vote: stored.vote.as_deref().map(vote_from_bytes).transpose()?,
        floor: stored.vote.as_deref().and_then(floor_from_bytes),
        applied: stored.applied.map(|(index, term)| log_id(term, index)),
        membership: &membership,
        is_rebuilding,
    };
    Ok(state.report(stored.entries.iter().map(|e| log_id(e.term, e.index))))
}

/// Journals the beginning of the new history, unless the replica has it already. On the chosen
/// replica, `command` becomes its first command. The journal's order makes all of it durable before
/// the replica's next vote or acknowledgement.
///
/// # Errors
/// Fails if the replica is open, or is the chosen one and no longer has the log that it has reported.
pub fn force(
    shared: &NodeShared,
    group: GroupId,
    start: ForcedStart,
    command: Option<Command>,
) -> Result<(), ReplicationError> {
    let mut closed = shared.recovered.lock();
    let floor = |stored: &RecoveredGroup| floor_from_bytes(stored.vote.as_ref()?);
    if closed.get(&group).and_then(floor) >= Some(start.log_id()) {
        return Ok(());
    }
    if shared.logs.read().contains_key(&group) {
        let reason = "a replica cannot be forced while it is open";
        return Err(ReplicationError::Rejected(reason.to_owned()));
    }
    let mut entries = Vec::new();
    if start.broker == shared.transport.identity.broker.0 {
        let end = closed.get(&group).map_or(0, log_end);
        if end != start.index {
            return Err(ReplicationError::Rejected(format!(
                "a forced recovery has chosen this replica with {} entries, but it has {end} now: \
                 stop this broker, and repeat the recovery with it in the --lost list",
                start.index
            )));
        }
        entries.push(entry_to_record(&start.entry()));
        entries.extend(command.map(|command| {
            let (log_id, payload) = (log_id(start.term, end + 1), Payload::Normal(command));
            entry_to_record(&RaftEntry { log_id, payload })
        }));
    }
    let vote = with_floor(vote_to_bytes(&start.vote()), Some(start.log_id()));
    let stored = closed.entry(group).or_default();
    stored.vote = Some(vote.clone());
    stored.entries.extend(entries.iter().cloned());
    let entries = entries
        .into_iter()
        .map(|entry| Record::Entry { group, entry });
    let records = [Record::Vote { group, vote }].into_iter().chain(entries);
    shared.journal.submit(records.collect(), None);
    Ok(())
}

fn log_end(stored: &RecoveredGroup) -> u64 {
    let last = stored.entries.last().map(|entry| entry.index);
    let last = last.or(stored.applied.map(|(index, _)| index));
    last.map_or(0, |index| index + 1)
}
