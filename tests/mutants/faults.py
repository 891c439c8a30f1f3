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
        "raft/follow.rs",
        "self.once_written(now, Then::Answer(from, Answer::Appended), out);",
        "out.answer(from, Answer::Appended);",
    ),
    Fault(
        "leader-counts-itself-before-durable",
        "raft/lead.rs",
        "self.once_written(now, Then::Reach(end), out);",
        "self.reached(now, end);",
    ),
    Fault(
        "vote-before-durable",
        "raft/elect.rs",
        "self.once_written(now, Then::Answer(from, answer), out);",
        "out.answer(from, answer);",
    ),
    Fault(
        "lead-before-own-vote-is-durable",
        "raft/elect.rs",
        "has_voted: as_question,",
        "has_voted: true,",
    ),
    Fault(
        "vote-twice-in-a-term",
        "raft/elect.rs",
        "let is_free = ballot.vote.term > self.vote.term",
        "let is_free = ballot.vote.term >= self.vote.term",
    ),
    Fault(
        "vote-by-log-length-only",
        "raft/elect.rs",
        "ballot.last >= self.terms.last();",
        "crate::types::end_of(ballot.last) >= self.end();",
    ),
    Fault(
        "vote-during-a-lease",
        "raft/elect.rs",
        "(self.promised(now) || self.is_followed(now, LEASE))",
        "self.is_followed(now, LEASE)",
    ),
    Fault(
        "vote-during-a-broker-lease",
        "raft/follow.rs",
        "self.heard = self.heard.max(out.revoke_lease(leader));",
        "out.revoke_lease(leader);",
    ),
    Fault(
        "elect-by-the-new-voters-alone",
        "raft/elect.rs",
        "self.members().majority(|voter| r.voters.contains(&voter))",
        "self.members().configs.last().is_some_and(|c| c.iter().filter(|v| r.voters.contains(v)).count() * 2 > c.len())",
    ),
    Fault(
        "commit-by-the-new-voters-alone",
        "raft/lead.rs",
        "self.members().majority_has(has)",
        "super::Membership::of_voters(self.members().configs.last().cloned().unwrap()).majority_has(has)",
    ),
    Fault(
        "commit-an-earlier-term-by-counting",
        "raft/lead.rs",
        "last.term == self.vote.term;",
        "last.term <= self.vote.term;",
    ),
    Fault(
        "commit-past-the-matched-entries",
        "raft/follow.rs",
        "end_of(append.commit).min(same_until)",
        "end_of(append.commit).min(same_until.max(self.end()))",
    ),
    Fault(
        "follow-an-earlier-term",
        "raft/follow.rs",
        "!vote.committed || !vote.overrides(&self.vote)",
        "!vote.committed",
    ),
    Fault(
        "match-entries-by-index-only",
        "raft/follow.rs",
        "self.terms.at(id.index) == Some(id.term)",
        "self.terms.at(id.index).is_some()",
    ),
    Fault(
        "keep-a-truncated-membership",
        "raft/follow.rs",
        "self.memberships.truncate(end);",
        "",
    ),
    Fault(
        "change-members-before-the-last-change-commits",
        "raft/lead.rs",
        "self.committed <= first || !self.members_are_committed()",
        "self.committed <= first",
    ),
    Fault(
        "change-members-before-an-own-entry-commits",
        "raft/lead.rs",
        "self.committed <= first || !self.members_are_committed()",
        "!self.members_are_committed()",
    ),
    Fault(
        "send-removed-voters-their-removal",
        "raft/lead.rs",
        "if changes_members {",
        "if changes_members { self.send_all(now, out);",
    ),
    Fault(
        "snapshot-truncates-to-the-commit-index",
        "raft/follow.rs",
        "self.truncate(copy.last.index, out);",
        "self.truncate(self.committed, out);",
    ),
    Fault(
        "snapshot-keeps-only-the-newest-membership",
        "raft/members.rs",
        "self.0.insert(0, members);",
        "self.0.drain(..self.0.len().saturating_sub(1)); self.0.insert(0, members);",
    ),
    Fault(
        "bisect-from-the-first-entry",
        "raft/follower.rs",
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
        "rebuild/survey.rs",
        "let mut required: BTreeSet<BrokerId> = nodes.copied().collect();",
        "let mut required: BTreeSet<BrokerId> = nodes.copied().take(0).collect();",
    ),
    Fault(
        "rebuild-keeps-its-first-bounds",
        "rebuild/survey.rs",
        "chain(other.longest).min()",
        "chain(other.longest).next()",
    ),
    Fault(
        "rebuild-keeps-its-first-barrier",
        "rebuild/barrier.rs",
        "earlier.min(index)",
        "earlier",
    ),
    Fault(
        "replacement-of-a-voter-keeps-a-low-floor",
        "rebuild/survey.rs",
        "longest.max(floor)",
        "longest.min(floor)",
    ),
]
