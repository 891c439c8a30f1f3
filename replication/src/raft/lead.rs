//! The leader role: appends entries, tracks the followers' progress and advances the commit index.

use super::follow::Append;
use super::follower::{Follower, Pace};
use super::members::Change;
use super::types::{LogId, Payload, RaftEntry, end_of};
use super::{Answer, Ask, Outside, Raft, Role, Sent, Then};
use crate::ids::BrokerId;
use std::time::Duration;
use tidelog_storage::defect::Defect;
use tokio::time::Instant;

/// A leader's state.
#[derive(Clone)]
pub(super) struct Lead {
    /// End of the leader's own durable log.
    reached: u64,
    /// Index of the leader's first entry. Once it is committed, so are all earlier entries.
    pub(super) first: u64,
    /// A leader transfer is in progress, so no more entries are appended.
    gives_up: bool,
    followers: Vec<Follower>,
}

impl Lead {
    fn follower(&self, id: BrokerId) -> Option<&Follower> {
        self.followers.iter().find(|f| f.id == id)
    }
}

/// Why the leader rejects a proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    #[error("this replica is not the leader")]
    DoesNotLead,
    #[error("the previous membership change is not committed yet")]
    IsChanging,
    #[error("the membership change is invalid or has no effect")]
    NoChange,
    #[error("the leader must transfer leadership before it is removed")]
    RemovesLeader,
}

impl<A> Raft<A> {
    fn lead_mut(&mut self) -> Option<&mut Lead> {
        match &mut self.role {
            Role::Leading(lead) => Some(lead),
            Role::Following | Role::Standing(_) => None,
        }
    }

    fn lead_ref(&self) -> Option<&Lead> {
        match &self.role {
            Role::Leading(lead) => Some(lead),
            Role::Following | Role::Standing(_) => None,
        }
    }

    /// Becomes the leader after winning an election.
    pub(super) fn lead(&mut self, now: Instant, out: &mut impl Outside<A>) {
        self.vote.committed = true;
        let end = self.end();
        self.role = Role::Leading(Box::new(Lead {
            // The vote is durable, and so are all earlier writes.
            reached: end,
            first: end,
            gives_up: false,
            followers: Vec::new(),
        }));
        self.meet_members();
        self.write(now, vec![Payload::Blank], out);
    }

    /// Tracks the progress of exactly the other current members.
    fn meet_members(&mut self) {
        let (me, end) = (self.me, self.end());
        let nodes = self.memberships.newest().members.clone();
        let Some(lead) = self.lead_mut() else { return };
        lead.followers.retain(|f| nodes.nodes.contains(&f.id));
        for node in nodes.nodes.iter().filter(|node| **node != me) {
            if lead.followers.iter().all(|f| f.id != *node) {
                lead.followers.push(Follower::new(*node, end));
            }
        }
    }

    fn write(&mut self, now: Instant, payloads: Vec<Payload>, out: &mut impl Outside<A>) {
        let (term, first) = (self.vote.term, self.end());
        let changes_members = matches!(payloads[..], [Payload::Membership(_)]);
        let entry = |(payload, index)| RaftEntry {
            log_id: LogId { term, index },
            payload,
        };
        let entries = payloads.into_iter().zip(first..).map(entry).collect();
        self.take(entries, out);
        if changes_members {
            // A removed voter must not receive its removal. It would never campaign again, and with
            // its longer log it would deny the replicas that still need its vote.
            self.meet_members();
        }
        let end = self.end();
        self.once_written(now, Then::Reach(end), out);
        self.send_all(now, out);
    }

    /// Appends entries and returns the id of the first.
    ///
    /// # Errors
    /// [`Refused::DoesNotLead`] unless this replica leads, and during a leader transfer.
    pub fn propose(
        &mut self,
        now: Instant,
        payloads: Vec<Payload>,
        out: &mut impl Outside<A>,
    ) -> Result<LogId, Refused> {
        if self.lead_ref().is_none_or(|lead| lead.gives_up) {
            return Err(Refused::DoesNotLead);
        }
        let (term, index) = (self.vote.term, self.end());
        self.write(now, payloads, out);
        Ok(LogId { term, index })
    }

