//! openraft's log store: the group's log, which the shared journal makes durable.

use super::network::announce_candidacy;
use super::replica::Replica;
use super::types::{Convert, Types};
use crate::group::log_store::MESSAGE_BYTES_MAX;
use crate::group::state_machine::stopped;
use crate::raft::types::{LogId, RaftEntry, Vote, end_of};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::alias::{EntryOf, LogIdOf, VoteOf};
use openraft::{LogState, OptionalSend, RaftLogReader};
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use tokio::sync::oneshot;

#[derive(Clone)]
pub struct LogStore(pub Arc<Replica>);

impl LogStore {
    /// Returns no entries if the one at `start` is purged.
    fn read(&self, start: u64, end: u64, bytes_max: usize) -> Vec<EntryOf<Types>> {
        let entries = self.0.log.read(start, end, bytes_max).unwrap_or_default();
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
        Ok(self.read(start.max(self.0.log.first_index()), end, usize::MAX))
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> io::Result<Vec<EntryOf<Types>>> {
        Ok(self.read(start, end, MESSAGE_BYTES_MAX))
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types>>> {
        Ok(self.0.log.vote().to_openraft())
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        Ok(LogState {
            last_purged_log_id: self.0.log.purged().to_openraft(),
            last_log_id: self.0.log.last_log_id().to_openraft(),
        })
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> io::Result<()> {
        let (replica, vote) = (&self.0, Vote::from_openraft(vote));
        let before = replica.log.vote().map(|vote| (vote.term, vote.node));
        let _pending = replica.begin_vote();
        replica.status().set_vote(vote);
        if let Some(group) = replica.group() {
            group.publish_leader(vote.committed.then_some(vote.node), vote.term);
        }
        // The vote for this candidate is durable already. Its committed flag need not be, and a sync
        // for it would delay the new leader's first entry.
        if before == Some((vote.term, vote.node)) {
            replica.log.save_vote_deferred(vote);
            return Ok(());
        }
        let (done, durable) = oneshot::channel();
        let done = move || done.send(()).unwrap_or_default();
        replica.log.save_vote(vote, Box::new(done));
        if vote.node == replica.me {
            announce_candidacy(replica, vote);
        }
        let durable = async { durable.await.map_err(|_| stopped()) };
        replica.machine.unless_stopped(durable).await
    }

    /// The commit index is not journaled: a restarted replica learns it from its leader.
    async fn save_committed(&mut self, committed: Option<LogIdOf<Types>>) -> io::Result<()> {
        let committed = Convert::from_openraft(&committed);
        self.0.status().commit_to(committed);
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<Types>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries = entries.into_iter().map(|e| RaftEntry::from_openraft(&e));
        let entries = entries.collect();
        let done = move || callback.io_completed(Ok(()));
        self.0.status().append(entries, Box::new(done));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> io::Result<()> {
        let end = end_of(Convert::from_openraft(&last));
        self.0.status().truncate(end);
        Ok(())
    }

    /// Frees memory only: the journal keeps the entries until a checkpoint covers them.
    async fn purge(&mut self, upto: LogIdOf<Types>) -> io::Result<()> {
        self.0.log.purge(LogId::from_openraft(&upto));
        Ok(())
    }
}
