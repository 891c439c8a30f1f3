//! Write caching: entries that a replica acknowledges before it has synced them.
//!
//! The leader marks such entries, so replicas never decide from their own settings. Before its first
//! early acknowledgement, a replica durably sets a *cache flag* with its vote. It clears the flag
//! with a later write, which is durable only after all its entries. A replica that starts with the
//! flag set is *doubtful*: it has kept its votes, but may have lost entries that it acknowledged.
//!
//! A candidate wins with a majority of voters that are not doubtful, or with the votes of all voters.
//! In the first case, one of them still has each acknowledged entry, as in Raft. In the second, the
//! winner has the greatest log of all and every voter has left the old term, so an entry that it
//! lacks is on no voter and can never reach one. Neither case truncates an applied entry.
//!
//! That argument holds only if unsynced entries stay among the voters, and in their logs. The leader
//! therefore sends no snapshot before it has synced its own log, and nothing to a learner before a
//! majority has synced every cached entry.

use super::progress::{Progress, ProgressState};
use super::types::{Command, Payload, RaftEntry, Vote};
use super::{LEASE, Raft, RaftIo, Role};
use tokio::time::Instant;

/// Whether a replica's acknowledgements mean that it has the entries on disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum CacheState {
    /// It has synced every entry that it has acknowledged.
    #[default]
    Synced,
    /// It still has every entry that it has acknowledged, but some may be only in memory.
    Caching,
    /// It may have lost entries that it has acknowledged.
    Doubtful,
}

impl CacheState {
    /// The state of a replica that starts with this stored flag.
    pub fn at_start(is_flag_set: bool) -> CacheState {
        match is_flag_set {
            true => CacheState::Doubtful,
            false => CacheState::Synced,
        }
    }

    /// The flag that is stored with the vote.
    pub fn is_flag_set(self) -> bool {
        self != CacheState::Synced
    }
}

/// One replica's part in write caching.
#[derive(Debug, Clone, Default)]
pub(super) struct Cache {
    pub state: CacheState,
    /// Sequence number of the write that makes the last cached entry durable. That write may not
    /// have started yet.
    pub sync_write: u64,
    /// The end of the leader's log when this doubtful replica first heard from it.
    pub doubt_end: Option<u64>,
}

/// The leader's part in write caching.
#[derive(Debug, Clone, Hash)]
pub(super) struct LeaderCache {
    /// Entries are cached only once every follower has the log up to this end.
    resume_end: u64,
    /// Learners are sent nothing until the log is committed up to this end, whose last entry is not
    /// cached.
    learners_wait_for: u64,
    /// This leader has appended a cached entry.
    pub has_cached: bool,
    /// A message was withheld until a write is durable or an entry is committed.
    has_withheld: bool,
}

impl LeaderCache {
    /// The state of a leader whose first entry has the index `first`. Its log may end with the cached
    /// entries of its predecessor.
    pub fn new(first: u64) -> LeaderCache {
        LeaderCache {
            resume_end: first + 1,
            learners_wait_for: first + 1,
            has_cached: false,
            has_withheld: false,
        }
    }
}

impl<A> Raft<A> {
    pub fn cache_state(&self) -> CacheState {
        self.cache.state
    }

    pub fn is_doubtful(&self) -> bool {
        self.cache.state == CacheState::Doubtful
    }

    /// Syncs the log and clears the flag, so that a crash does not make this replica doubtful. The next
    /// cached entry sets the flag again.
    pub fn stop_caching(&mut self, out: &mut impl RaftIo<A>) {
        if self.cache.state == CacheState::Caching {
            self.store_cache_state(CacheState::Synced, out);
        }
    }

    /// Makes a replica doubtful that takes its bounds from a doubtful one while it is rebuilt. The
    /// bounds may lack an entry that both have lost, and that is still in flight to a third.
    pub fn begin_doubt(&mut self, out: &mut impl RaftIo<A>) {
        if self.is_leader() || self.is_doubtful() {
            return;
        }
        // A replica that has never voted stores the flag with its first vote.
        match self.vote == Vote::default() {
            true => self.cache.state = CacheState::Doubtful,
            false => self.store_cache_state(CacheState::Doubtful, out),
        }
    }

    /// Records the end of the leader's log, from a message that the leader sent after this replica's
    /// start. That log has every entry that this replica acknowledged to this leader, and every
    /// committed entry of earlier ones. There was no later leader, because votes are synced.
    pub(super) fn observe_leader_end(&mut self, leader_end: u64) {
        if self.is_doubtful() && leader_end > 0 {
            self.cache.doubt_end.get_or_insert(leader_end);
        }
    }

    /// Ends the doubt of a follower whose log matches the leader's far enough.
    pub(super) fn end_doubt_at(&mut self, match_end: u64, out: &mut impl RaftIo<A>) {
        if self.cache.doubt_end.is_some_and(|end| match_end >= end) {
            self.end_doubt(out);
        }
    }

