//! Decides how the transactions end that a lost tail has left open.
//!
//! A marker may have been lost, so an open transaction in a partition need not be the one that its
//! coordinator knows. It gets the coordinator's decision only if the epochs prove that they are the
//! same. Any other is aborted, or the producer's next commit would commit it too.

use std::collections::BTreeMap;
use tidelog_broker_cluster::rpc::recovery::CoordinatedTransaction;
use tidelog_proto_recovery::{OpenTransaction, TransactionRecovery};

/// Lists every transaction that may be partial. `open` may include transactions of partitions that
/// have lost nothing, which are ended only if their coordinator is in doubt.
pub fn decide(
    open: Vec<OpenTransaction>,
    coordinated: &[CoordinatedTransaction],
    may_have_lost: impl Fn(&str, i32) -> bool,
) -> Vec<TransactionRecovery> {
    let by_producer: BTreeMap<i64, _> = coordinated.iter().map(|t| (t.producer_id, t)).collect();
    let mut listed: BTreeMap<(i64, bool), TransactionRecovery> = BTreeMap::new();
    let new_entry = |producer_id, is_committed| TransactionRecovery {
        transactional_id: by_producer
            .get(&producer_id)
            .map_or_else(String::new, |t| t.transactional_id.clone()),
        producer_id,
        is_committed,
        ..TransactionRecovery::default()
    };
    for open in open {
        let known = by_producer.get(&open.producer_id);
        if !may_have_lost(&open.topic, open.partition) && known.is_some_and(|t| !t.is_set_back) {
            continue;
        }
        let decision = known.and_then(|known| decision_for(&open, known));
        let key = (open.producer_id, decision == Some(true));
        let entry = listed.entry(key).or_insert_with(|| new_entry(key.0, key.1));
        entry.fences_producer |= decision.is_none();
        entry.open.push(open);
    }
    for known in coordinated {
        let mut partitions = known.partitions.iter();
        if partitions.any(|p| known.is_set_back || may_have_lost(&p.topic, p.partition)) {
            let key = (known.producer_id, known.decision == Some(true));
            listed.entry(key).or_insert_with(|| new_entry(key.0, key.1));
        }
    }
    listed.into_values().collect()
}

/// The coordinator's decision, if it is about exactly this transaction. Before transaction version 2,
/// one epoch has many transactions.
fn decision_for(open: &OpenTransaction, known: &CoordinatedTransaction) -> Option<bool> {
    let mut partitions = known.partitions.iter();
    let is_included = known.partitions.is_empty()
        || partitions.any(|p| p.topic == open.topic && p.partition == open.partition);
    let is_same = known.is_bumped && known.epoch == open.producer_epoch + 1 && is_included;
    known.decision.filter(|_| is_same)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_broker_cluster::rpc::TopicIndex;

    fn committed() -> CoordinatedTransaction {
        CoordinatedTransaction {
            producer_id: 7,
            epoch: 4,
            decision: Some(true),
            is_bumped: true,
            ..CoordinatedTransaction::default()
        }
    }

    /// Whether the open transaction of epoch 3 in `topic` is committed, and its producer fenced.
    fn outcome(topic: &str, known: &[CoordinatedTransaction]) -> Option<(bool, bool)> {
        let open = OpenTransaction {
            topic: topic.to_owned(),
            producer_id: 7,
            producer_epoch: 3,
            ..OpenTransaction::default()
        };
        let decided = decide(vec![open], known, |topic, _| topic == "recovered");
        let ended = decided.iter().find(|t| !t.open.is_empty())?;
        Some((ended.is_committed, ended.fences_producer))
    }

    fn with(change: impl FnOnce(&mut CoordinatedTransaction)) -> [CoordinatedTransaction; 1] {
        let mut known = committed();
        change(&mut known);
        [known]
    }

    fn partition(topic: &str) -> Vec<TopicIndex> {
        let (topic, partition) = (topic.to_owned(), 0);
        vec![TopicIndex { topic, partition }]
    }

    #[test]
    fn only_the_decision_about_exactly_this_transaction_is_applied() {
        assert_eq!(outcome("recovered", &[committed()]), Some((true, false)));
        let aborted = with(|t| t.decision = Some(false));
        assert_eq!(outcome("recovered", &aborted), Some((false, false)));
        for doubtful in [
            with(|t| t.epoch = 5),
            with(|t| (t.epoch, t.is_bumped) = (3, false)),
            with(|t| t.is_bumped = false),
            with(|t| t.decision = None),
            with(|t| t.partitions = partition("other")),
            with(|t| t.producer_id = 8),
        ] {
            assert_eq!(outcome("recovered", &doubtful), Some((false, true)));
        }
    }

    #[test]
    fn an_intact_partition_is_left_to_an_intact_coordinator() {
        assert_eq!(outcome("intact", &with(|t| t.decision = None)), None);
        assert_eq!(
            outcome("intact", &with(|t| t.is_set_back = true)),
            Some((true, false))
        );
        assert_eq!(outcome("intact", &[]), Some((false, true)));
    }

    #[test]
    fn a_transaction_whose_records_are_all_lost_in_a_partition_is_listed_too() {
        for (topic, count) in [("recovered", 1), ("intact", 0)] {
            let known = with(|t| t.partitions = partition(topic));
            assert_eq!(
                decide(Vec::new(), &known, |t, _| t == "recovered").len(),
                count
            );
        }
    }
}