    /// Appends the next configuration, which takes effect immediately, and returns the entry's id.
    ///
    /// # Errors
    /// Fails until the previous configuration and an entry of this leader are committed, since
    /// another leader may have changed the members. Also fails if the change would remove this
    /// leader, which could then be the only replica with the entry, and unable to campaign.
    pub fn change_members(
        &mut self,
        now: Instant,
        change: &Change,
        out: &mut impl Outside<A>,
    ) -> Result<LogId, Refused> {
        let first = self.lead_ref().ok_or(Refused::DoesNotLead)?.first;
        if self.committed <= first || !self.members_are_committed() {
            return Err(Refused::IsChanging);
        }
        let next = self.members().after(change).ok_or(Refused::NoChange)?;
        if !next.is_voter(self.me) {
            return Err(Refused::RemovesLeader);
        }
        self.propose(now, vec![Payload::Membership(next.into())], out)
    }

    /// Transfers leadership to `to`. From then on this replica appends nothing and holds no lease.
    pub fn hand_over(&mut self, to: BrokerId, out: &mut impl Outside<A>) {
        let (from, last) = (self.vote, self.last());
        let Some(lead) = self.lead_mut() else { return };
        lead.gives_up = true;
        for follower in &lead.followers {
            out.send(follower.id, 0, Ask::HandOver { from, to, last });
        }
    }

    fn send_all(&mut self, now: Instant, out: &mut impl Outside<A>) {
        let followers = self.lead_ref().map_or(0, |lead| lead.followers.len());
        for follower in 0..followers {
            self.send(now, follower, out);
        }
    }

    /// Sends a follower its missing entries, up to the in-flight limit.
    fn send(&mut self, now: Instant, follower: usize, out: &mut impl Outside<A>) {
        let end = self.end();
        let commit = self.terms.before(self.committed);
        loop {
            let request = self.next_request();
            let members = &self.memberships.newest().members;
            let Role::Leading(lead) = &mut self.role else {
                return;
            };
            let follower = &mut lead.followers[follower];
            if !follower.takes_more(end) {
                return;
            }
            let from = follower.next;
            let prev = self.terms.before(from);
            let entries = match prev.is_none() && from > 0 {
                true => None,
                false if from == end => Some(Vec::new()),
                false => out.read(from),
            };
            let Some(entries) = entries else {
                match out.offer_copy(follower.id, request, self.vote) {
                    Ok(last) => {
                        follower.ask_anew(from);
                        follower.pace = Pace::Copying;
                        follower.asked(request, (from, last.index + 1), now);
                    }
                    Err(Sent::Away) => follower.pace = Pace::Away,
                    Err(_) => follower.is_held = true,
                }
                return;
            };
            let until = from + entries.len() as u64;
            let append = Append {
                vote: self.vote,
                prev,
                commit,
                entries,
            };
            let learns = !members.is_voter(follower.id);
            match out.send(follower.id, request, Ask::Append { append, learns }) {
                Sent::Away => {
                    follower.pace = Pace::Away;
                    return;
                }
                Sent::NoRoom => {
                    follower.is_held = true;
                    return;
                }
                Sent::AndNoMore => follower.is_held = true,
                Sent::Now => {}
            }
            follower.told(self.committed, until);
            follower.next = until;
            follower.asked(request, (from, until), now);
            if Defect::ApplyBeforeCommit.is_on() {
                follower.matched = follower.matched.max(until);
                self.commit(now);
            }
        }
    }

    /// Resumes sending to a paused follower.
    pub fn go_on(&mut self, now: Instant, to: BrokerId, out: &mut impl Outside<A>) {
        if let Some(at) = self.position(to) {
            self.followers_mut()[at].is_held = false;
            self.send(now, at, out);
        }
    }

