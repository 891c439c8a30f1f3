//! Tests the changes of the catalog, its snapshots and its backups.

mod dead_letters;
mod history;
mod rabbitmq;
mod roles;

use super::commands::{
    AlterQueue, CatalogChange, DeleteExchange, DeletePolicy, Refusal, StartBrokerSession,
};
use super::records::{ExchangeRecord, OwnerRecord, PolicyRecord, QueueRecord, SettingsRecord};
use super::*;
use crate::metadata::MetadataImage;
use crate::metadata::catalog::records::Stored as _;
use crate::metadata::command::{
    AlterCatalog, Command, CreatePartitions, DeleteTopic, Envelope, Rejection, Replicas, Snapshot,
    TopicRecord,
};
use crate::metadata::state_machine;
use crate::metadata::version::METADATA_VERSION;
use crate::topic_name::TEMPORARY_QUEUES;
use proptest::prelude::*;
use proptest::sample::select;
use prost::Message as _;
use tidelog_messaging::Table;
use tidelog_messaging::catalog::{
    Destination, ExchangeKind, QueueDefinition, QueueKind, QueueSettings, Storage, resource_name,
};
use uuid::Uuid;

fn image_at(version: i16) -> MetadataImage {
    let mut image = MetadataImage::default();
    image.features.insert(METADATA_VERSION.to_owned(), version);
    image
}

fn partitions(count: usize) -> Vec<Replicas> {
    let replicas = Replicas {
        brokers: vec![1],
        ..Replicas::default()
    };
    vec![replicas; count]
}

fn topic(name: &str, count: usize) -> TopicRecord {
    TopicRecord {
        name: name.to_owned(),
        id: Uuid::new_v4().as_bytes().to_vec(),
        partitions: partitions(count),
        ..TopicRecord::default()
    }
}

fn run(image: &mut MetadataImage, command: Command) -> Rejection {
    state_machine::apply(image, Envelope::of(command)).refusal()
}

fn change_with(image: &mut MetadataImage, c: CatalogChange, topic: Option<TopicRecord>) -> Refusal {
    let change = Some(c);
    let command = Command::AlterCatalog(Box::new(AlterCatalog {
        topic,
        change,
        author: None,
    }));
    let stored = Envelope::decode(&Envelope::of(command).encode_to_vec()[..]).unwrap();
    let reply = state_machine::apply(image, stored);
    reply.catalog.expect("a reply of the catalog").refusal()
}

fn change(image: &mut MetadataImage, change: CatalogChange) -> Refusal {
    change_with(image, change, None)
}

fn definition(namespace: &str, name: &str) -> QueueDefinition {
    QueueDefinition {
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        ..QueueDefinition::default()
    }
}

fn declare(image: &mut MetadataImage, definition: QueueDefinition, storage: Storage) -> Refusal {
    let resource = resource_name(&definition.namespace, &definition.name);
    let new = topic(&resource, 1);
    let existing = |name: &str| image.topic(name).map_or([0; 16], |t| t.id.into_bytes());
    let subscribed = definition.subscription.as_ref().map(|s| existing(&s.topic));
    let queue = Queue {
        id: QueueId::default(),
        original_id: None,
        definition,
        settings: QueueSettings::default(),
        policy: None,
        creator: Some("ann".into()),
        topic_id: match storage {
            Storage::Own => new.id[..].try_into().unwrap(),
            Storage::Adopted => existing(&resource),
            Storage::Pooled { .. } => existing(TEMPORARY_QUEUES),
            Storage::Subscribed { .. } => subscribed.unwrap(),
        },
        resource,
        storage,
    };
    let create = CatalogChange::CreateQueue(Box::new(QueueRecord::of(&queue)));
    change_with(image, create, (storage == Storage::Own).then_some(new))
}

fn exchange(namespace: &str, name: &str, auto_delete: bool, is_logged: bool) -> CatalogChange {
    CatalogChange::CreateExchange(ExchangeRecord::of(&Exchange {
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        kind: ExchangeKind::Fanout,
        auto_delete,
        is_logged,
        ..Exchange::default()
    }))
}

