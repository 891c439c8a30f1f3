//! Applies the commands that begin and end the replacement of a data directory.

use super::majority::Endangered;
use crate::metadata::command::{
    FinishRebuild, LoseReplicas, Rejection, ReplaceBroker, Reply, RestoreReplicas, brokers_of,
    rejected,
};
use crate::metadata::history::Rule;
use crate::metadata::image::{MetadataImage, PartitionMeta, Topic};
use crate::metadata::state_machine::store_registration;
use std::collections::BTreeSet;
use std::sync::Arc;
use tidelog_replication::{BrokerId, GroupId};

pub fn replace(image: &mut MetadataImage, command: &ReplaceBroker) -> Reply {
    let registration = &command.registration;
    let broker = BrokerId(registration.id);
    let registered = image.brokers.get(&broker);
    let registered = registered.map_or(&[][..], |meta| meta.incarnation.as_bytes());
    if registered == registration.incarnation {
        return store_registration(image, registration);
    }
    let is_newer = command.generation > image.replacements.generation(broker);
    if command.is_fenced && !is_newer {
        let reason = format!(
            "broker {broker} was unregistered, or is registered with another data directory; start \
             it with that directory, or with an empty one"
        );
        return rejected(Rejection::DuplicateBroker, reason);
    }
    if !command.is_fenced {
        if !is_newer || registered != command.replaces {
            let reason = format!("another data directory of broker {broker} was admitted first");
            return rejected(Rejection::OutdatedVersion, reason);
        }
        if let Some(reason) = endangered_by_rebuilds(image, command) {
            return rejected(Rejection::BrokerInUse, reason);
        }
    }
    let reply = store_registration(image, registration);
    if reply.refusal() != Rejection::None {
        return reply;
    }
    let lost = Vec::from_iter(sole_replicas(image, broker).map(|(_, group)| group));
    image.retired.remove(&broker);
    let latest = image.replacements.change(broker);
    latest.generation = command.generation;
    latest.is_rebuilding = true;
    latest.lost.extend(lost);
    reply
}

/// The partitions in which `broker` may be the only voter. They are lost with its data directory.
pub fn sole_replicas(
    image: &MetadataImage,
    broker: BrokerId,
) -> impl Iterator<Item = (&Topic, GroupId)> {
    image.topics.values().flat_map(move |topic| {
        let partitions = topic.partitions.iter();
        let sole =
            partitions.filter(move |partition| partition.voter_sets().contains(&&[broker][..]));
        sole.map(move |partition| (&**topic, partition.group))
    })
}

/// Two proposers may each have found their replacement safe without knowing of the other's. A broker
/// that was declared lost has had nothing to give up, so its admission changes no proposer's result.
fn endangered_by_rebuilds(image: &MetadataImage, command: &ReplaceBroker) -> Option<String> {
    let broker = BrokerId(command.registration.id);
    let voters = command.voters.iter().map(|set| brokers_of(&set.brokers));
    let replacements = &image.replacements;
    let is_intact = |other| !replacements.is_rebuilding(other) && !replacements.is_absent(other);
    let is_probed = image.follows(Rule::ProbedVoters);
    let has_left = |other, _: &PartitionMeta| is_probed && replacements.is_declared_lost(other);
    let endangered = Endangered::find(image, &Vec::from_iter(voters), broker, is_intact, has_left)?;
    let mut reason = format!(
        "too many replicas of {} are being rebuilt",
        endangered.groups()
    );
    if !is_probed
        && endangered
            .brokers
            .iter()
            .any(|b| replacements.is_declared_lost(*b))
    {
        reason += " or were declared lost";
    }
    Some(reason)
}