    /// Handles a new connection to a follower. In-flight requests or their responses are lost.
    pub fn connected(&mut self, now: Instant, to: BrokerId, out: &mut impl Outside<A>) {
        if let Some(at) = self.position(to) {
            let follower = &mut self.followers_mut()[at];
            follower.ask_anew(follower.next);
            follower.is_held = false;
            self.send(now, at, out);
        }
    }

    /// Resets the progress of a replica that reports having lost its state.
    pub fn forget_follower(&mut self, now: Instant, id: BrokerId, out: &mut impl Outside<A>) {
        let end = self.end();
        if let Some(at) = self.position(id) {
            let follower = &mut self.followers_mut()[at];
            follower.matched = 0;
            follower.ask_anew(end);
            self.send(now, at, out);
        }
    }

    fn position(&self, id: BrokerId) -> Option<usize> {
        self.followers().iter().position(|f| f.id == id)
    }

    /// The progress of the other members; empty unless this replica leads.
    pub fn followers(&self) -> &[Follower] {
        self.lead_ref().map_or(&[], |lead| &lead.followers)
    }

    pub(super) fn followers_mut(&mut self) -> &mut [Follower] {
        self.lead_mut().map_or(&mut [], |lead| &mut lead.followers)
    }

    /// Handles a response. If a follower rejected the request, returns its number of consecutive
    /// rejections; the caller should then call [`Raft::resume`] after a delay.
    pub fn answered(
        &mut self,
        now: Instant,
        from: BrokerId,
        request: u64,
        answer: Answer,
        out: &mut impl Outside<A>,
    ) -> Option<u32> {
        match answer {
            Answer::Voted { vote, granted, .. } => {
                self.voted(now, (from, request), (vote, granted), out);
                return None;
            }
            Answer::Outvoted(vote) | Answer::Copied(vote) if vote.term > self.vote.term => {
                self.outvoted(vote, out);
                return None;
            }
            Answer::Refused(_) => self.note_refusal(),
            _ => {}
        }
        let at = self.position(from)?;
        let (oldest, end) = (self.terms.first_index() + 1, self.end());
        let follower = &mut self.followers_mut()[at];
        let asked = follower.take_asked(request)?;
        match answer {
            Answer::Appended => follower.has(&asked),
            Answer::Copied(_) => follower.has_copied(&asked),
            Answer::Conflict(last) => follower.lacks(&asked, last, oldest),
            Answer::Outvoted(_) | Answer::Refused(_) | Answer::Voted { .. } => {
                return Some(follower.refuses(end));
            }
        }
        self.commit(now);
        self.send(now, at, out);
        None
    }

    pub(super) fn reached(&mut self, now: Instant, end: u64) {
        if let Some(lead) = self.lead_mut() {
            lead.reached = lead.reached.max(end);
            self.commit(now);
        }
    }

    /// Commits the entries that a majority has, provided the last is from this leader's term.
    /// Otherwise another leader could still overwrite them (figure 8 of the Raft paper).
    fn commit(&mut self, now: Instant) {
        let Some(lead) = self.lead_ref() else { return };
        let has = |node: BrokerId| match node == self.me {
            true => lead.reached,
            false => lead.follower(node).map_or(0, |follower| follower.matched),
        };
        let end = self.members().majority_has(has).unwrap_or(0);
        let is_own = |last: LogId| last.term == self.vote.term;
        if end > self.committed && self.terms.before(end).is_some_and(is_own) {
            self.commit_to(end);
            for follower in self.followers_mut() {
                follower.untold.get_or_insert(now);
            }
        }
    }

    /// `Some` if any follower has not been sent the current commit index, with whether consumers
    /// fetch from such a follower.
    pub fn untold(&self) -> Option<bool> {
        let flowing = self.followers().iter().filter(|f| f.pace == Pace::Flowing);
        let untold = flowing.filter(|f| f.untold.is_some());
        untold.map(|f| f.is_read).max()
    }

