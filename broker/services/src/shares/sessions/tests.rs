//! Checks share sessions against a simple model.

use super::*;
use proptest::prelude::*;
use uuid::Uuid;

const MAX: usize = 3;

impl Owned for u8 {
    fn owner(&self) -> Option<Owner> {
        Some(Owner::User(self.to_string().into()))
    }
}

#[derive(Debug, Clone)]
enum Step {
    Open {
        added: Vec<u8>,
    },
    /// `wrong_epoch`: whether the request uses an invalid epoch.
    Next {
        wrong_epoch: bool,
        added: Vec<u8>,
        forgotten: Vec<u8>,
    },
    Close,
    Disconnect,
}

fn any_step() -> impl Strategy<Value = Step> {
    let partitions = || prop::collection::vec(0..5_u8, 0..4);
    prop_oneof![
        partitions().prop_map(|added| Step::Open { added }),
        (prop::bool::weighted(0.2), partitions(), partitions()).prop_map(
            |(wrong_epoch, added, forgotten)| {
                Step::Next {
                    wrong_epoch,
                    added,
                    forgotten,
                }
            }
        ),
        (Just(false), partitions(), partitions()).prop_map(|(wrong_epoch, added, forgotten)| {
            Step::Next {
                wrong_epoch,
                added,
                forgotten,
            }
        }),
        Just(Step::Close),
        Just(Step::Disconnect),
    ]
}

fn partitions(of: &[u8]) -> Vec<TopicIdPartition> {
    of.iter()
        .map(|n| (Uuid::from_u128(u128::from(n / 2)), i32::from(n % 2)))
        .collect()
}

/// The expected session of one member.
#[derive(Debug, Clone)]
struct Expected {
    epoch: i32,
    connection: usize,
    partitions: BTreeSet<TopicIdPartition>,
}

proptest! {
    #[test]
    fn each_request_gets_the_session_that_it_belongs_to(
        steps in prop::collection::vec((0..5_usize, 0..3_usize, any_step()), 1..60),
    ) {
        let sessions = Sessions::<u8>::default();
        let connections: Vec<Arc<u8>> = (0..3).map(Arc::new).collect();
        let mut model: HashMap<usize, Expected> = HashMap::new();
        for (member, connection, step) in steps {
            let name = member.to_string();
            let requester = Requester { group: "g", member: &name, connection: &connections[connection] };
            match step {
                Step::Open { added } => {
                    let added = partitions(&added);
                    let opened = sessions.open(&requester, added.clone(), MAX);
                    if !model.contains_key(&member) && model.len() == MAX {
                        prop_assert_eq!(opened.err(), Some(SessionError::LimitReached));
                        continue;
                    }
                    prop_assert!(opened.is_ok());
                    let partitions = added.into_iter().collect();
                    model.insert(member, Expected { epoch: 1, connection, partitions });
                }
                Step::Next { wrong_epoch, added, forgotten } => {
                    let (added, forgotten) = (partitions(&added), partitions(&forgotten));
                    let known = model.get_mut(&member);
                    let epoch = known.as_ref().map_or(1, |known| known.epoch) + i32::from(wrong_epoch);
                    let next = sessions.next(&requester, epoch, added.clone(), &forgotten);
                    let Some(known) = known else {
                        prop_assert_eq!(next.err(), Some(SessionError::NotFound));
                        continue;
                    };
                    if wrong_epoch {
                        prop_assert_eq!(next.err(), Some(SessionError::WrongEpoch));
                        continue;
                    }
                    known.epoch += 1;
                    known.connection = connection;
                    known.partitions.extend(added);
                    known.partitions.retain(|partition| !forgotten.contains(partition));
                    let all = next.map(|session| session.partitions()).unwrap_or_default();
                    let distinct: BTreeSet<TopicIdPartition> = all.iter().copied().collect();
                    prop_assert_eq!(all.len(), distinct.len());
                    prop_assert_eq!(&distinct, &known.partitions);
                }
                Step::Close => {
                    let last = sessions.next(&requester, LAST_EPOCH, Vec::new(), &[]);
                    prop_assert_eq!(last.is_ok(), model.remove(&member).is_some());
                    if let Ok(session) = last {
                        session.end();
                        sessions.remove(&session);
                    }
                }
                Step::Disconnect => {
                    let ended = sessions.end_for_connection(&connections[connection]);
                    let mut names: Vec<_> = ended.iter().map(|s| s.member().to_string()).collect();
                    names.sort_unstable();
                    let uses_connection = |known: &Expected| known.connection == connection;
                    let mut expected: Vec<_> = model.iter().filter(|(_, known)| uses_connection(known))
                        .map(|(member, _)| member.to_string()).collect();
                    expected.sort_unstable();
                    prop_assert_eq!(names, expected);
                    model.retain(|_, known| !uses_connection(known));
                    ended.iter().for_each(|session| sessions.remove(session));
                }
            }
            prop_assert_eq!(sessions.len(), model.len());
        }
    }
}

