//! Decides whether a new data directory may use its broker id.

use crate::rpc::ProbeReply;
use std::collections::BTreeMap;
use tidelog_broker_metadata::metadata::replacements::apply::sole_replicas;
use tidelog_broker_metadata::metadata::replacements::majority::Endangered;
use tidelog_broker_metadata::metadata::{MetadataImage, PartitionMeta};
use tidelog_replication::{Admission, BrokerId, Incarnation};

/// What a sponsor knows.
pub struct Facts<'a> {
    pub sponsor: BrokerId,
    pub applicant: BrokerId,
    /// The incarnation id of the applicant's directory.
    pub directory: u128,
    /// The latest incarnation that the sponsor knows under the applicant's id.
    pub known: Option<Incarnation>,
    pub image: &'a MetadataImage,
    /// The voter sets of the metadata group.
    pub voters: &'a [Vec<BrokerId>],
    pub probes: &'a BTreeMap<BrokerId, ProbeReply>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Decision {
    /// The id has never been used.
    Register,
    /// The directory gets this generation.
    Replace(u64),
    /// Nothing is to be changed.
    Respond(Admission),
}

/// Whether the metadata group has a set of exactly two voters, the sponsor and the applicant. The
/// sponsor is then in every majority, and nothing can be committed before the applicant is rebuilt.
pub fn is_only_other_voter(
    sponsor: BrokerId,
    applicant: BrokerId,
    voters: &[Vec<BrokerId>],
) -> bool {
    let mut pairs = voters.iter().filter(|set| set.len() == 2);
    let first = pairs.find(|pair| pair.contains(&applicant));
    first.is_some_and(|pair| pair.contains(&sponsor))
}

pub fn decide(facts: &Facts<'_>) -> Decision {
    let Facts {
        applicant, image, ..
    } = *facts;
    let recorded = image.replacements.generation(applicant);
    let latest = recorded.max(facts.known.map_or(0, |known| known.generation));
    let is_retired = image.retired.contains(&applicant) && latest == recorded;
    let known = facts.known.filter(|_| !is_retired);
    if known.is_some_and(|known| known.id == facts.directory) {
        // The response to an earlier request was lost.
        return Decision::Respond(Admission::Admitted { generation: latest });
    }
    // A forced recovery may have declared an id lost that its survivors had never heard of.
    let is_unused = known.is_none() && !is_retired && recorded == 0;
    let is_voter = facts.voters.iter().any(|set| set.contains(&applicant));
    if is_unused && !is_voter {
        return Decision::Register;
    }
    let mut probes = facts.probes.iter();
    if known.is_some()
        && let Some((witness, _)) = probes.find(|(_, probe)| probe.alive.contains(&applicant.0))
    {
        return Decision::Respond(Admission::IdInUse(format!(
            "broker {applicant} is running on another data directory, as broker {witness} reports: \
             give this broker another broker.id, or stop the other one if this one is to replace it"
        )));
    }
    let is_intact = |broker| {
        facts
            .probes
            .get(&broker)
            .is_some_and(|p| p.rebuild.is_none())
    };
    let has_left = |broker, partition: &PartitionMeta| has_left(facts, broker, partition);
    match Endangered::find(image, facts.voters, applicant, is_intact, has_left) {
        Some(endangered) => Decision::Respond(Admission::Wait(no_majority(facts, &endangered))),
        None => Decision::Replace(latest + 1),
    }
}

/// Describes the partitions that a replacement of the applicant's directory would lose, if there are any.
pub fn describe_loss(image: &MetadataImage, applicant: BrokerId) -> Option<String> {
    const TOPICS_SHOWN: usize = 5;
    let is_left = |group| !image.replacements.is_lost(applicant, group);
    let lost = sole_replicas(image, applicant).filter(|(_, group)| is_left(*group));
    let mut topics = Vec::from_iter(lost.map(|(topic, _)| topic.name.as_str()));
    let count = topics.len();
    topics.dedup();
    if topics.len() > TOPICS_SHOWN {
        topics.truncate(TOPICS_SHOWN);
        topics.push("and others");
    }
    let plural = if count == 1 { "" } else { "s" };
    (count > 0).then(|| {
        format!(
            "the current data directory of broker {applicant} has the only replica of {count} \
             partition{plural} ({})",
            topics.join(", ")
        )
    })
}

/// Whether all intact replicas of the partition that have responded report that `broker` is no voter.
fn has_left(facts: &Facts<'_>, broker: BrokerId, partition: &PartitionMeta) -> bool {
    let probes = partition
        .replicas
        .iter()
        .filter_map(|b| facts.probes.get(b));
    let mut intact = probes.filter(|probe| probe.rebuild.is_none()).peekable();
    intact.peek().is_some()
        && intact.all(|probe| {
            let left = probe.left_groups.get(&broker.0);
            left.is_some_and(|left| left.groups.binary_search(&partition.group.0).is_ok())
        })
}

