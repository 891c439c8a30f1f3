//! Applies the changes of cluster links and mirror topics. The link service decides them; the state
//! machine only makes sure that no decision rests on outdated records.

use super::catalog::commands::CatalogChange;
use super::command::{AlterLinks, Command, DeleteTopic, Rejection, Reply, TopicRecord, rejected};
use super::history::Rule;
use super::image::MetadataImage;
use super::state_machine::{
    alter_configs, create_partitions, create_topic, delete_topic, find, reset_partitions,
};
use super::{catalog, definitions};
use crate::topic_name::is_internal;
use std::sync::Arc;
use tidelog_messaging::catalog::QueueId;
use tidelog_proto_link::{Link, Mirror, MirrorState, Mode, Seal, is_local_setting};

/// The reason why a link forbids a client's command, if it does.
pub fn objection(image: &MetadataImage, command: &Command) -> Option<String> {
    match command {
        Command::CreatePartitions(grow) => {
            let topic = find(image, &grow.topic_id)?;
            image.mirrors.get(&topic.name)?.read_only_reason()
        }
        Command::AlterConfigs(alter) => {
            let changes = alter.changes.iter().map(|c| (&c.name, &c.value));
            settings_objection(image, alter.topic.as_ref()?, changes)
        }
        Command::CreateTopic(topic) if !is_internal(&topic.name) => {
            image.standby.active_seal().and(image.passive_reason())
        }
        Command::AlterCatalog(alter) => match alter.change.as_ref()? {
            CatalogChange::StartBrokerSession(_)
            | CatalogChange::EndBrokerSession(_)
            | CatalogChange::DeleteOwnedQueues(_) => None,
            CatalogChange::DeleteQueue(id) => {
                let queue = image.catalog.queue_by_id(QueueId(*id))?;
                image.passive_mirror(queue.topic())?.read_only_reason()
            }
            _ => image.passive_reason(),
        },
        _ => None,
    }
}

/// The reason why a link forbids these changes of a topic's settings, if it does.
pub fn settings_objection<'a>(
    image: &MetadataImage,
    topic: &str,
    mut changes: impl Iterator<Item = (&'a String, &'a Option<String>)>,
) -> Option<String> {
    let reason = image.following_mirror(topic)?.read_only_reason()?;
    let current = &image.topic(topic)?.configs;
    let (name, _) = changes
        .find(|(name, value)| !is_local_setting(name) && current.get(*name) != value.as_ref())?;
    Some(format!("{reason}; change {name} on its source"))
}

pub(super) fn alter(image: &mut MetadataImage, command: AlterLinks) -> Reply {
    // Images share their parts, so a copy is cheap, and a rejected command changes nothing.
    let mut changed = image.clone();
    match try_alter(&mut changed, command) {
        Ok(reply) => {
            *image = changed;
            reply
        }
        Err((rejection, message)) => rejected(rejection, message),
    }
}

type Outcome<T = ()> = Result<T, (Rejection, String)>;

fn store_link(image: &mut MetadataImage, mut link: Link, is_deleted: bool) -> Outcome {
    let known = image.links.get(&link.name).cloned().unwrap_or_default();
    expect(known.version == link.version, "link", &link.name)?;
    if is_deleted {
        let mut own = image.mirrors.values().filter(|m| m.link == link.name);
        expect(
            own.all(|m| m.state() == MirrorState::Writable),
            "link",
            &link.name,
        )?;
        image.links.remove(&link.name);
        return Ok(());
    }
    if link.is_standby() {
        let is_only = image.standby_link().is_none_or(|it| it.name == link.name);
        expect(is_only, "link", &link.name)?;
        // The link keeps the cluster passive from now on.
        image.standby.seal = image.standby.seal.take().map(Seal::lifted);
    }
    // A link that is reversed begins without findings.
    if link.coverage.is_none() && (link.has_ended || !known.has_ended) {
        link.coverage.clone_from(&known.coverage);
    }
    if known.has_ended && !link.has_ended {
        link.last_check = None;
    }
    link.version = image.next_change_id();
    image.links.insert(link.name.clone(), Arc::new(link));
    Ok(())
}

/// Applies the parts of a command that the controller proposes without a link's version.
fn follow_link(image: &mut MetadataImage, command: &AlterLinks) -> Outcome<Reply> {
    let name = &command.link_name;
    let mut link = Link::clone(
        image
            .links
            .get(name)
            .ok_or_else(|| outdated("link", name))?,
    );
    let mut reply = Reply::default();
    if !command.definitions.is_empty() {
        expect(link.is_standby(), "link", name)?;
        reply.outcomes = definitions::copy(image, &link.source_cluster_id, &command.definitions);
    }
    if command.coverage.is_some() && !has_final_coverage(image, &link) {
        link.coverage.clone_from(&command.coverage);
        image.links.insert(name.clone(), Arc::new(link));
    }
    Ok(reply)
}

