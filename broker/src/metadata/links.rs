//! Applies the changes of cluster links and mirror topics. The link service decides them; the state
//! machine only makes sure that no decision rests on outdated records.

use super::catalog;
use super::command::{AlterLinks, Command, DeleteTopic, Rejection, Reply, TopicRecord};
use super::image::MetadataImage;
use super::state_machine::{
    alter_configs, create_partitions, create_topic, delete_topic, find, rejected,
};
use std::sync::Arc;
use tidelog_proto_link::{Mirror, MirrorState, Mode, is_local_setting};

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
        Ok(()) => {
            *image = changed;
            Reply::default()
        }
        Err((rejection, message)) => rejected(rejection, message),
    }
}

type Outcome = Result<(), (Rejection, String)>;

fn try_alter(image: &mut MetadataImage, command: AlterLinks) -> Outcome {
    let version = image.next_change_id();
    if let Some(mut link) = command.link {
        let current = image.links.get(&link.name).map_or(0, |known| known.version);
        expect(current == link.version, "link", &link.name)?;
        if command.deletes_link {
            let mut own = image.mirrors.values().filter(|m| m.link == link.name);
            expect(
                own.all(|m| m.state() == MirrorState::Writable),
                "link",
                &link.name,
            )?;
            image.links.remove(&link.name);
        } else {
            link.version = version;
            image.links.insert(link.name.clone(), Arc::new(link));
        }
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
        image.mirrors.insert(mirror.topic.clone(), Arc::new(mirror));
    }
    if let Some(partitions) = &command.partitions {
        outcome(create_partitions(image, partitions))?;
    }
    command
        .configs
        .map_or(Ok(()), |configs| outcome(alter_configs(image, configs)))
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
    catalog::apply::check_new_topic(image, &topic.name)
        .map_err(|reason| (Rejection::InvalidTopic, reason))?;
    outcome(create_topic(image, topic))
}

fn expect(is_current: bool, kind: &str, name: &str) -> Outcome {
    let message = || format!("{kind} {name} has changed in the meantime");
    is_current
        .then_some(())
        .ok_or_else(|| (Rejection::OutdatedVersion, message()))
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
    use tidelog_proto_link::Link;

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
    fn a_late_creation_replaces_no_topic() {
        let mut image = linked();
        assert_eq!(apply(&mut image, creation(2)), Rejection::OutdatedVersion);
        image.mirrors.remove("t");
        assert_eq!(apply(&mut image, creation(2)), Rejection::OutdatedVersion);
    }
}