fn binding(namespace: &str, source: &str, destination: Destination) -> BindingRecord {
    BindingRecord::of(&Binding {
        namespace: namespace.to_owned(),
        source: source.to_owned(),
        destination,
        key: String::new(),
        arguments: Table::new(),
    })
}

fn limited(max_length: u64) -> QueueSettings {
    QueueSettings {
        max_length: Some(max_length),
        ..QueueSettings::default()
    }
}

fn policy(namespace: &str, name: &str, pattern: &str, max_length: u64) -> CatalogChange {
    CatalogChange::SetPolicy(Box::new(PolicyRecord::of(&Policy {
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        pattern: pattern.to_owned(),
        priority: max_length as i32,
        applies_to_queues: true,
        applies_to_exchanges: true,
        settings: limited(max_length),
        alternate_exchange: Some(name.to_owned()),
        ..Policy::default()
    })))
}

fn delete_policy(namespace: &str, name: &str) -> CatalogChange {
    let (namespace, name) = (namespace.to_owned(), name.to_owned());
    CatalogChange::DeletePolicy(DeletePolicy {
        namespace,
        name,
        ..DeletePolicy::default()
    })
}

fn start_broker_session(image: &mut MetadataImage, broker: i32) -> BrokerSessionId {
    let replaces = image
        .catalog
        .session_of(BrokerId(broker))
        .map(|broker_session| broker_session.0);
    change(
        image,
        CatalogChange::StartBrokerSession(StartBrokerSession { broker, replaces }),
    );
    image.catalog.session_of(BrokerId(broker)).unwrap()
}

fn delete_topic(image: &mut MetadataImage, name: &str) {
    let id = image.topic(name).map(|topic| topic.id.as_bytes().to_vec());
    let id = id.unwrap_or_default();
    run(image, Command::DeleteTopic(DeleteTopic { id }));
}

fn grow(image: &mut MetadataImage, name: &str) -> Rejection {
    let Some(topic) = image.topic(name) else {
        return run(image, Command::CreateTopic(topic(name, 1)));
    };
    let command = Command::CreatePartitions(CreatePartitions {
        topic_id: topic.id.as_bytes().to_vec(),
        from_count: topic.partitions.len() as u32,
        partitions: partitions(1),
    });
    run(image, command)
}

/// Applies one of all kinds of changes, whether or not it can succeed.
fn step(image: &mut MetadataImage, (kind, namespace, a, b, n): (u8, &str, &str, &str, u8)) {
    let resource = resource_name(namespace, a);
    let broker_session = image.catalog.session_of(BrokerId(i32::from(n % 2)));
    let owner = broker_session.map(|broker_session| ConnectionId {
        broker_session,
        number: 0,
    });
    let id = image.catalog.queue(namespace, a).map_or(0, |q| q.id.0);
    let mut queue = definition(namespace, a);
    let to = match n % 2 {
        0 => Destination::Queue(b.to_owned()),
        _ => Destination::Exchange(b.to_owned()),
    };
    let next = match kind {
        0 | 1 => CatalogChange::CreateNamespace(namespace.to_owned()),
        2 if n == 0 => CatalogChange::DeleteNamespace(namespace.to_owned()),
        2..=6 => {
            let pooled = Storage::Pooled {
                partition: n.into(),
            };
            queue.owner = owner.filter(|_| kind > 4);
            let storage = [Storage::Adopted, Storage::Own, pooled, pooled, Storage::Own];
            declare(image, queue, storage[usize::from(kind - 2)]);
            return;
        }
        7 | 8 => {
            let log = (n == 0).then(|| topic(&resource, 1));
            change_with(image, exchange(namespace, a, kind == 7, n == 0), log);
            return;
        }
        9..=12 => CatalogChange::Bind(binding(namespace, a, to)),
        13 => CatalogChange::Unbind(binding(namespace, a, to)),
        14 => CatalogChange::DeleteQueue(id),
        15 => CatalogChange::DeleteExchange(DeleteExchange {
            namespace: namespace.to_owned(),
            name: a.to_owned(),
            if_unused: n == 0,
        }),
        16 if n > 0 => policy(namespace, a, b, n.into()),
        16 => delete_policy(namespace, a),
        17 => CatalogChange::AlterQueue(Box::new(AlterQueue {
            id,
            settings: Some(SettingsRecord::of(&limited(n.into()))),
            ..AlterQueue::default()
        })),
        18 => match owner.filter(|_| a == b) {
            Some(owner) if n > 1 => CatalogChange::DeleteOwnedQueues(OwnerRecord::of(&owner)),
            Some(owner) => CatalogChange::EndBrokerSession(owner.broker_session.0),
            None => {
                start_broker_session(image, i32::from(n % 2));
                return;
            }
        },
        22 | 23 => {
            queue.subscription = Some(tidelog_messaging::catalog::Subscription {
                topic: resource_name(namespace, b),
                filter: tidelog_messaging::filter::Filter::parse("n > 1")
                    .ok()
                    .filter(|_| n > 1),
            });
            let storage = Storage::Subscribed {
                first_partitions: 0,
                is_orphan: false,
            };
            declare(image, queue, storage);
            return;
        }
        19 if n == 0 && a == b => return delete_topic(image, TEMPORARY_QUEUES),
        19 => return delete_topic(image, &resource),
        _ => {
            grow(image, if n < 2 { TEMPORARY_QUEUES } else { &resource });
            return;
        }
    };
    change(image, next);
}