fn no_majority(facts: &Facts<'_>, endangered: &Endangered) -> String {
    let state = |broker: &BrokerId| match facts.probes.contains_key(broker) {
        true => format!("broker {broker} is being rebuilt"),
        false if facts.image.replacements.is_absent(*broker) => {
            format!("broker {broker} was declared lost, and has no data")
        }
        false => format!("broker {broker} is down, unreachable or has an empty data directory too"),
    };
    let states: Vec<String> = endangered.brokers.iter().map(state).collect();
    let (applicant, sponsor) = (facts.applicant, facts.sponsor);
    format!(
        "broker {sponsor} reports that {} could lose acknowledged data if broker {applicant} were \
         rebuilt now, because {}. Nothing was changed. Start those brokers on their data \
         directories, wait for their rebuilds, or start broker {applicant} on its original \
         data.dir. If those directories are lost, see docs/runbooks/lost-majority.md",
        endangered.groups(),
        states.join(", and ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::LeftGroups;
    use std::sync::Arc;
    use tidelog_broker_metadata::metadata::Topic;
    use tidelog_broker_metadata::metadata::command::brokers_of;
    use tidelog_replication::GroupId;

    const OLD: Incarnation = Incarnation {
        id: 1,
        generation: 4,
    };

    /// Broker 1 decides about the directory 9 of broker 3, with the voters 1, 2 and 3.
    fn decision(change: impl FnOnce(&mut Facts<'_>), probes: &[(i32, ProbeReply)]) -> Decision {
        let mut image = MetadataImage::default();
        image.retired.insert(BrokerId(7));
        image.replacements.declare_lost(BrokerId(8), 1_000);
        let probes = probes.iter().map(|(id, p)| (BrokerId(*id), p.clone()));
        decision_with(&image, &probes.collect(), change)
    }

    fn decision_with(
        image: &MetadataImage,
        probes: &BTreeMap<BrokerId, ProbeReply>,
        change: impl FnOnce(&mut Facts<'_>),
    ) -> Decision {
        let mut facts = Facts {
            sponsor: BrokerId(1),
            applicant: BrokerId(3),
            directory: 9,
            known: Some(OLD),
            image,
            voters: &[brokers_of(&[1, 2, 3])],
            probes,
        };
        change(&mut facts);
        decide(&facts)
    }

    fn intact() -> Vec<(i32, ProbeReply)> {
        vec![(1, ProbeReply::default()), (2, ProbeReply::default())]
    }

    #[test]
    fn a_used_id_gets_its_next_generation_once() {
        assert_eq!(decision(|_| {}, &intact()), Decision::Replace(5));
        let again = decision(|facts| facts.directory = OLD.id, &[]);
        assert_eq!(
            again,
            Decision::Respond(Admission::Admitted { generation: 4 })
        );
    }

    #[test]
    fn an_id_counts_as_used_if_it_is_a_voter_or_was_unregistered_or_declared_lost() {
        let of = |id| {
            let change = |facts: &mut Facts<'_>| {
                (facts.applicant, facts.known) = (BrokerId(id), None);
            };
            decision(change, &intact())
        };
        assert_eq!(of(4), Decision::Register);
        assert_eq!((of(3), of(7)), (Decision::Replace(1), Decision::Replace(1)));
        assert_eq!(of(8), Decision::Replace(1_001));
    }

    #[test]
    fn a_broker_that_any_other_still_hears_is_not_replaced() {
        let mut probes = intact();
        probes[1].1.alive = vec![2, 3];
        let refused = decision(|_| {}, &probes);
        assert!(matches!(refused, Decision::Respond(Admission::IdInUse(_))));
    }

    #[test]
    fn a_broker_waits_while_another_of_its_majority_is_down_or_rebuilding() {
        let mut probes = intact();
        probes[1].1.rebuild = Some(String::new());
        for (probes, state) in [
            (&probes[..], "2 is being rebuilt"),
            (&probes[..1], "2 is down"),
        ] {
            let Decision::Respond(Admission::Wait(reason)) = decision(|_| {}, probes) else {
                panic!("admitted although broker {state}");
            };
            assert!(reason.contains(state) && reason.contains("the metadata group"));
        }
    }

    #[test]
    fn a_broker_that_was_declared_lost_counts_until_the_other_replicas_have_removed_it() {
        let mut image = MetadataImage::default();
        image.replacements.declare_lost(BrokerId(8), 1);
        let topic = Topic {
            name: "t".to_owned(),
            id: uuid::Uuid::nil(),
            partitions: vec![PartitionMeta::new(GroupId(5), brokers_of(&[1, 3, 8]))],
            configs: BTreeMap::new(),
            first_sequences: false,
            remote: None,
        };
        image.topics.insert("t".to_owned(), Arc::new(topic));
        let rebuilding = ProbeReply {
            rebuild: Some(String::new()),
            ..ProbeReply::default()
        };
        for (groups, has_returned, is_admitted) in [
            (vec![5], false, true),
            (vec![5], true, true),
            (vec![4], false, false),
            (vec![], true, false),
        ] {
            let left_groups = [(8, LeftGroups { groups })].into();
            let probe = ProbeReply {
                left_groups,
                ..ProbeReply::default()
            };
            let mut probes = BTreeMap::from([(BrokerId(1), probe)]);
            probes.extend(has_returned.then(|| (BrokerId(8), rebuilding.clone())));
            let decision = decision_with(&image, &probes, |facts| facts.voters = &[]);
            assert_eq!(
                decision == Decision::Replace(5),
                is_admitted,
                "{decision:?}"
            );
        }
    }

    #[test]
    fn only_the_other_of_two_voters_fences_alone() {
        let is_alone = |sponsor, sets: &[&[i32]]| {
            let voters: Vec<_> = sets.iter().map(|set| brokers_of(set)).collect();
            is_only_other_voter(BrokerId(sponsor), BrokerId(2), &voters)
        };
        assert!(is_alone(1, &[&[1, 2]]) && is_alone(1, &[&[1, 2, 3], &[1, 2]]));
        assert!(!is_alone(1, &[&[1, 2, 3]]) && !is_alone(1, &[&[1, 3]]));
        assert!(is_alone(1, &[&[1, 2], &[2, 3]]) && !is_alone(3, &[&[1, 2], &[2, 3]]));
    }
}