fn requester(connection: &Arc<u8>) -> Requester<'_, u8> {
    of("m", connection)
}

fn of<'a>(member: &'a str, connection: &'a Arc<u8>) -> Requester<'a, u8> {
    Requester {
        group: "g",
        member,
        connection,
    }
}

#[test]
fn a_replaced_session_ends_without_affecting_its_successor() {
    let sessions = Sessions::<u8>::default();
    let (first, second) = (Arc::new(1), Arc::new(2));
    let before = sessions
        .open(&requester(&first), Vec::new(), 1)
        .expect("a free slot");
    let after = sessions
        .open(&requester(&second), Vec::new(), 1)
        .expect("replaces the previous session");
    assert!(before.is_closed() && !after.is_closed());
    assert!(Arc::ptr_eq(&before.member_lock, &after.member_lock));
    sessions.remove(&before);
    assert!(sessions.end_for_connection(&first).is_empty());
    assert_eq!(sessions.len(), 1);
    assert_eq!(sessions.end_for_connection(&second).len(), 1);
    let next = sessions.next(&requester(&second), 1, Vec::new(), &[]);
    assert_eq!(next.err(), Some(SessionError::NotFound));
}

#[test]
fn dropped_connections_do_not_count_towards_the_limit() {
    let sessions = Sessions::<u8>::default();
    let (dropped, live) = (Arc::new(1), Arc::new(2));
    assert!(sessions.open(&of("a", &dropped), Vec::new(), 1).is_ok());
    let full = sessions.open(&of("b", &live), Vec::new(), 1);
    assert_eq!(full.err(), Some(SessionError::LimitReached));
    drop(dropped);
    assert!(sessions.open(&of("b", &live), Vec::new(), 1).is_ok());
    assert_eq!(sessions.len(), 1);
}

#[test]
fn partitions_are_limited_across_sessions() {
    let sessions = Sessions::<u8>::default();
    let connection = Arc::new(1);
    let requester = requester(&connection);
    let many = |count: usize| (0..count as i32).map(|index| (Uuid::nil(), index));
    let others = MAX_PARTITIONS - 7;
    sessions.partitions.store(others, Ordering::Relaxed);
    let rejected = sessions.open(&requester, many(8).collect(), 1);
    assert_eq!(rejected.err(), Some(SessionError::LimitReached));
    assert!(sessions.open(&requester, many(7).collect(), 1).is_ok());
    // Partitions that the session already has do not count again.
    assert!(sessions.next(&requester, 1, many(5).collect(), &[]).is_ok());
    let one = vec![(Uuid::max(), 0)];
    let rejected = sessions.next(&requester, 2, one.clone(), &[]);
    assert_eq!(rejected.err(), Some(SessionError::LimitReached));
    let forgotten: Vec<TopicIdPartition> = many(5).collect();
    assert!(sessions.next(&requester, 2, Vec::new(), &forgotten).is_ok());
    assert!(sessions.next(&requester, 3, one, &[]).is_ok());
    let ended = sessions.end_for_connection(&connection);
    ended.iter().for_each(|session| sessions.remove(session));
    drop(ended);
    assert_eq!(sessions.partitions.load(Ordering::Relaxed), others);
}

#[test]
fn partitions_rotate_and_errors_are_reported_once() {
    let sessions = Sessions::<u8>::default();
    let all = partitions(&[0, 1, 2]);
    let session = sessions
        .open(&requester(&Arc::new(1)), all.clone(), 1)
        .expect("a free slot");
    session.rotate(&BTreeSet::from([all[0]]));
    assert_eq!(session.partitions(), [all[1], all[2], all[0]]);
    session.rotate(&BTreeSet::from([all[1], all[0]]));
    assert_eq!(session.partitions(), [all[2], all[1], all[0]]);
    let report =
        |failed: &[TopicIdPartition]| session.report_failed(failed.iter().copied().collect());
    assert!(report(&all[..1]) && !report(&all[..1]) && report(&all[..2]));
    assert!(
        !report(&[]) && report(&all[..1]),
        "the partition recovered in between"
    );
}

#[test]
fn epochs_wrap_around_past_the_reserved_values() {
    assert_eq!([0, 1, i32::MAX].map(next_epoch), [1, 2, 1]);
}

#[test]
fn one_user_leaves_sessions_to_the_others() {
    let (sessions, users) = (Sessions::<u8>::default(), [1, 2].map(Arc::new));
    let opened = users.each_ref().map(|user| {
        let open = |number: &u32| {
            sessions
                .open(&of(&format!("{user}-{number}"), user), Vec::new(), 64)
                .is_ok()
        };
        (0..100).take_while(open).count()
    });
    assert_eq!(opened, [48, 3]);
}
