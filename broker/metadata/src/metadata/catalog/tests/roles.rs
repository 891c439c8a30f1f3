//! The roles of queues, across versions, snapshots and backups.

use super::*;
use tidelog_messaging::Value;
use tidelog_messaging::catalog::{AMQP_ARGUMENTS, Parent, Role};

/// Returns a cluster at version 8 with two entities of Service Bus, of which `inv` has found an
/// application's queue under the name of its dead-letter queue.
fn older_cluster() -> MetadataImage {
    let mut image = image_at(8);
    for name in ["feed.subscriptions.a", "inv"] {
        let (mut entity, mut part) = (
            definition("/", name),
            definition("/", &format!("{name}.dlq")),
        );
        entity
            .attributes
            .push(("service-bus.created-ms".to_owned(), Value::Timestamp(1)));
        entity.settings.dead_letter_exchange = Some(String::new());
        entity.settings.dead_letter_routing_key = Some(part.name.clone());
        part.attributes
            .extend((name == "inv").then(|| (AMQP_ARGUMENTS.to_owned(), Value::Table(Vec::new()))));
        declare(&mut image, part, Storage::Own);
        declare(&mut image, entity, Storage::Own);
    }
    declare(&mut image, definition("/", "lone.dlq"), Storage::Own);
    image
}

fn check_roles(image: &MetadataImage) {
    let all = image.catalog.queues_in("/").map(|queue| &queue.definition);
    let found = Vec::from_iter(all.map(|it| (it.role, it.parent.clone())));
    let expected = [
        (
            Role::ServiceBusSubscription,
            Some(Parent::Exchange("feed".to_owned())),
        ),
        (
            Role::ServiceBusDeadLetters,
            Some(Parent::Queue("feed.subscriptions.a".to_owned())),
        ),
        (Role::ServiceBusQueue, None),
        (Role::General, None),
        (Role::General, None),
    ];
    assert_eq!(found, expected);
    assert_eq!(Snapshot::of(image).image().catalog, image.catalog);
}

pub fn restored(source: &MetadataImage) -> MetadataImage {
    let mut image = image_at(9);
    for queue in source.catalog.queues() {
        run(&mut image, Command::CreateTopic(topic(&queue.resource, 1)));
    }
    for part in backup::export(&source.catalog) {
        let part = CatalogRecord::decode(&part[..]).unwrap();
        assert_eq!(
            change(&mut image, CatalogChange::Restore(Box::new(part))),
            Refusal::None
        );
    }
    image
}

#[test]
fn roles_are_stored_from_version_9_and_reach_a_restored_cluster() {
    let mut image = older_cluster();
    assert!(
        image
            .catalog
            .queues()
            .all(|queue| QueueRecord::of(queue).role.is_none())
    );
    assert_eq!(Snapshot::of(&image).image().catalog, image.catalog);
    check_roles(&restored(&image));

    image.features.insert(METADATA_VERSION.to_owned(), 9);
    image.catalog.settle_roles();
    for queue in Vec::from_iter(image.catalog.queues().cloned()) {
        change(
            &mut image,
            CatalogChange::update(&queue, &QueueSettings::default(), &Table::new()),
        );
    }
    check_roles(&image);
    check_roles(&restored(&image));
}

#[test]
fn the_numbers_of_roles_are_their_positions() {
    assert!(
        Role::ALL
            .iter()
            .enumerate()
            .all(|(at, role)| *role as usize == at)
    );
}