pub fn lose(image: &mut MetadataImage, command: &LoseReplicas) -> Reply {
    let broker = BrokerId(command.broker);
    if image.replacements.generation(broker) != command.generation {
        let reason = format!("the data directory of broker {broker} has been replaced");
        return rejected(Rejection::OutdatedVersion, reason);
    }
    let groups: BTreeSet<GroupId> = command.groups.iter().copied().map(GroupId).collect();
    let partitions = image.topics.values().flat_map(|topic| &topic.partitions);
    let lost = partitions.filter(|p| groups.contains(&p.group) && p.replicas.contains(&broker));
    let lost = Vec::from_iter(lost.map(|partition| partition.group));
    image.replacements.change(broker).lost.extend(lost);
    Reply::default()
}

pub fn restore(image: &mut MetadataImage, command: &RestoreReplicas) -> Reply {
    let broker = BrokerId(command.broker);
    if image.replacements.generation(broker) != command.generation {
        return Reply::default();
    }
    let mut groups: BTreeSet<GroupId> = command.groups.iter().copied().map(GroupId).collect();
    groups.retain(|group| image.replacements.is_lost(broker, *group));
    let is_affected =
        |topic: &&Arc<Topic>| topic.partitions.iter().any(|p| groups.contains(&p.group));
    let topics: Vec<Arc<Topic>> = image.topics.values().filter(is_affected).cloned().collect();
    for topic in topics {
        let mut topic = Arc::unwrap_or_clone(topic);
        for partition in topic
            .partitions
            .iter_mut()
            .filter(|p| groups.contains(&p.group))
        {
            // The broker's rebuild may have ended. As an added replica, this one still asks the
            // others before it takes part. A group that has a leader is never bootstrapped again.
            partition.founders.retain(|founder| *founder != broker);
            image.replacements.remove_lost(broker, partition.group);
        }
        image.topics.insert(topic.name.clone(), Arc::new(topic));
    }
    Reply::default()
}

