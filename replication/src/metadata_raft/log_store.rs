//! openraft's log store: the group's log, which the shared journal makes durable.

use super::pending_votes::PendingVotes;
use super::types::{Convert, Types};
use crate::log_store::{GroupLog, MESSAGE_BYTES_MAX};
use crate::state_machine::{GroupMachine, stopped};
use crate::types::{LogId, RaftEntry, Vote, end_of};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::alias::{EntryOf, LogIdOf, VoteOf};
use openraft::{LogState, OptionalSend, RaftLogReader};
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use tokio::sync::oneshot;

#[derive(Clone)]
pub struct LogStore {
    pub log: Arc<GroupLog>,
    /// Ends the wait for the journal when the replica stops.
    pub machine: Arc<GroupMachine>,
    pub pending_votes: PendingVotes,
}

impl LogStore {
    /// Returns no entries if the one at `start` is purged.
    fn read(&self, start: u64, end: u64, bytes_max: usize) -> Vec<EntryOf<Types>> {
        let entries = self.log.read(start, end, bytes_max).unwrap_or_default();
        entries.iter().map(RaftEntry::to_openraft).collect()
    }
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<EntryOf<Types>>> {
        let start = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(index) => index.saturating_add(1),
            Bound::Excluded(index) => *index,
            Bound::Unbounded => u64::MAX,
        };
        Ok(self.read(start.max(self.log.first_index()), end, usize::MAX))
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> io::Result<Vec<EntryOf<Types>>> {
        Ok(self.read(start, end, MESSAGE_BYTES_MAX))
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types>>> {
        Ok(self.log.vote().to_openraft())
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        Ok(LogState {
            last_purged_log_id: self.log.purged().to_openraft(),
            last_log_id: self.log.last_log_id().to_openraft(),
        })
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> io::Result<()> {
        let vote = Vote::from_openraft(vote);
        let cast = Vote {
            committed: false,
            ..vote
        };
        if vote.committed && self.log.vote() == Some(cast) {
            // The vote itself is durable already. That its candidate has won is not a promise, and
            // waiting for it would add a sync to every election.
            self.log.save_vote(vote, Box::new(|| {}));
            return Ok(());
        }
        let _pending = self.pending_votes.begin();
        let (done, durable) = oneshot::channel();
        let done = move || done.send(()).unwrap_or_default();
        self.log.save_vote(vote, Box::new(done));
        let durable = async { durable.await.map_err(|_| stopped()) };
        self.machine.unless_stopped(durable).await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<Types>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries = entries.into_iter().map(|e| RaftEntry::from_openraft(&e));
        let done = move || callback.io_completed(Ok(()));
        self.log.append(entries.collect(), Box::new(done));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> io::Result<()> {
        self.log.truncate(end_of(Convert::from_openraft(&last)));
        Ok(())
    }

    /// Frees memory only: the journal keeps the entries until a checkpoint covers them.
    async fn purge(&mut self, upto: LogIdOf<Types>) -> io::Result<()> {
        self.log.purge(LogId::from_openraft(&upto));
        Ok(())
    }
}