/// A link that no longer copies anything keeps the findings of its end, which a repeated failover reports.
fn has_final_coverage(image: &MetadataImage, link: &Link) -> bool {
    let mut own = image.mirrors.values().filter(|m| m.link == link.name);
    image.follows(Rule::FinalCoverage) && link.has_ended && !own.any(|m| m.is_copying())
}

fn seal_cluster(image: &mut MetadataImage, seal: Seal) -> Outcome {
    let stored = &mut image.standby.seal;
    if stored.as_ref().is_none_or(|old| seal.supersedes(old)) {
        *stored = Some(seal);
    } else if !seal.is_lifted {
        let reason = "the seal of this cluster has been lifted, or belongs to another cluster";
        return Err((Rejection::ReadOnlyTopic, reason.to_owned()));
    }
    Ok(())
}

fn try_alter(image: &mut MetadataImage, command: AlterLinks) -> Outcome<Reply> {
    if !command.link_name.is_empty() {
        return follow_link(image, &command);
    }
    let version = image.next_change_id();
    if let Some(link) = command.link {
        store_link(image, link, command.deletes_link)?;
    }
    if let Some(seal) = command.seal {
        seal_cluster(image, seal)?;
    }
    for mut mirror in command.mirrors {
        let known = image.mirrors.get(&mirror.topic).cloned();
        let topic_id = image
            .topic(&mirror.topic)
            .map(|topic| topic.id.as_bytes().to_vec());
        let is_current = known.as_ref().map_or(0, |known| known.version) == mirror.version
            && topic_id.unwrap_or_default() == mirror.topic_id
            && (command.topic.is_some() || !mirror.topic_id.is_empty())
            && (!mirror.follows_source() || image.links.contains_key(&mirror.link));
        expect(is_current, "topic", &mirror.topic)?;
        mirror.version = version;
        if let Some(topic) = &command.topic {
            create(image, &mut mirror, topic)?;
        } else if known.map_or(Mode::Writable, |known| known.mode()) != mirror.mode() {
            mirror.mode_version = version;
        }
        let id = mirror.topic_id.clone();
        image.mirrors.insert(mirror.topic.clone(), Arc::new(mirror));
        if command.deletes_topic {
            outcome(delete_topic(image, &DeleteTopic { id }))?;
        } else if !command.reset_partitions.is_empty() {
            outcome(reset_partitions(image, &id, &command.reset_partitions))?;
        }
    }
    if let Some(partitions) = &command.partitions {
        outcome(create_partitions(image, partitions))?;
    }
    if let Some(configs) = command.configs {
        outcome(alter_configs(image, configs))?;
    }
    Ok(Reply::default())
}

fn create(image: &mut MetadataImage, mirror: &mut Mirror, topic: &TopicRecord) -> Outcome {
    let id = std::mem::replace(&mut mirror.topic_id, topic.id.clone());
    if id.is_empty() {
        let link = image.links.get(&mirror.link);
        expect(
            link.is_some_and(|link| !link.has_ended),
            "link",
            &mirror.link,
        )?;
    } else {
        outcome(delete_topic(image, &DeleteTopic { id }))?;
    }
    (mirror.is_created_by_link, mirror.mode_version) = (true, 0);
    // The topics of a whole cluster keep their ids, and may belong to its namespaces.
    let is_available = match mirror.is_of_whole_cluster {
        true => image.check_unused_topic_id(topic.topic().id),
        false => catalog::apply::check_new_topic(image, &topic.name),
    };
    is_available.map_err(|reason| (Rejection::InvalidTopic, reason))?;
    outcome(create_topic(image, topic))
}

fn outdated(kind: &str, name: &str) -> (Rejection, String) {
    let message = format!("{kind} {name} has changed in the meantime");
    (Rejection::OutdatedVersion, message)
}

fn expect(is_current: bool, kind: &str, name: &str) -> Outcome {
    is_current.then_some(()).ok_or_else(|| outdated(kind, name))
}

