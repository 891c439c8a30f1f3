use super::*;
use crate::metadata::catalog::commands::CatalogChange;
use crate::metadata::catalog::records::{BindingRecord, ExchangeRecord, QueueRecord};
use crate::metadata::command::{
    AlterCatalog, Command, DeleteTopic, Replicas, Snapshot, TopicRecord,
};
use crate::metadata::{links, state_machine};
use proptest::prelude::*;
use tidelog_proto_link::{Link, Mirror, MirrorState};

fn topic(name: &str, id: u8) -> TopicRecord {
    TopicRecord {
        name: name.to_owned(),
        id: vec![id; 16],
        partitions: vec![Replicas::default()],
        ..TopicRecord::default()
    }
}

/// One change of a client, among a few names. A topic gets the id `step`.
fn change(image: &MetadataImage, (kind, name): (u8, u8), step: u8) -> AlterCatalog {
    let (namespace, queue, exchange) =
        ("/".to_owned(), format!("q{name}"), format!("x{}", name % 2));
    let binding = BindingRecord {
        namespace: namespace.clone(),
        source: exchange.clone(),
        destination: queue.clone(),
        ..BindingRecord::default()
    };
    let id = image
        .catalog
        .queue("/", &queue)
        .map_or(0, |queue| queue.id.0);
    let change = match kind {
        0 => CatalogChange::CreateQueue(Box::new(QueueRecord {
            namespace,
            name: queue.clone(),
            resource: queue.clone(),
            topic_id: vec![step; 16],
            ..QueueRecord::default()
        })),
        1 => CatalogChange::CreateExchange(ExchangeRecord {
            namespace,
            name: exchange,
            kind: u32::from(step % 2),
            auto_delete: true,
            ..ExchangeRecord::default()
        }),
        2 => CatalogChange::Bind(binding),
        3 => CatalogChange::Unbind(binding),
        _ => CatalogChange::DeleteQueue(id),
    };
    AlterCatalog {
        topic: Some(topic(&queue, step)),
        change: Some(change),
        author: None,
    }
}

/// Does what a link does: mirrors the topics, and copies the definitions that differ.
fn follow(standby: &mut MetadataImage, source: &MetadataImage) {
    let gone = source.deleted_since(standby);
    for id in Vec::from_iter(gone.map(|topic| topic.id.as_bytes().to_vec())) {
        state_machine::delete_topic(standby, &DeleteTopic { id });
    }
    for mirrored in source.topics.values() {
        state_machine::create_topic(standby, &topic(&mirrored.name, mirrored.id.as_bytes()[0]));
        let mirror = Mirror {
            topic: mirrored.name.clone(),
            topic_id: mirrored.id.as_bytes().to_vec(),
            state: MirrorState::Mirroring.into(),
            is_of_whole_cluster: true,
            ..Mirror::default()
        };
        standby.mirrors.insert(mirror.topic.clone(), mirror.into());
    }
    let wanted = export(source);
    // Replacing an exchange removes its bindings, which the second pass restores.
    for _ in 0..2 {
        let own = export(standby);
        let added = wanted.iter().filter(|it| !own.contains(it)).cloned();
        let is_gone = |own: &&Definition| wanted.iter().all(|it| it.key() != own.key());
        let removed = own.iter().rev().filter(is_gone).map(Definition::removal);
        copy(standby, "source", &Vec::from_iter(added.chain(removed)));
    }
}

proptest! {
    #[test]
    fn a_standby_exports_what_its_source_does(
        steps in prop::collection::vec(((0..5_u8, 0..3_u8), any::<bool>()), 1..40),
    ) {
        let (mut source, mut standby) = (MetadataImage::default(), MetadataImage::default());
        for ((operation, is_copied), step) in steps.into_iter().zip(1..) {
            let command = change(&source, operation, step);
            catalog::apply::alter(&mut source, command);
            if is_copied {
                follow(&mut standby, &source);
                prop_assert_eq!(export(&standby), export(&source));
            }
        }
        prop_assert_eq!(&Snapshot::of(&standby).image().standby, &standby.standby);
    }
}

#[test]
fn a_standby_keeps_its_own_queue_and_refuses_declarations() {
    let (mut source, mut standby) = (MetadataImage::default(), MetadataImage::default());
    for (image, id) in [(&mut source, 1), (&mut standby, 2)] {
        let command = change(image, (0, 0), id);
        catalog::apply::alter(image, command);
    }
    let before = standby.catalog.clone();
    let queue = export(&source).pop().expect("the queue");
    let outcomes = copy(&mut standby, "source", &[queue.clone(), queue.removal()]);
    assert_eq!(outcomes[0].message, "a queue of this name exists here");
    assert_eq!(standby.catalog, before);

    let declaration = Command::AlterCatalog(Box::new(change(&standby, (0, 1), 3)));
    for has_ended in [false, true] {
        let link = Link {
            copies_everything: true,
            has_ended,
            ..Link::default()
        };
        standby.links.insert("l".to_owned(), link.into());
        assert_eq!(
            links::objection(&standby, &declaration).is_none(),
            has_ended
        );
    }
}
