//! Checks share sessions against a simple model.

use super::*;
use proptest::prelude::*;
use uuid::Uuid;

const MAX: usize = 3;

#[derive(Debug, Clone)]
enum Step {
    Open {
        added: Vec<u8>,
    },
    /// `wrong_epoch`: whether the request uses an invalid epoch.
    Next {
        late: bool,
        added: Vec<u8>,
        forgotten: Vec<u8>,
    },
    Close,
    Disconnect,
}

fn any_step() -> impl Strategy<Value = Step> {
    let places = || prop::collection::vec(0..5_u8, 0..4);
    prop_oneof![
        places().prop_map(|added| Step::Open { added }),
        (prop::bool::weighted(0.2), places(), places()).prop_map(|(late, added, forgotten)| {
            Step::Next {
                late,
                added,
                forgotten,
            }
        }),
        (Just(false), places(), places()).prop_map(|(late, added, forgotten)| {
            Step::Next {
                late,
                added,
                forgotten,
            }
        }),
        Just(Step::Close),
        Just(Step::Disconnect),
    ]
}

fn places(of: &[u8]) -> Vec<Place> {
    of.iter()
        .map(|n| (Uuid::from_u128(u128::from(n / 2)), i32::from(n % 2)))
        .collect()
}

/// The expected session of one member.
#[derive(Debug, Clone)]
struct Known {
    epoch: i32,
    connection: usize,
    places: BTreeSet<Place>,
}

proptest! {
    #[test]
    fn each_request_gets_the_session_that_it_belongs_to(
        steps in prop::collection::vec((0..5_usize, 0..3_usize, any_step()), 1..60),
    ) {
        let sessions = Sessions::<u8>::default();
        let connections: Vec<Arc<u8>> = (0..3).map(Arc::new).collect();
        let mut model: HashMap<usize, Known> = HashMap::new();
        for (member, connection, step) in steps {
            let name = member.to_string();
            let asker = Asker { group: "g", member: &name, connection: &connections[connection] };
            match step {
                Step::Open { added } => {
                    let added = places(&added);
                    let opened = sessions.open(&asker, added.clone(), MAX);
                    if !model.contains_key(&member) && model.len() == MAX {
                        prop_assert_eq!(opened.err(), Some(SessionError::LimitReached));
                        continue;
                    }
                    prop_assert!(opened.is_ok());
                    let places = added.into_iter().collect();
                    model.insert(member, Known { epoch: 1, connection, places });
                }
                Step::Next { late, added, forgotten } => {
                    let (added, forgotten) = (places(&added), places(&forgotten));
                    let known = model.get_mut(&member);
                    let epoch = known.as_ref().map_or(1, |known| known.epoch) + i32::from(late);
                    let next = sessions.next(&asker, epoch, added.clone(), &forgotten);
                    let Some(known) = known else {
                        prop_assert_eq!(next.err(), Some(SessionError::NotFound));
                        continue;
                    };
                    if late {
                        prop_assert_eq!(next.err(), Some(SessionError::WrongEpoch));
                        continue;
                    }
                    known.epoch += 1;
                    known.connection = connection;
                    known.places.extend(added);
                    known.places.retain(|place| !forgotten.contains(place));
                    let all = next.map(|session| session.places()).unwrap_or_default();
                    let distinct: BTreeSet<Place> = all.iter().copied().collect();
                    prop_assert_eq!(all.len(), distinct.len());
                    prop_assert_eq!(&distinct, &known.places);
                }
                Step::Close => {
                    let last = sessions.next(&asker, LAST_EPOCH, Vec::new(), &[]);
                    prop_assert_eq!(last.is_ok(), model.remove(&member).is_some());
                    if let Ok(session) = last {
                        session.end();
                        sessions.forget(&session);
                    }
                }
                Step::Disconnect => {
                    let ended = sessions.end_of(&connections[connection]);
                    let mut names: Vec<_> = ended.iter().map(|s| s.member().to_string()).collect();
                    names.sort_unstable();
                    let its = |known: &Known| known.connection == connection;
                    let mut expected: Vec<_> = model.iter().filter(|(_, known)| its(known))
                        .map(|(member, _)| member.to_string()).collect();
                    expected.sort_unstable();
                    prop_assert_eq!(names, expected);
                    model.retain(|_, known| !its(known));
                    ended.iter().for_each(|session| sessions.forget(session));
                }
            }
            prop_assert_eq!(sessions.len(), model.len());
        }
    }
}