fn outcome(reply: Reply) -> Outcome {
    match reply.refusal() {
        Rejection::None => Ok(()),
        rejection => Err((rejection, reply.message)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::command::{Replicas, Snapshot};
    use crate::metadata::version::METADATA_VERSION;
    use tidelog_proto_link::Coverage;

    fn apply(image: &mut MetadataImage, command: AlterLinks) -> Rejection {
        let reply = alter(image, command);
        image.applied_index += 1;
        reply.refusal()
    }

    fn creation(id: u8) -> AlterLinks {
        AlterLinks {
            mirrors: vec![Mirror {
                topic: "t".into(),
                link: "l".into(),
                state: MirrorState::Mirroring.into(),
                ..Mirror::default()
            }],
            topic: Some(TopicRecord {
                name: "t".into(),
                id: vec![id; 16],
                partitions: vec![Replicas::default()],
                ..TopicRecord::default()
            }),
            ..AlterLinks::default()
        }
    }

    fn linked() -> MetadataImage {
        let mut image = MetadataImage::default();
        assert_eq!(apply(&mut image, creation(1)), Rejection::OutdatedVersion);
        let link = Some(Link {
            name: "l".into(),
            ..Link::default()
        });
        assert_eq!(
            apply(
                &mut image,
                AlterLinks {
                    link,
                    ..creation(1)
                }
            ),
            Rejection::None
        );
        image
    }

    #[test]
    fn only_one_of_two_decisions_on_a_version_applies() {
        let mut image = linked();
        let known = (*image.mirrors["t"]).clone();
        let to = |state: MirrorState| AlterLinks {
            mirrors: vec![Mirror {
                state: state.into(),
                ..known.clone()
            }],
            ..AlterLinks::default()
        };
        assert_eq!(apply(&mut image, to(MirrorState::Opening)), Rejection::None);
        assert_eq!(image.mirrors["t"].mode_version, image.applied_index);
        let before = image.clone();
        let link = Some(Link {
            has_ended: true,
            ..(*image.links["l"]).clone()
        });
        let late = AlterLinks {
            link,
            ..to(MirrorState::Cancelling)
        };
        assert_eq!(
            alter(&mut image, late).refusal(),
            Rejection::OutdatedVersion
        );
        assert_eq!(image, before);
        let restored = Snapshot::of(&image).image();
        assert_eq!(
            (restored.links, restored.mirrors),
            (image.links, image.mirrors)
        );
    }

    #[test]
    fn a_reset_replaces_only_the_named_partition() {
        let mut image = linked();
        let grown = AlterLinks {
            partitions: Some(crate::metadata::command::CreatePartitions {
                topic_id: vec![1; 16],
                from_count: 1,
                partitions: vec![Replicas::default()],
            }),
            ..AlterLinks::default()
        };
        assert_eq!(apply(&mut image, grown), Rejection::None);
        let groups = |image: &MetadataImage| {
            let partitions = &image.topic("t").expect("the topic").partitions;
            [partitions[0].group, partitions[1].group]
        };
        let (before, mirror) = (groups(&image), (*image.mirrors["t"]).clone());
        let reset = |index| AlterLinks {
            mirrors: vec![mirror.clone()],
            reset_partitions: vec![index],
            ..AlterLinks::default()
        };
        assert_eq!(apply(&mut image, reset(2)), Rejection::InvalidPartitions);
        assert_eq!(apply(&mut image, reset(1)), Rejection::None);
        assert_eq!(apply(&mut image, reset(1)), Rejection::OutdatedVersion);
        let after = groups(&image);
        assert!(after[0] == before[0] && after[1] > before[1]);
        assert_eq!(Vec::from_iter(image.deleted.iter()), [(before[1], "t-1")]);
    }

    #[test]
    fn late_findings_do_not_replace_those_of_a_failover() {
        use MirrorState::{Mirroring, Opening};
        for (version, has_ended, state, is_stored) in [
            (Rule::FinalCoverage.first_level(), true, Opening, false),
            (Rule::FinalCoverage.first_level(), true, Mirroring, true),
            (Rule::FinalCoverage.first_level(), false, Opening, true),
            (Rule::FinalCoverage.first_level() - 1, true, Opening, true),
        ] {
            let mut image = linked();
            let feature = METADATA_VERSION.to_owned();
            image.features.insert(feature, version as i16);
            let switch = AlterLinks {
                link: Some(Link {
                    has_ended,
                    ..(*image.links["l"]).clone()
                }),
                mirrors: vec![Mirror {
                    state: state.into(),
                    ..(*image.mirrors["t"]).clone()
                }],
                ..AlterLinks::default()
            };
            let findings = AlterLinks {
                link_name: "l".into(),
                coverage: Some(Coverage::default()),
                ..AlterLinks::default()
            };
            for command in [switch, findings] {
                assert_eq!(apply(&mut image, command), Rejection::None);
            }
            assert_eq!(image.links["l"].coverage.is_some(), is_stored);
        }
    }

    #[test]
    fn a_late_creation_replaces_no_topic() {
        let mut image = linked();
        assert_eq!(apply(&mut image, creation(2)), Rejection::OutdatedVersion);
        image.mirrors.remove("t");
        assert_eq!(apply(&mut image, creation(2)), Rejection::OutdatedVersion);
    }
}