    pub(super) fn end_doubt(&mut self, out: &mut impl RaftIo<A>) {
        if self.is_doubtful() {
            self.store_cache_state(CacheState::Synced, out);
        }
    }

    fn store_cache_state(&mut self, state: CacheState, out: &mut impl RaftIo<A>) {
        self.cache.state = state;
        self.cache.doubt_end = None;
        self.store_vote(out);
    }

    /// Writes entries that are already part of the log. Cached entries get no sequence number, so
    /// their acknowledgement waits only for the earlier writes. Any later write makes them durable.
    pub(super) fn store_entries(
        &mut self,
        entries: Vec<RaftEntry>,
        may_defer: bool,
        out: &mut impl RaftIo<A>,
    ) {
        let is_cached = |entry: &RaftEntry| entry.payload.is_cached();
        let is_deferred = may_defer
            && (entries.iter()).all(|e| is_cached(e) && e.log_id.term == self.vote.term)
            && !self.is_doubtful()
            && self.are_members_alive(out)
            && out.can_cache();
        if is_deferred && self.cache.state == CacheState::Synced {
            self.store_cache_state(CacheState::Caching, out);
        }
        if entries.iter().any(is_cached) {
            self.cache.sync_write = self.started + 1;
        }
        if is_deferred {
            out.append_cached(entries);
        } else {
            self.started += 1;
            out.append(entries, self.started);
        }
    }

    fn are_members_alive(&self, out: &impl RaftIo<A>) -> bool {
        self.members().nodes.iter().all(|node| out.is_alive(*node))
    }

    /// Turns the cached entries among the leader's new `payloads` into ordinary ones, unless all
    /// members are voters, alive and in sync. Otherwise one dead broker and one later crash would
    /// block the partition until that broker returns.
    pub(super) fn limit_caching(
        &mut self,
        now: Instant,
        payloads: &mut [Payload],
        out: &impl RaftIo<A>,
    ) {
        if !payloads.iter().any(Payload::is_cached) {
            return;
        }
        let members = self.members();
        let keeps_up = |follower: &Progress| {
            follower.state == ProgressState::Replicate
                && (follower.oldest_request_at()).is_none_or(|sent| now - sent < LEASE)
        };
        let is_healthy = matches!(&members.configs[..], [voters] if *voters == members.nodes)
            && self.members_are_committed()
            && self.followers().iter().all(keeps_up)
            && self.are_members_alive(out);
        let matched = self.followers().iter().map(|f| f.matched).min();
        let (matched, end) = (matched.unwrap_or(self.committed), self.end());
        let Some(cache) = self.leader_cache() else {
            return;
        };
        if !is_healthy {
            cache.resume_end = end + 1;
        }
        if matched >= cache.resume_end {
            cache.has_cached = true;
            return;
        }
        for payload in payloads {
            if let Payload::Normal(Command::ProduceCached(batch)) = payload {
                *payload = Payload::Normal(Command::Produce(std::mem::take(batch)));
            }
        }
    }

    /// Makes the first learners wait until the membership that the leader is about to append is
    /// committed. Nothing is cached while there are learners, so later ones need not wait.
    pub(super) fn before_membership_change(&mut self) {
        let (end, has_learners) = (self.end(), self.members().learners().next().is_some());
        if let Some(cache) = self.leader_cache()
            && cache.has_cached
            && !has_learners
        {
            cache.learners_wait_for = end + 1;
        }
    }

    /// Whether the leader must not send anything to learners yet.
    pub(super) fn withholds_from_learners(&mut self) -> bool {
        let committed = self.committed;
        let Some(cache) = self.leader_cache() else {
            return false;
        };
        let must_wait = committed < cache.learners_wait_for;
        cache.has_withheld |= must_wait;
        must_wait
    }

    /// Whether the leader must sync its log before it sends a snapshot. Starts that sync.
    pub(super) fn withholds_snapshot(&mut self, out: &mut impl RaftIo<A>) -> bool {
        if self.cache.sync_write <= self.written {
            return false;
        }
        if self.cache.sync_write > self.started {
            self.store_vote(out);
        }
        if let Some(cache) = self.leader_cache() {
            cache.has_withheld = true;
        }
        true
    }

    /// Tries again to send the messages that were withheld.
    pub(super) fn send_withheld(&mut self, now: Instant, out: &mut impl RaftIo<A>) {
        let cache = self.leader_cache();
        if cache.is_some_and(|cache| std::mem::take(&mut cache.has_withheld)) {
            self.send_all(now, out);
        }
    }

    fn leader_cache(&mut self) -> Option<&mut LeaderCache> {
        match &mut self.role {
            Role::Leader(leader) => Some(&mut leader.cache),
            Role::Follower | Role::Candidate(_) => None,
        }
    }
}