pub fn finish_rebuild(image: &mut MetadataImage, command: &FinishRebuild) -> Reply {
    let broker = BrokerId(command.broker);
    if image.replacements.generation(broker) == command.generation {
        image.replacements.end_rebuild(broker);
    }
    Reply::default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::command::{
        Command, DeleteTopic, Envelope, RegisterBroker, Replicas, Snapshot, TopicRecord,
        UnregisterBroker,
    };
    use crate::metadata::state_machine::apply;
    use crate::metadata::{features, version};
    use proptest::prelude::*;
    use prost::Message as _;

    fn registration(id: i32, incarnation: u8) -> RegisterBroker {
        RegisterBroker {
            id,
            incarnation: vec![incarnation; 16],
            cluster_id: "cluster".to_owned(),
            features: features::supported(),
            ..RegisterBroker::default()
        }
    }

    fn replicas(brokers: &[i32]) -> Replicas {
        Replicas {
            brokers: brokers.to_vec(),
            ..Replicas::default()
        }
    }

    /// Five brokers with the incarnation 0, and a topic with these partitions.
    fn cluster(version: u32, partitions: &[&[i32]]) -> MetadataImage {
        let mut image = MetadataImage::default();
        for id in 1..=5 {
            let command = Some(Command::RegisterBroker(registration(id, 0)));
            apply(&mut image, Envelope { version, command });
        }
        let topic = TopicRecord {
            name: "t".to_owned(),
            id: vec![7; 16],
            partitions: partitions.iter().map(|set| replicas(set)).collect(),
            ..TopicRecord::default()
        };
        run(&mut image, Command::CreateTopic(topic));
        image
    }

    fn run(image: &mut MetadataImage, command: Command) -> Rejection {
        apply(image, Envelope::of(command)).refusal()
    }

    /// The command of a proposer that has seen `image`.
    fn replacement(image: &MetadataImage, id: i32, incarnation: u8) -> ReplaceBroker {
        let registered = image.brokers.get(&BrokerId(id));
        ReplaceBroker {
            registration: registration(id, incarnation),
            generation: image.replacements.generation(BrokerId(id)) + 1,
            replaces: registered.map_or_else(Vec::new, |b| b.incarnation.as_bytes().to_vec()),
            voters: vec![replicas(&[1, 2, 3, 4, 5])],
            is_fenced: false,
        }
    }

    fn admit(image: &mut MetadataImage, id: i32, incarnation: u8) -> Rejection {
        let command = replacement(image, id, incarnation);
        run(image, Command::ReplaceBroker(command.into()))
    }

    fn finish(image: &mut MetadataImage, broker: i32, generation: u64) {
        let command = FinishRebuild { broker, generation };
        run(image, Command::FinishRebuild(command));
    }

    #[test]
    fn a_replacement_needs_its_metadata_version() {
        let mut image = cluster(7, &[&[1, 2, 3]]);
        assert_eq!(admit(&mut image, 1, 1), Rejection::UnsupportedVersion);
    }

    #[test]
    fn of_two_directories_for_one_id_only_the_first_is_admitted() {
        let mut image = cluster(version::NEWEST, &[&[1, 2, 3]]);
        let (first, second) = (replacement(&image, 1, 1), replacement(&image, 1, 2));
        let mut run = |command: &ReplaceBroker| {
            run(&mut image, Command::ReplaceBroker(command.clone().into()))
        };
        assert_eq!(run(&first), Rejection::None);
        assert_eq!(run(&second), Rejection::OutdatedVersion);
        assert_eq!(run(&first), Rejection::None, "a retry succeeds");
        let old = Command::RegisterBroker(registration(1, 0));
        assert_eq!(self::run(&mut image, old), Rejection::DuplicateBroker);
        assert_eq!(image.replacements.generation(BrokerId(1)), 1);
    }

    #[test]
    fn only_the_rebuild_of_the_latest_directory_makes_room_for_another() {
        let mut image = cluster(version::NEWEST, &[&[1, 2, 3]]);
        assert_eq!(admit(&mut image, 1, 1), Rejection::None);
        assert_eq!(admit(&mut image, 1, 2), Rejection::None);
        finish(&mut image, 1, 1);
        assert_eq!(admit(&mut image, 2, 1), Rejection::BrokerInUse);
        assert_eq!(admit(&mut image, 4, 1), Rejection::None);
        // It would be the third of five voters of the metadata group.
        assert_eq!(admit(&mut image, 5, 1), Rejection::BrokerInUse);
        finish(&mut image, 1, 2);
        assert_eq!(admit(&mut image, 2, 1), Rejection::None);
    }

    #[test]
    fn only_sole_replicas_are_lost_until_their_topic_is_deleted() {
        let mut image = cluster(version::NEWEST, &[&[1], &[2], &[1, 2]]);
        admit(&mut image, 1, 1);
        let groups = image.topics["t"].partitions.iter().map(|p| p.group);
        let lost = groups.map(|group| image.replacements.is_lost(BrokerId(1), group));
        assert_eq!(Vec::from_iter(lost), [true, false, false]);
        let id = vec![7; 16];
        run(&mut image, Command::DeleteTopic(DeleteTopic { id }));
        assert_eq!(image.replacements.lost_count(BrokerId(1)), 0);
    }

    #[test]
    fn a_broker_loses_only_the_replicas_that_it_has_in_its_current_directory() {
        for (version, generation, lost) in [(9, 0, 1), (9, 1, 0), (8, 0, 0)] {
            let mut image = cluster(version, &[&[1], &[2]]);
            let groups = image.topics["t"].partitions.iter().map(|p| p.group.0);
            let command = LoseReplicas {
                broker: 1,
                generation,
                groups: groups.chain([7]).collect(),
            };
            run(&mut image, Command::LoseReplicas(command));
            assert_eq!(image.replacements.lost_count(BrokerId(1)), lost);
        }
    }

    #[test]
    fn a_broker_that_was_declared_lost_counts_only_below_version_9() {
        for (version, expected) in [(8, Rejection::BrokerInUse), (9, Rejection::None)] {
            let mut image = cluster(version, &[&[1, 2, 3]]);
            image.replacements.declare_lost(BrokerId(3), 1);
            assert_eq!(admit(&mut image.clone(), 1, 1), expected);
            assert_eq!(admit(&mut image, 3, 1), Rejection::None);
            assert_eq!(admit(&mut image, 1, 1), expected);
        }
    }

    #[test]
    fn a_cancelled_decommission_keeps_a_broker_registered() {
        let mut image = cluster(version::NEWEST, &[&[1, 2, 3]]);
        let command = Command::UnregisterBroker(UnregisterBroker {
            id: 5,
            needs_decommission: true,
        });
        assert_eq!(run(&mut image, command.clone()), Rejection::BrokerInUse);
        let switch = [(crate::config::DECOMMISSION.to_owned(), "true".to_owned())];
        image
            .broker_configs
            .insert(Some(BrokerId(5)), switch.into());
        assert_eq!(run(&mut image, command), Rejection::None);
    }

    #[test]
    fn a_restored_replica_is_no_founder_any_more() {
        let mut image = cluster(version::NEWEST, &[&[1], &[1, 2]]);
        admit(&mut image, 1, 1);
        let groups = Vec::from_iter(image.topics["t"].partitions.iter().map(|p| p.group.0));
        for (generation, lost, founders) in [(0, 1, [1, 2]), (1, 0, [0, 2])] {
            let command = RestoreReplicas {
                broker: 1,
                generation,
                groups: groups.clone(),
            };
            run(&mut image, Command::RestoreReplicas(command));
            assert_eq!(image.replacements.lost_count(BrokerId(1)), lost);
            let partitions = image.topics["t"].partitions.iter();
            assert_eq!(
                Vec::from_iter(partitions.map(|p| p.founders.len())),
                founders
            );
        }
    }

    #[test]
    fn an_unregistered_id_returns_only_with_a_new_generation() {
        let mut image = cluster(version::NEWEST, &[&[1, 2, 3]]);
        let mut earlier = replacement(&image, 5, 1);
        admit(&mut image, 5, 1);
        run(
            &mut image,
            Command::UnregisterBroker(UnregisterBroker {
                id: 5,
                needs_decommission: false,
            }),
        );
        assert!(!image.replacements.is_rebuilding(BrokerId(5)));
        earlier.is_fenced = true;
        let earlier = Command::ReplaceBroker(earlier.into());
        assert_eq!(run(&mut image, earlier), Rejection::DuplicateBroker);
        assert_eq!(admit(&mut image, 5, 2), Rejection::None);
        let registered = image.incarnation_of(BrokerId(5)).expect("registered");
        assert!(registered.generation == 2 && image.retired.is_empty());
    }

    proptest! {
        #[test]
        fn rebuilding_brokers_never_form_a_majority(
            partitions in prop::collection::vec(prop::sample::subsequence(vec![1, 2, 3, 4, 5], 1..=5), 1..4),
            steps in prop::collection::vec((1..=5_i32, any::<bool>()), 0..20),
        ) {
            let sets: Vec<&[i32]> = partitions.iter().map(Vec::as_slice).collect();
            let mut image = cluster(version::NEWEST, &sets);
            for (step, (id, finishes)) in steps.into_iter().enumerate() {
                let generation = image.replacements.generation(BrokerId(id));
                if finishes {
                    finish(&mut image, id, generation);
                } else {
                    let is_admitted = admit(&mut image, id, step as u8 + 1) == Rejection::None;
                    let now = image.replacements.generation(BrokerId(id));
                    prop_assert_eq!(now, generation + u64::from(is_admitted));
                }
                for set in sets.iter().chain([&&[1, 2, 3, 4, 5][..]]).filter(|set| set.len() > 1) {
                    let is_rebuilding = |id: &&i32| image.replacements.is_rebuilding(BrokerId(**id));
                    prop_assert!(set.iter().filter(is_rebuilding).count() * 2 <= set.len());
                }
            }
            let stored = Snapshot::of(&image).encode_to_vec();
            let restored = Snapshot::decode(&stored[..]).expect("a snapshot").image();
            prop_assert_eq!(restored.replacements, image.replacements);
        }
    }
}
