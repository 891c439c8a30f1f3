//! Decides how each frozen partition continues, from the reports of its surviving replicas.

use std::collections::BTreeMap;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::metadata::recoveries::partitions::Recovering;
use tidelog_proto_recovery::{PartitionOutcome, PartitionRecovery};
use tidelog_replication::BrokerId;
use tidelog_replication::forced::{Choice, ReplicaReport, conflict_among, forced_term};

/// Decides for all partitions of the running recovery. A missing report counts as an empty replica.
/// The partitions without a survivor are spread over the `alive` brokers.
///
/// # Errors
/// Fails if a partition's replicas have conflicting entries, or its term cannot be raised.
pub fn choose_all<'a>(
    image: &MetadataImage,
    alive: &[BrokerId],
    report_of: impl Fn(BrokerId, u64) -> Option<&'a ReplicaReport>,
) -> Result<Vec<PartitionRecovery>, String> {
    let leaving = image.decommissioning();
    let mut hosts = image.present(alive);
    hosts.retain(|broker| image.brokers.contains_key(broker));
    let is_restored = image.recoveries.running().is_some_and(|r| r.is_restored);
    let copies = if is_restored {
        hosts.clone()
    } else {
        Vec::new()
    };
    let load = |broker: BrokerId| (broker, image.topics.load_of(broker).replicas);
    let mut loads: BTreeMap<BrokerId, usize> = hosts.into_iter().map(load).collect();
    let mut next_host = || {
        let least = loads
            .iter_mut()
            .min_by_key(|(b, load)| (leaving.contains(b), **load))?;
        *least.1 += 1;
        Some(*least.0)
    };
    let choose_one = |Recovering { part, meta, .. }| {
        let survivors = image.present(&meta.replicas);
        let report = |broker: &BrokerId| Some((*broker, report_of(*broker, part.group)?.clone()));
        let mut reports = BTreeMap::from_iter(survivors.iter().filter_map(report));
        let mut part = part.clone();
        let others = copies.iter().filter(|broker| !survivors.contains(broker));
        for (broker, mut former) in others.filter_map(report) {
            // Of two equal logs, that of a listed replica is then chosen.
            former.is_intact = false;
            reports.insert(broker, former);
            part.former_replicas.push(broker.0);
        }
        if let Some(remedy) = conflict_among(&reports) {
            return Err(format!("in {}-{}, {remedy}", part.topic, part.partition));
        }
        let choice = match is_restored {
            true => Choice::of_copies(&reports),
            false => Choice::of(&reports),
        };
        let host = || {
            image
                .present(meta.target())
                .first()
                .copied()
                .or_else(&mut next_host)
        };
        choose(&part, &choice, image.recoveries.highest_term(), host)
    };
    image.recovering().map(choose_one).collect()
}

/// `highest_forced` bounds the terms of a partition that has left no report.
fn choose(
    earlier: &PartitionRecovery,
    choice: &Choice,
    highest_forced: u64,
    host: impl FnOnce() -> Option<BrokerId>,
) -> Result<PartitionRecovery, String> {
    let mut part = earlier.clone();
    // Some survivors of an unfinished recovery may have taken a floor that only a new one replaces.
    if choice.has_majority && earlier.outcome() == PartitionOutcome::Pending {
        part.set_outcome(PartitionOutcome::Intact);
        return Ok(part);
    }
    let name = format!("{}-{}", part.topic, part.partition);
    let (chosen, index, highest) = match choice.best {
        Some((broker, end)) => (Some(broker), end, choice.highest_term.max(earlier.term)),
        None => (host(), 0, choice.highest_term.max(highest_forced)),
    };
    let chosen = chosen.ok_or_else(|| format!("no broker can take the partition {name}"))?;
    part.set_outcome(
        match index == 0 || earlier.outcome() == PartitionOutcome::Restarted {
            true => PartitionOutcome::Restarted,
            false => PartitionOutcome::Forced,
        },
    );
    part.term = forced_term(highest).ok_or_else(|| {
        format!("the leader epoch {highest} of {name} is too high to be raised: delete the topic")
    })?;
    (part.chosen, part.index) = (Some(chosen.0), index);
    part.may_have_lost |= !choice.is_lossless;
    Ok(part)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOSSLESS: Choice = Choice {
        best: Some((BrokerId(4), 9)),
        has_majority: true,
        is_lossless: true,
        committed_end: 9,
        highest_term: 3,
    };

    fn chosen(earlier: &PartitionRecovery, choice: Choice) -> PartitionRecovery {
        choose(earlier, &choice, 2_000_000, || Some(BrokerId(1))).expect("a choice")
    }

    #[test]
    fn a_majority_is_forced_only_after_an_unfinished_recovery() {
        let pending = PartitionRecovery::default();
        assert_eq!(
            chosen(&pending, LOSSLESS).outcome(),
            PartitionOutcome::Intact
        );
        let (has_majority, is_lossless) = (false, false);
        let first = chosen(
            &pending,
            Choice {
                has_majority,
                is_lossless,
                ..LOSSLESS
            },
        );
        let second = chosen(&first, LOSSLESS);
        assert_eq!((first.term, second.term), (1_000_003, 2_000_003));
        assert!(second.may_have_lost && second.outcome() == PartitionOutcome::Forced);
    }

    #[test]
    fn a_partition_without_a_survivor_begins_above_every_forced_term() {
        let part = chosen(&PartitionRecovery::default(), Choice::of(&BTreeMap::new()));
        assert_eq!(
            (part.chosen, part.term, part.index),
            (Some(1), 3_000_000, 0)
        );
        assert_eq!(
            chosen(&part, LOSSLESS).outcome(),
            PartitionOutcome::Restarted
        );
    }
}
