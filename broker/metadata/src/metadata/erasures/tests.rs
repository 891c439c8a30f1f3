use super::*;
use crate::metadata::command::{
    Command, DeleteTopic, Envelope, RegisterBroker, Rejection, Replicas, Reply, Snapshot,
    TopicRecord,
};
use crate::metadata::image::MetadataImage;
use crate::metadata::state_machine::apply;
use crate::metadata::version::{FLOOR, METADATA_VERSION, NEWEST};
use crate::topic_name::KEYED_STATE;
use proptest::prelude::*;

const TOPIC: Uuid = Uuid::from_u128(7);
const ID: u64 = 99;

fn cluster() -> MetadataImage {
    let mut image = MetadataImage::default();
    for id in 1..=2 {
        let register = RegisterBroker {
            id,
            incarnation: Uuid::from_u128(id as u128).as_bytes().to_vec(),
            ..RegisterBroker::default()
        };
        apply(&mut image, Envelope::of(Command::RegisterBroker(register)));
    }
    image
        .features
        .insert(METADATA_VERSION.to_owned(), NEWEST as i16);
    for (name, id) in [("t", TOPIC), (KEYED_STATE, Uuid::from_u128(8))] {
        let record = TopicRecord {
            name: name.to_owned(),
            id: id.as_bytes().to_vec(),
            partitions: vec![Replicas {
                brokers: vec![1, 2],
                ..Replicas::default()
            }],
            ..TopicRecord::default()
        };
        apply(&mut image, Envelope::of(Command::CreateTopic(record)));
    }
    image
}

fn change(image: &mut MetadataImage, change: Change) -> Reply {
    let command = AlterErasures {
        change: Some(change),
    };
    apply(
        image,
        Envelope::of(Command::AlterErasures(Box::new(command))),
    )
}

fn order(image: &MetadataImage, id: u64) -> NewOrder {
    NewOrder {
        history: image.history_of(image.topic("t").expect("the topic")),
        order: Order {
            id,
            topic: "t".to_owned(),
            topic_id: TOPIC.as_bytes().to_vec(),
            parts: vec![Part::default()],
        },
    }
}

/// The steps 1 and 2 are those of the brokers, 3 is the leader's, 4 the keyed store's and 5 the standby's.
fn confirm(image: &mut MetadataImage, round: u32, step: i32) {
    let cluster_id = "standby".to_owned();
    let confirmation = Confirmation {
        id: ID,
        round,
        broker: (step <= 2).then_some(step),
        partitions: Vec::from_iter((step == 3).then_some(0)),
        has_retained: step == 4,
        keyed: None,
    };
    match step {
        5 => change(
            image,
            Change::Standby(StandbyReport {
                cluster_id,
                confirmed: vec![ID],
            }),
        ),
        _ => change(image, Change::Confirm(confirmation)),
    };
}

fn ordered() -> MetadataImage {
    let mut image = cluster();
    let new = order(&image, ID);
    assert_eq!(
        change(&mut image, Change::Order(new)).refusal(),
        Rejection::None
    );
    image
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]
    #[test]
    fn an_order_lasts_until_every_step_is_confirmed_in_both_rounds_and_then_by_the_standby(
        steps in prop::collection::vec((0..2_u32, 1..=5_i32), 0..120),
    ) {
        let mut image = ordered();
        confirm(&mut image, 0, 5);
        let (mut round, mut confirmed) = (0, BTreeSet::new());
        for (named, step) in steps {
            confirm(&mut image, named, step);
            if step < 5 && named == round {
                confirmed.insert(step);
            }
            if confirmed.len() == 4 || (round, step) == (2, 5) {
                (round, confirmed) = (round + 1, BTreeSet::new());
            }
            let found = image.erasures.find(ID).map(|it| it.confirmations.round);
            prop_assert_eq!(found, Some(round).filter(|it| *it <= 2));
            let stored = Snapshot::decode(&Snapshot::of(&image).encode_to_vec()[..]).unwrap();
            prop_assert_eq!(&stored.image().erasures, &image.erasures);
        }
    }
}

#[test]
fn brokers_confirm_again_when_the_keyed_store_has_records_to_erase() {
    let mut image = ordered();
    confirm(&mut image, 0, 1);
    let retained = Confirmation {
        id: ID,
        has_retained: true,
        keyed: Some(Part::default()),
        ..Confirmation::default()
    };
    change(&mut image, Change::Confirm(retained));
    confirm(&mut image, 0, 2);
    assert_eq!(image.erasures.pending[0].progress(&image).brokers, [1, 2]);
}

#[test]
fn the_brokers_still_confirm_after_the_deletion_of_the_topic() {
    let mut image = ordered();
    let id = TOPIC.as_bytes().to_vec();
    apply(
        &mut image,
        Envelope::of(Command::DeleteTopic(DeleteTopic { id })),
    );
    let progress = image.erasures.pending[0].progress(&image);
    assert_eq!(
        (progress.brokers, progress.partitions),
        (vec![1, 2], vec![])
    );
}

#[test]
fn an_order_is_refused_for_another_history_beyond_the_limit_and_at_an_older_level() {
    let mut image = cluster();
    let refusal = |image: &mut MetadataImage, id, shift| {
        let mut new = order(image, id);
        new.history ^= shift;
        change(image, Change::Order(new)).refusal()
    };
    assert_eq!(refusal(&mut image, 0, 1), Rejection::Policy);
    assert_eq!(refusal(&mut image, 0, 0), Rejection::None);
    let first = image.erasures.pending[0].clone();
    image.erasures.pending = Arc::new(vec![first; tidelog_proto_link::erasure::ORDERS_MAX]);
    assert_eq!(refusal(&mut image, 0, 0), Rejection::None, "a repetition");
    assert_eq!(refusal(&mut image, 1, 0), Rejection::Policy);
    image
        .features
        .insert(METADATA_VERSION.to_owned(), FLOOR as i16);
    assert_eq!(refusal(&mut image, 1, 0), Rejection::UnsupportedVersion);
}