fn check_queues(image: &MetadataImage) {
    let catalog = &image.catalog;
    for queue in catalog.queues() {
        let definition = &queue.definition;
        let topic = image.topic_by_id(Uuid::from_bytes(queue.topic_id));
        let topic = topic.expect("a queue has a topic");
        match queue.storage {
            Storage::Pooled { partition } => assert_eq!(catalog.borrower(partition), Some(queue)),
            _ => assert_eq!(
                topic.partitions.len(),
                definition.partitions.max(1) as usize
            ),
        }
        assert!(queue.settings.max_length.is_none() || definition.partitions <= 1);
        assert!(
            definition
                .owner
                .is_none_or(|o| catalog.is_running(o.broker_session))
        );
        if let QueueKind::Forwarder { exchange } = &definition.kind {
            let routed = route(catalog, &definition.namespace, exchange);
            assert_eq!(routed, std::slice::from_ref(queue));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// A snapshot rebuilds every index from the entries, so it is the model for the indexes.
    #[test]
    fn every_change_leaves_what_a_snapshot_restores(
        steps in prop::collection::vec(
            (0..24_u8, select(vec!["/", "/", "shop"]), select(vec!["a", "b", "c"]), select(vec!["a", "b", "c"]), 0..4_u8),
            0..80,
        ),
    ) {
        let mut image = image_at(7);
        for next in steps {
            let before = image.catalog.clone();
            step(&mut image, next);
            check_queues(&image);
            let stored = Snapshot::decode(&Snapshot::of(&image).encode_to_vec()[..]).unwrap();
            prop_assert_eq!(&stored.image().catalog, &image.catalog);
            let reported: Vec<_> = image.catalog.queues_changed_since(&before).collect();
            for queue in before.queues().filter(|q| image.catalog.queue_by_id(q.id) != Some(*q)) {
                prop_assert!(reported.contains(&queue.id));
                let is_deleted = image.catalog.queue_by_id(queue.id).is_none();
                let has_topic = image.topic_by_id(Uuid::from_bytes(queue.topic_id)).is_some();
                let was_owned = queue.storage == Storage::Own || before.is_orphan(queue.topic_id);
                let is_kept = image.catalog.is_orphan(queue.topic_id);
                prop_assert!(!(is_deleted && was_owned) || has_topic == is_kept);
            }
        }
    }
}

#[test]
fn a_backup_restores_all_but_temporary_queues_onto_the_restored_topics() {
    let mut image = image_at(7);
    change(&mut image, CatalogChange::CreateNamespace("shop".into()));
    change(&mut image, policy("shop", "short", "q", 3));
    let log = Some(topic("shop.later", 1));
    change_with(&mut image, exchange("shop", "later", false, true), log);
    declare(&mut image, definition("shop", "q"), Storage::Own);
    for key in 0..1_000 {
        let mut bind = binding("shop", "later", Destination::Queue("q".to_owned()));
        bind.key = format!("{key:0200}");
        change(&mut image, CatalogChange::Bind(bind));
    }
    let expected = image.catalog.clone();
    grow(&mut image, TEMPORARY_QUEUES);
    let pooled = Storage::Pooled { partition: 0 };
    declare(&mut image, definition("shop", "reply"), pooled);
    let parts = backup::export(&image.catalog);
    assert!(parts.len() > 1 && parts.iter().all(|p| p.len() < backup::PART_BYTES_MAX));

    let mut restored = image_at(7);
    for name in ["shop.later", "shop.q"] {
        let topic = TopicRecord::of(image.topic(name).unwrap());
        run(&mut restored, Command::CreateTopic(topic));
    }
    for part in parts.iter().chain(&parts) {
        let part = Box::new(CatalogRecord::decode(&part[..]).unwrap());
        let refusal = change(&mut restored, CatalogChange::Restore(part));
        assert_eq!(refusal, Refusal::None);
    }
    assert!(restored.catalog == expected);
}

#[test]
fn only_a_restore_at_version_8_creates_a_topic_within_a_namespace() {
    for (version, expected) in [(7, false), (8, true)] {
        let mut image = image_at(version);
        change(&mut image, CatalogChange::CreateNamespace("shop".into()));
        let plain = run(&mut image, Command::CreateTopic(topic("shop.q", 1)));
        assert_eq!(plain, Rejection::InvalidTopic);
        let command = AlterCatalog {
            topic: Some(topic("shop.q", 1)),
            change: Some(CatalogChange::Restore(Box::default())),
            author: None,
        };
        run(&mut image, Command::AlterCatalog(Box::new(command)));
        assert_eq!(image.topic("shop.q").is_some(), expected);
    }
}

#[test]
fn nothing_is_stored_without_use_or_before_version_7() {
    let mut image = image_at(6);
    let change = Some(CatalogChange::CreateNamespace("shop".to_owned()));
    let command = AlterCatalog {
        topic: None,
        change,
        author: None,
    };
    let refusal = run(&mut image, Command::AlterCatalog(Box::new(command)));
    assert_eq!(refusal, Rejection::UnsupportedVersion);
    let mut image = image_at(7);
    grow(&mut image, "a.b");
    assert_eq!(Snapshot::of(&image).catalog, None);
}

#[test]
fn deleting_a_topic_deletes_its_queue_bindings_and_abandoned_exchanges() {
    let mut image = image_at(7);
    declare(&mut image, definition("/", "q"), Storage::Own);
    change(&mut image, exchange("/", "x", true, false));
    let bind = binding("/", "x", Destination::Queue("q".to_owned()));
    assert_eq!(change(&mut image, CatalogChange::Bind(bind)), Refusal::None);
    let routed = route(&image.catalog, "/", "x");
    assert_eq!(routed.len(), 1);
    delete_topic(&mut image, "q");
    let catalog = &image.catalog;
    assert!(catalog.queue("/", "q").is_none() && catalog.exchange("/", "x").is_none());
    assert_eq!(catalog.bindings_in("/").count(), 0);
}

#[test]
fn an_adopted_topic_outlives_its_queue_and_restricts_its_settings() {
    let mut image = image_at(7);
    grow(&mut image, "q");
    let mut queue = definition("/", "q");
    queue.settings.dedup_window_ms = Some(1);
    let refusal = declare(&mut image, queue.clone(), Storage::Adopted);
    assert_eq!(refusal, Refusal::Invalid);
    queue.settings = limited(5);
    let refusal = declare(&mut image, queue.clone(), Storage::Adopted);
    assert_eq!(refusal, Refusal::None);
    assert_eq!(grow(&mut image, "q"), Rejection::InvalidPartitions);
    let id = image.catalog.queue("/", "q").unwrap().id;
    change(&mut image, CatalogChange::DeleteQueue(id.0));
    assert_eq!(grow(&mut image, "q"), Rejection::None);
    let refusal = declare(&mut image, queue, Storage::Adopted);
    assert_eq!(refusal, Refusal::Invalid, "it has two partitions");
}

#[test]
fn a_namespace_has_its_prefix_to_itself() {
    let mut image = image_at(7);
    let create = || CatalogChange::CreateNamespace("shop".to_owned());
    grow(&mut image, "shop.orders");
    assert_eq!(change(&mut image, create()), Refusal::Invalid);
    delete_topic(&mut image, "shop.orders");
    assert_eq!(change(&mut image, create()), Refusal::None);
    assert_eq!(grow(&mut image, "shop.orders"), Rejection::InvalidTopic);
    let outside = declare(&mut image, definition("/", "shop.a"), Storage::Own);
    let inside = declare(&mut image, definition("shop", "a"), Storage::Own);
    assert_eq!((outside, inside), (Refusal::Invalid, Refusal::None));
}

#[test]
fn a_new_broker_session_returns_the_partitions_of_the_earlier_one() {
    let mut image = image_at(7);
    grow(&mut image, TEMPORARY_QUEUES);
    let broker_session = start_broker_session(&mut image, 1);
    let owned = |name| QueueDefinition {
        owner: Some(ConnectionId {
            broker_session,
            number: 1,
        }),
        ..definition("/", name)
    };
    let pooled = Storage::Pooled { partition: 0 };
    assert_eq!(declare(&mut image, owned("a"), pooled), Refusal::None);
    assert_eq!(declare(&mut image, owned("b"), pooled), Refusal::Stale);
    assert_eq!(grow(&mut image, "a"), Rejection::InvalidTopic);
    assert!(start_broker_session(&mut image, 1) > broker_session);
    assert!(image.catalog.free_partitions(0).eq([0]));
    assert_eq!(declare(&mut image, owned("b"), pooled), Refusal::Invalid);
}

#[test]
fn the_highest_policy_and_the_smaller_limit_apply() {
    let mut image = image_at(7);
    let mut queue = definition("/", "jobs");
    queue.settings = limited(5);
    declare(&mut image, queue, Storage::Own);
    let mut limit_after = |next| {
        assert_eq!(change(&mut image, next), Refusal::None);
        let queue = image.catalog.queue("/", "jobs").unwrap();
        queue.settings.max_length
    };
    assert_eq!(limit_after(policy("/", "other", "^x", 1)), Some(5));
    assert_eq!(limit_after(policy("/", "low", r"^(?!amq\.)", 2)), Some(2));
    assert_eq!(limit_after(policy("/", "high", "ob", 9)), Some(5));
    assert_eq!(limit_after(delete_policy("/", "high")), Some(2));
    let refusal = change(&mut image, policy("/", "bad", "(", 1));
    assert_eq!(refusal, Refusal::Invalid);
}

#[test]
fn a_subscription_to_another_namespace_is_restored_and_ends_with_it() {
    let (mut image, mut restored) = (image_at(7), image_at(7));
    for name in ["audit", "shop"] {
        change(&mut image, CatalogChange::CreateNamespace(name.into()));
    }
    declare(&mut image, definition("shop", "q"), Storage::Own);
    let mut reader = definition("audit", "reader");
    reader.subscription = Some(tidelog_messaging::catalog::Subscription {
        topic: "shop.q".to_owned(),
        filter: None,
    });
    declare(
        &mut image,
        reader,
        Storage::Subscribed {
            first_partitions: 0,
            is_orphan: false,
        },
    );
    let topic = TopicRecord::of(image.topic("shop.q").unwrap());
    run(&mut restored, Command::CreateTopic(topic));
    let part = CatalogRecord::decode(&backup::export(&image.catalog)[0][..]).unwrap();
    change(&mut restored, CatalogChange::Restore(Box::new(part)));
    assert_eq!(restored.catalog.queues().count(), 2);
    change(&mut restored, CatalogChange::DeleteNamespace("shop".into()));
    assert_eq!(restored.catalog.queues().count(), 0);
    assert!(restored.topic("shop.q").is_none());
}

fn route(catalog: &Catalog, namespace: &str, exchange: &str) -> Vec<Arc<Queue>> {
    let from = (namespace, (exchange, Origin::Publisher));
    let delayed = tidelog_messaging::Message {
        properties: vec![("x-delay".to_owned(), tidelog_messaging::Value::I32(1))],
        ..Default::default()
    };
    let routed = catalog.route(from, (&[""], &delayed), usize::MAX);
    routed.expect("enough steps")
}

#[test]
fn a_queue_with_dead_letters_is_retired_when_its_connection_ends() {
    for (version, remaining) in [(7, 0), (8, 1)] {
        let mut image = image_at(version);
        change(
            &mut image,
            CatalogChange::StartBrokerSession(StartBrokerSession {
                broker: 1,
                replaces: None,
            }),
        );
        grow(&mut image, TEMPORARY_QUEUES);
        let broker_session = image.catalog.session_of(BrokerId(1)).unwrap();
        let mut owned = definition("/", "reply");
        owned.owner = Some(ConnectionId {
            broker_session,
            number: 1,
        });
        owned.settings.dead_letter_exchange = Some("dead".to_owned());
        declare(&mut image, owned, Storage::Pooled { partition: 0 });
        change(
            &mut image,
            CatalogChange::EndBrokerSession(broker_session.0),
        );
        assert_eq!(image.catalog.queues().count(), remaining);
        assert_eq!(
            declare(&mut image, definition("/", "reply"), Storage::Own),
            Refusal::None
        );
        assert!(Snapshot::of(&image).image().catalog == image.catalog);
        if let Some(retired) = image.catalog.borrower(0).cloned() {
            assert_eq!(retired.definition.kind, QueueKind::Retired);
            change(&mut image, CatalogChange::DeleteQueue(retired.id.0));
        }
        assert!(image.catalog.borrower(0).is_none());
        assert_eq!(
            image.catalog.queue_of_group("reply"),
            image.catalog.queue("/", "reply")
        );
        assert!(image.catalog.queue_of_group("reply").is_some());
    }
}

#[test]
fn an_older_hash_exchange_keeps_its_mapping_through_an_upgrade_and_a_restore() {
    let mapping = |image: &MetadataImage| {
        let queue_of = |key: u32| {
            let (from, key) = (("/", ("spread", Origin::Publisher)), key.to_string());
            let routed = image
                .catalog
                .route(from, (&[&key], &Default::default()), usize::MAX);
            routed.unwrap()[0].definition.name.clone()
        };
        Vec::from_iter((0..40).map(queue_of))
    };
    let mut image = image_at(7);
    let hashing = Exchange {
        namespace: "/".into(),
        name: "spread".into(),
        kind: ExchangeKind::Hash,
        ..Exchange::default()
    };
    change(
        &mut image,
        CatalogChange::CreateExchange(ExchangeRecord::of(&hashing)),
    );
    let mut restored = image_at(8);
    for name in ["c", "a", "b"] {
        declare(&mut image, definition("/", name), Storage::Own);
        let mut bind = binding("/", "spread", Destination::Queue(name.to_owned()));
        bind.key = "1".to_owned();
        change(&mut image, CatalogChange::Bind(bind));
        run(
            &mut restored,
            Command::CreateTopic(TopicRecord::of(image.topic(name).unwrap())),
        );
    }
    let expected = mapping(&image);
    for part in backup::export(&image.catalog) {
        let part = Box::new(CatalogRecord::decode(&part[..]).unwrap());
        change(&mut restored, CatalogChange::Restore(part));
    }
    image.features.insert(METADATA_VERSION.to_owned(), 8);
    for image in [&image, &restored] {
        assert_eq!(mapping(&Snapshot::of(image).image()), expected);
    }
    assert_eq!(mapping(&restored), expected);
}
