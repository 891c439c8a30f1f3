//! A transaction shard's part in a forced recovery.

use super::state::{State, TopicPartition, Transaction};
use super::{Effects, Response, TransactionShard, Turn};
use std::collections::BTreeSet;

impl TransactionShard {
    /// An ongoing transaction may have had records in the lost tail of one of `partitions`, so it must
    /// not commit.
    pub(super) fn recover(
        &mut self,
        turn: &Turn,
        partitions: &BTreeSet<TopicPartition>,
        producer_ids: &BTreeSet<i64>,
        effects: &mut Effects<Response>,
    ) -> Response {
        self.change_all(turn, effects, |t| {
            let is_affected = t.state == State::Ongoing && !t.partitions.is_disjoint(partitions);
            if is_affected {
                t.fence(turn.now_ms);
            }
            is_affected
        });
        let all = self.transactions.iter();
        let found = all.filter(|(_, t)| t.is_running() || producer_ids.contains(&t.producer_id));
        Response::Recovered(found.map(|(id, t)| (id.clone(), t.clone())).collect())
    }

    pub(super) fn retire(
        &mut self,
        turn: &Turn,
        producer_ids: Option<&BTreeSet<i64>>,
        effects: &mut Effects<Response>,
    ) -> Response {
        self.change_all(turn, effects, |t| {
            producer_ids.is_none_or(|ids| ids.contains(&t.producer_id)) && t.retire(turn.now_ms)
        });
        Response::Done
    }

    /// Persists the transactions for which `change` returns true.
    fn change_all(
        &mut self,
        turn: &Turn,
        effects: &mut Effects<Response>,
        change: impl Fn(&mut Transaction) -> bool,
    ) {
        let all = self.transactions.iter_mut();
        let mut changed = Vec::from_iter(all.filter_map(|(id, t)| change(t).then(|| id.clone())));
        changed.sort_unstable();
        for id in changed {
            self.persist(turn, &id, effects);
        }
    }
}