fn asker(connection: &Arc<u8>) -> Asker<'_, u8> {
    of("m", connection)
}

fn of<'a>(member: &'a str, connection: &'a Arc<u8>) -> Asker<'a, u8> {
    Asker {
        group: "g",
        member,
        connection,
    }
}

#[test]
fn a_session_that_was_replaced_is_over_and_leaves_the_next_one_alone() {
    let sessions = Sessions::<u8>::default();
    let (first, second) = (Arc::new(1), Arc::new(2));
    let before = sessions
        .open(&asker(&first), Vec::new(), 1)
        .expect("a free slot");
    let after = sessions
        .open(&asker(&second), Vec::new(), 1)
        .expect("replaces the previous session");
    assert!(before.is_over() && !after.is_over());
    assert!(Arc::ptr_eq(&before.hands, &after.hands));
    sessions.forget(&before);
    assert!(sessions.end_of(&first).is_empty());
    assert_eq!(sessions.len(), 1);
    assert_eq!(sessions.end_of(&second).len(), 1);
    let next = sessions.next(&asker(&second), 1, Vec::new(), &[]);
    assert_eq!(next.err(), Some(SessionError::NotFound));
}

#[test]
fn connections_that_broke_off_take_no_room() {
    let sessions = Sessions::<u8>::default();
    let (gone, here) = (Arc::new(1), Arc::new(2));
    assert!(sessions.open(&of("a", &gone), Vec::new(), 1).is_ok());
    let full = sessions.open(&of("b", &here), Vec::new(), 1);
    assert_eq!(full.err(), Some(SessionError::LimitReached));
    drop(gone);
    assert!(sessions.open(&of("b", &here), Vec::new(), 1).is_ok());
    assert_eq!(sessions.len(), 1);
}

#[test]
fn all_sessions_together_have_so_many_partitions_at_most() {
    let sessions = Sessions::<u8>::default();
    let connection = Arc::new(1);
    let asker = asker(&connection);
    let many = |count: usize| (0..count as i32).map(|index| (Uuid::nil(), index));
    let others = PLACES_MAX - 7;
    sessions.places.store(others, Ordering::Relaxed);
    let refused = sessions.open(&asker, many(8).collect(), 1);
    assert_eq!(refused.err(), Some(SessionError::LimitReached));
    assert!(sessions.open(&asker, many(7).collect(), 1).is_ok());
    // Partitions that the session already has do not count again.
    assert!(sessions.next(&asker, 1, many(5).collect(), &[]).is_ok());
    let one = vec![(Uuid::max(), 0)];
    let refused = sessions.next(&asker, 2, one.clone(), &[]);
    assert_eq!(refused.err(), Some(SessionError::LimitReached));
    let forgotten: Vec<Place> = many(5).collect();
    assert!(sessions.next(&asker, 2, Vec::new(), &forgotten).is_ok());
    assert!(sessions.next(&asker, 3, one, &[]).is_ok());
    let ended = sessions.end_of(&connection);
    ended.iter().for_each(|session| sessions.forget(session));
    drop(ended);
    assert_eq!(sessions.places.load(Ordering::Relaxed), others);
}

#[test]
fn partitions_take_turns_and_errors_are_news_once() {
    let sessions = Sessions::<u8>::default();
    let all = places(&[0, 1, 2]);
    let session = sessions
        .open(&asker(&Arc::new(1)), all.clone(), 1)
        .expect("a free slot");
    session.had_their_turn(&BTreeSet::from([all[0]]));
    assert_eq!(session.places(), [all[1], all[2], all[0]]);
    session.had_their_turn(&BTreeSet::from([all[1], all[0]]));
    assert_eq!(session.places(), [all[2], all[1], all[0]]);
    let hears = |failed: &[Place]| session.hears_of_failed(failed.iter().copied().collect());
    assert!(hears(&all[..1]) && !hears(&all[..1]) && hears(&all[..2]));
    assert!(
        !hears(&[]) && hears(&all[..1]),
        "the partition recovered in between"
    );
}

#[test]
fn epochs_begin_anew_without_those_that_mean_something() {
    assert_eq!([0, 1, i32::MAX].map(following), [1, 2, 1]);
}
