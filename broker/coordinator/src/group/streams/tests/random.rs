//! Random event sequences for a group. At all times, no task is active twice or appears twice in
//! one state directory, and a replay gives the same state. Once the events stop, every task has
//! exactly one active owner.

use super::*;
use crate::group::modern::state::GroupState;
use crate::group::streams::tasks::TaskId;
use proptest::prelude::*;
use std::collections::BTreeMap;

#[derive(Debug, Clone)]
enum Event {
    /// A heartbeat. The response may be lost, and the client may be slow to apply it.
    Heartbeat {
        client: usize,
        lost: bool,
        applies: bool,
    },
    Leave {
        client: usize,
        permanently: bool,
    },
    /// The client exits without leaving, and another one replaces it.
    Die {
        client: usize,
    },
    /// The source topic is deleted or recreated with another size, and the internal topics are
    /// deleted.
    Source {
        partitions: usize,
    },
    AdvanceClock {
        ms: i64,
    },
    /// Another broker takes over.
    Replay,
}

const CLIENTS: usize = 5;

fn arb_event() -> impl Strategy<Value = Event> {
    let client = 0..CLIENTS;
    prop_oneof![
        12 => (client.clone(), prop::bool::weighted(0.15), prop::bool::weighted(0.7))
            .prop_map(|(client, lost, applies)| Event::Heartbeat { client, lost, applies }),
        1 => (client.clone(), any::<bool>())
            .prop_map(|(client, permanently)| Event::Leave { client, permanently }),
        1 => client.prop_map(|client| Event::Die { client }),
        1 => (0usize..5).prop_map(|partitions| Event::Source { partitions }),
        1 => (0i64..20_000).prop_map(|ms| Event::AdvanceClock { ms }),
        1 => Just(Event::Replay),
    ]
}

/// Three processes: two of them have two threads. The first two clients are static.
fn client(index: usize, incarnation: usize) -> Client {
    let mut client = Client::new(
        &format!("m{index}-{incarnation}"),
        &format!("p{}", index / 2),
    );
    client.instance = (index < 2).then(|| format!("i{index}"));
    client
}

fn check_exclusive(world: &World, clients: &[Client]) {
    let mut active: BTreeMap<&TaskId, &str> = BTreeMap::new();
    let mut owners: BTreeMap<(&str, &TaskId), &str> = BTreeMap::new();
    for client in clients {
        if !world.group.members.contains_key(&client.id) {
            continue;
        }
        for task in &client.owned.active {
            let before = active.insert(task, &client.id);
            assert_eq!(before, None, "{task:?} also runs at {}", client.id);
        }
        for task in client.owned.active.iter().chain(&client.owned.standby) {
            let before = owners.insert((&client.process, task), &client.id);
            assert_eq!(before, None, "{} has {task:?} too", client.id);
        }
    }
}

fn send_heartbeat(world: &mut World, client: &mut Client, lost: bool, applies: bool) {
    let reply = client.heartbeat(world, lost);
    if let Ok(reply) = reply {
        world.create_topics(&reply.missing);
        if applies && !lost {
            client.apply_assignment();
        }
    }
}

fn set_source(world: &mut World, partitions: usize) {
    for internal in ["words", "counts"] {
        world.set_topic(internal, 0);
    }
    world.set_topic("in", partitions);
}

fn run(events: Vec<Event>, settings: StreamsGroupSettings) {
    let mut world = World::new(3);
    let replicas = settings.standby_replicas;
    world.settings = settings;
    let mut clients: Vec<Client> = (0..CLIENTS).map(|i| client(i, 0)).collect();
    for (incarnation, event) in events.into_iter().enumerate() {
        match event {
            Event::Heartbeat {
                client,
                lost,
                applies,
            } => send_heartbeat(&mut world, &mut clients[client], lost, applies),
            Event::Leave {
                client: index,
                permanently,
            } => {
                let is_static = clients[index].instance.is_some();
                let epoch = if is_static && !permanently { -2 } else { -1 };
                let _ = clients[index].leave(&mut world, epoch);
                clients[index] = client(index, incarnation + 1);
            }
            Event::Die { client: index } => clients[index] = client(index, incarnation + 1),
            Event::Source { partitions } => set_source(&mut world, partitions),
            Event::AdvanceClock { ms } => world.advance_clock(ms),
            Event::Replay => {
                let mut group = world.replayed();
                world.turn.leader_epoch += 1;
                let (clock_ms, epoch) = (world.turn.clock_ms, world.turn.leader_epoch);
                group.start(clock_ms, epoch, &world.settings);
                world.group = group;
            }
        }
        check_exclusive(&world, &clients);
        assert_eq!(world.group.durable(), world.replayed().durable());
    }
    assert_eq!(world.group.durable(), world.compacted().durable());
    set_source(&mut world, 4);
    for _ in 0..30 {
        for client in &mut clients {
            send_heartbeat(&mut world, client, false, true);
        }
        check_exclusive(&world, &clients);
        let all_applied = clients.iter().all(|c| c.owned == c.assigned);
        // Dead members have expired, and fenced clients have joined again.
        let members = &world.group.members;
        let all_joined =
            members.len() == CLIENTS && clients.iter().all(|c| members.contains_key(&c.id));
        // A new coordinator assumes for a while that the topics are unchanged.
        let has_checked_topics = world.group.configured.is_some();
        let is_stable = world.group.state() == GroupState::Stable;
        if all_applied && all_joined && has_checked_topics && is_stable {
            break;
        }
        world.advance_clock(5_000);
    }
    assert_eq!(world.group.state(), GroupState::Stable);
    for (subtopology, copies) in [("0", 0), ("1", replicas.min(2))] {
        for partition in 0..4 {
            let subtopology = subtopology.to_owned();
            let task = TaskId {
                subtopology,
                partition,
            };
            let active = clients.iter().filter(|c| c.owned.active.contains(&task));
            assert_eq!(active.count(), 1, "{task:?}");
            let standby = clients.iter().filter(|c| c.owned.standby.contains(&task));
            assert_eq!(standby.count(), copies, "{task:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn random_events_preserve_the_invariants(
        events in prop::collection::vec(arb_event(), 0..70),
        assignment_interval_ms in prop::sample::select(vec![0, 0, 4_000]),
        initial_rebalance_delay_ms in prop::sample::select(vec![0, 3_000]),
        standby_replicas in 0usize..3,
    ) {
        run(events, StreamsGroupSettings {
            assignment_interval_ms,
            initial_rebalance_delay_ms,
            standby_replicas,
            ..StreamsGroupSettings::default()
        });
    }
}
