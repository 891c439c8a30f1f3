"""The faults that tests/mutants/run.py injects. Paths are below replication/src/."""

from typing import NamedTuple


class Fault(NamedTuple):
    name: str
    path: str
    original: str
    mutated: str


FAULTS = [
    Fault(
        "acknowledge-before-durable",
        "raft/follower.rs",
        "self.once_written(now, AfterWrite::Response(from, Response::Appended), out);",
        "out.respond(from, Response::Appended);",
    ),
    Fault(
        "leader-counts-itself-before-durable",
        "raft/leader.rs",
        "self.once_written(now, AfterWrite::LeaderDurable(end), out);",
        "self.on_leader_durable(now, end);",
    ),
    Fault(
        "heartbeat-depends-on-relayed-appends",
        "raft/leader.rs",
        "ProgressState::Replicate => follower.delivered_end(),",
        "ProgressState::Replicate => follower.next,",
    ),
    Fault(
        "vote-before-durable",
        "raft/election.rs",
        "self.once_written(now, AfterWrite::Response(from, response), out);",
        "out.respond(from, response);",
    ),
    Fault(
        "lead-before-own-vote-is-durable",
        "raft/election.rs",
        "has_voted: is_pre_vote,",
        "has_voted: true,",
    ),
    Fault(
        "vote-twice-in-a-term",
        "raft/election.rs",
        "let can_vote = vote_request.vote.term > self.vote.term",
        "let can_vote = vote_request.vote.term >= self.vote.term",
    ),
    Fault(
        "vote-by-log-length-only",
        "raft/election.rs",
        "vote_request.last >= self.terms.last();",
        "crate::raft::types::end_of(vote_request.last) >= self.end();",
    ),
    Fault(
        "vote-during-a-lease",
        "raft/election.rs",
        "(self.is_bound_by_lease(now) || self.has_recent_quorum(now, LEASE))",
        "self.has_recent_quorum(now, LEASE)",
    ),
    Fault(
        "vote-during-a-broker-lease",
        "raft/follower.rs",
        "self.leader_contact = self.leader_contact.max(out.revoke_lease(leader));",
        "out.revoke_lease(leader);",
    ),
    Fault(
        "elect-by-the-new-voters-alone",
        "raft/election.rs",
        "self.members().majority(|voter| r.voters.contains(&voter))",
        "self.members().configs.last().is_some_and(|c| c.iter().filter(|v| r.voters.contains(v)).count() * 2 > c.len())",
    ),
    Fault(
        "commit-by-the-new-voters-alone",
        "raft/leader.rs",
        "self.members().quorum_value(match_end)",
        "super::Membership::of_voters(self.members().configs.last().cloned().unwrap()).quorum_value(match_end)",
    ),
    Fault(
        "commit-an-earlier-term-by-counting",
        "raft/leader.rs",
        "last.term == self.vote.term;",
        "last.term <= self.vote.term;",
    ),
    Fault(
        "commit-past-the-matched-entries",
        "raft/follower.rs",
        "end_of(append.commit).min(match_end)",
        "end_of(append.commit).min(match_end.max(self.end()))",
    ),
    Fault(
        "follow-an-earlier-term",
        "raft/follower.rs",
        "!vote.committed || !vote.overrides(&self.vote)",
        "!vote.committed",
    ),
    Fault(
        "match-entries-by-index-only",
        "raft/follower.rs",
        "self.terms.at(id.index) == Some(id.term)",
        "self.terms.at(id.index).is_some()",
    ),
    Fault(
        "keep-a-truncated-membership",
        "raft/follower.rs",
        "self.memberships.truncate(end);",
        "",
    ),
    Fault(
        "change-members-before-the-last-change-commits",
        "raft/leader.rs",
        "self.committed <= first || !self.members_are_committed()",
        "self.committed <= first",
    ),
    Fault(
        "change-members-before-an-own-entry-commits",
        "raft/leader.rs",
        "self.committed <= first || !self.members_are_committed()",
        "!self.members_are_committed()",
    ),
    Fault(
        "send-removed-voters-their-removal",
        "raft/leader.rs",
        "if changes_members {",
        "if changes_members { self.send_all(now, out);",
    ),
    Fault(
        "snapshot-truncates-to-the-commit-index",
        "raft/follower.rs",
        "self.truncate(snapshot.last.index, out);",
        "self.truncate(self.committed, out);",
    ),
    Fault(
        "snapshot-keeps-only-the-newest-membership",
        "raft/configuration.rs",
        "self.0.insert(0, members);",
        "self.0.drain(..self.0.len().saturating_sub(1)); self.0.insert(0, members);",
    ),
    Fault(
        "bisect-from-the-first-entry",
        "raft/progress.rs",
        "self.matched.max(oldest)",
        "self.matched.max(oldest * 0)",
    ),
    Fault(
        "added-replica-ignores-its-floor",
        "rebuild/join.rs",
        "_ => (floor, Phase::Joining(floor)),",
        "_ => (log_id(0, 0), Phase::FIRST_JOIN),",
    ),
    Fault(
        "rebuild-asks-only-the-seeds",
        "group/survey.rs",
        "let mut required: BTreeSet<BrokerId> = nodes.copied().collect();",
        "let mut required: BTreeSet<BrokerId> = nodes.copied().take(0).collect();",
    ),
    Fault(
        "rebuild-waits-for-a-removed-replica",
        "group/survey.rs",
        "[voters] if voters.len() == 2",
        "[voters] if voters.is_empty()",
    ),
    Fault(
        "rebuild-asks-only-the-newest-voters",
        "group/survey.rs",
        "[voters] if voters.len() == 2",
        "[voters] if voters.len() >= 2",
    ),
    Fault(
        "no-fence",
        "lineage/roster.rs",
        "Ordering::Less => Relation::Replaced,",
        "Ordering::Less => Relation::Accepted,",
    ),
    Fault(
        "fence-only-in-memory",
        "transport/handshake/mod.rs",
        "if incarnation.generation > 0\n            && let Err(error)",
        "if incarnation.generation == u64::MAX\n            && let Err(error)",
    ),
    Fault(
        "fence-leaves-connections-open",
        "lineage/fence.rs",
        "*accepted = Some(incarnation.id);",
        "*accepted = None;",
    ),
    Fault(
        "rebuild-ignores-the-lease-of-the-replaced-process",
        "group/guard.rs",
        "Some(Instant::now() + lease);",
        "Some(Instant::now());",
    ),
    Fault(
        "forced-choice-by-the-last-log-id-alone",
        "raft/forced.rs",
        "committed.is_none_or(|entry| contains(report, entry))",
        "committed.is_none_or(|entry| contains(report, entry) || entry.term > 0)",
    ),
    Fault(
        "forced-term-raised-by-one",
        "raft/forced.rs",
        "highest.checked_add(TERM_GAP)?",
        "highest.checked_add(1)?",
    ),
    Fault(
        "forced-choice-trusts-a-rebuilding-replica",
        "raft/forced.rs",
        "!self.is_rebuilding && last.is_some() && last >= self.floor",
        "self.is_rebuilding || last >= self.floor",
    ),
    Fault(
        "rebuild-keeps-its-own-term",
        "group/survey.rs",
        "term < self.term && last.is_some()",
        "term < self.term && last.is_none()",
    ),
    Fault(
        "rebuild-keeps-its-first-bounds",
        "group/survey.rs",
        "self.longest.min(other.longest)",
        "self.longest",
    ),
    Fault(
        "rebuild-keeps-its-first-barrier",
        "rebuild/barrier.rs",
        "earlier.min(index)",
        "earlier",
    ),
    Fault(
        "rebuild-ends-before-its-snapshot-is-durable",
        "rebuild/barrier.rs",
        "applied_end.min(raft.committed()).min(raft.end())",
        "applied_end",
    ),
    Fault(
        "replacement-of-a-voter-keeps-a-low-floor",
        "group/survey.rs",
        "longest.max(floor)",
        "longest.min(floor)",
    ),
    Fault(
        "any-term-matches-a-committed-entry",
        "raft/conflict.rs",
        "!fit_one_log(committed, *id)",
        "!fit_one_log(*id, *id)",
    ),
    Fault(
        "a-stale-leader-is-a-conflict",
        "raft/conflict.rs",
        "!vote.committed || vote.term < self.vote.term",
        "!vote.committed",
    ),
    Fault(
        "work-with-a-peer-before-the-announcement",
        "transport/handshake/mod.rs",
        "self.await_announcement().await?;",
        "let _ = self.await_announcement();",
    ),
    Fault(
        "a-failed-announcement-is-not-repeated",
        "copies/timelines.rs",
        "file.write(all, is_durable)?;",
        "self.must_announce.store(false, Ordering::Release); file.write(all, is_durable)?;",
    ),
]