    /// Sends the commit index to followers that have lacked it for at least `after(has_readers)`.
    /// These messages get no response.
    pub fn tell_commits(
        &mut self,
        now: Instant,
        after: impl Fn(bool) -> Duration,
        out: &mut impl Outside<A>,
    ) {
        let (vote, committed) = (self.vote, self.committed);
        let commit = self.terms.before(committed);
        let Role::Leading(lead) = &mut self.role else {
            return;
        };
        for follower in &mut lead.followers {
            let after = after(follower.is_read);
            let is_due = follower.untold.is_some_and(|since| now - since >= after);
            if !is_due || follower.pace != Pace::Flowing {
                continue;
            }
            let append = Append {
                vote,
                prev: self.terms.before(follower.next),
                commit,
                entries: Vec::new(),
            };
            let learns = false;
            out.send(follower.id, 0, Ask::Append { append, learns });
            follower.told(committed, follower.next);
        }
    }

    /// Sends every follower a message that it must acknowledge.
    pub fn ask_followers(&mut self, now: Instant, out: &mut impl Outside<A>) {
        let commit = self.terms.before(self.committed);
        for at in 0..self.followers().len() {
            let follower = &self.followers()[at];
            if follower.takes_more(self.end()) {
                // The missing entries serve as the heartbeat.
                self.send(now, at, out);
                continue;
            }
            let from = match follower.pace {
                Pace::Away => continue,
                Pace::Flowing => follower.next,
                Pace::Asking | Pace::Copying => follower.matched,
            };
            let prev = self.terms.before(from);
            let append = Append {
                vote: self.vote,
                prev,
                commit,
                entries: Vec::new(),
            };
            let request = self.next_request();
            let learns = false;
            let id = self.followers()[at].id;
            let sent = out.send(id, request, Ask::Append { append, learns });
            let committed = self.committed;
            let follower = &mut self.followers_mut()[at];
            if matches!(sent, Sent::Now | Sent::AndNoMore) {
                follower.told(committed, end_of(prev));
                follower.asked(request, (end_of(prev), end_of(prev)), now);
            }
        }
    }

    /// The latest time at which a majority is known to have followed this leader; `None` on other
    /// replicas and during a leader transfer.
    pub fn followed(&self, now: Instant) -> Option<Instant> {
        self.followed_with(now, |_, heard| heard)
    }

    /// Like [`Raft::followed`], where `extend` moves the time of a follower's last response forward
    /// to the last renewal of a broker lease that covers it.
    pub fn followed_with(
        &self,
        now: Instant,
        extend: impl Fn(BrokerId, Instant) -> Instant,
    ) -> Option<Instant> {
        let lead = self.lead_ref().filter(|lead| !lead.gives_up)?;
        let heard = |node: BrokerId| match node == self.me {
            true => Some(now),
            false => Some(extend(node, lead.follower(node)?.heard?)),
        };
        self.members().majority_has(heard).flatten()
    }

    pub fn is_followed(&self, now: Instant, within: Duration) -> bool {
        self.followed(now).is_some_and(|at| now - at < within)
    }

    /// Whether a leader transfer is in progress.
    pub fn gives_up(&self) -> bool {
        self.lead_ref().is_some_and(|lead| lead.gives_up)
    }

    /// End of the leader's own durable log; `None` on other replicas.
    pub fn reaches(&self) -> Option<u64> {
        self.lead_ref().map(|lead| lead.reached)
    }

    /// The end up to which all connected followers have been sent the log. Earlier entries need not
    /// be kept for them.
    pub fn sent_to_all(&self) -> u64 {
        let live = |f: &&Follower| matches!(f.pace, Pace::Asking | Pace::Flowing);
        let sent = self.followers().iter().filter(live).map(|f| f.next);
        sent.min().unwrap_or(u64::MAX)
    }

    /// Records whether consumers fetch from a follower.
    pub fn note_read(&mut self, from: BrokerId, is_read: bool) {
        if let Some(at) = self.position(from) {
            self.followers_mut()[at].is_read = is_read;
        }
    }
}
