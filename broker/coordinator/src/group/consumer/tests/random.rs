//! Random event sequences for a group. At all times, no partition has two owners and a replay gives
//! the same state. Once the events stop, every partition gets assigned.

use super::*;
use crate::group::modern::state::GroupState;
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
    Subscribe {
        client: usize,
        topics: Vec<usize>,
        regex: bool,
    },
    Topic {
        topic: usize,
        partitions: usize,
    },
    AdvanceClock {
        ms: i64,
    },
    /// Another broker takes over.
    Replay,
}

const TOPICS: [&str; 4] = ["a1", "a2", "b1", "b2"];
const CLIENTS: usize = 5;

fn arb_event() -> impl Strategy<Value = Event> {
    let client = 0..CLIENTS;
    prop_oneof![
        12 => (client.clone(), prop::bool::weighted(0.15), prop::bool::weighted(0.7))
            .prop_map(|(client, lost, applies)| Event::Heartbeat { client, lost, applies }),
        1 => (client.clone(), any::<bool>())
            .prop_map(|(client, permanently)| Event::Leave { client, permanently }),
        2 => (client, prop::collection::vec(0usize..4, 0..4), any::<bool>())
            .prop_map(|(client, topics, regex)| Event::Subscribe { client, topics, regex }),
        1 => (0usize..4, 0usize..5).prop_map(|(topic, partitions)| Event::Topic { topic, partitions }),
        1 => (0i64..20_000).prop_map(|ms| Event::AdvanceClock { ms }),
        1 => Just(Event::Replay),
    ]
}

fn client(index: usize, incarnation: usize) -> Client {
    let mut client = Client::new(&format!("m{index}-{incarnation}"), &["a1", "b1"]);
    // Two of them are static.
    client.instance = (index < 2).then(|| format!("i{index}"));
    client
}

/// Among the clients that are not fenced, no two own the same partition.
fn check_exclusive(world: &World, clients: &[Client]) {
    let mut owners: BTreeMap<(Uuid, i32), &str> = BTreeMap::new();
    for client in clients {
        if !world.group.members.contains_key(&client.id) {
            continue;
        }
        for (topic, partitions) in &client.owned {
            for partition in partitions {
                let before = owners.insert((*topic, *partition), &client.id);
                assert_eq!(before, None, "{topic}-{partition} is also {}'s", client.id);
            }
        }
    }
}

fn send_heartbeat(world: &mut World, client: &mut Client, lost: bool, applies: bool) {
    match world.send(&client.request()) {
        Err(_) => client.reset(),
        Ok(_) if lost => {}
        Ok(response) => {
            client.receive(&response);
            if applies {
                client.apply_assignment();
            }
        }
    }
}

fn run(events: Vec<Event>, assignment_interval_ms: i32) {
    let mut world = World::new(&[("a1", 3), ("a2", 2), ("b1", 4)]);
    world.settings.assignment_interval_ms = assignment_interval_ms;
    let mut clients: Vec<Client> = (0..CLIENTS).map(|i| client(i, 0)).collect();
    for (incarnation, event) in events.into_iter().enumerate() {
        match event {
            Event::Heartbeat {
                client,
                lost,
                applies,
            } => {
                send_heartbeat(&mut world, &mut clients[client], lost, applies);
            }
            Event::Leave {
                client: index,
                permanently,
            } => {
                let is_static = clients[index].instance.is_some();
                let epoch = if is_static && !permanently { -2 } else { -1 };
                let _ = clients[index].leave(&mut world, epoch);
                clients[index] = client(index, incarnation + 1);
            }
            Event::Subscribe {
                client,
                topics,
                regex,
            } => {
                let client = &mut clients[client];
                client.topics = topics.into_iter().map(|t| TOPICS[t].to_owned()).collect();
                client.regex = Some(if regex { "b.*" } else { "" }.to_owned());
            }
            // Topics grow, or are deleted and recreated.
            Event::Topic { topic, partitions } => {
                let now = world
                    .turn
                    .image
                    .topic(TOPICS[topic])
                    .map_or(0, |t| t.partitions.len());
                if partitions == 0 || partitions > now {
                    world.set_topic(TOPICS[topic], partitions);
                }
            }
            Event::AdvanceClock { ms } => world.advance_clock(ms),
            Event::Replay => {
                let mut group = world.replayed();
                group.start_timers(world.turn.clock_ms, &world.settings);
                world.group = group;
            }
        }
        check_exclusive(&world, &clients);
        assert_same(&world.group, &world.replayed());
    }
    assert_same(&world.group, &world.compacted());
    for _ in 0..12 {
        for client in &mut clients {
            send_heartbeat(&mut world, client, false, true);
        }
        world.advance_clock(5_000);
        check_exclusive(&world, &clients);
    }
    assert_eq!(world.group.state(), GroupState::Stable);
    for name in TOPICS {
        let Some(topic) = world.turn.image.topic(name) else {
            continue;
        };
        let owned: usize = clients
            .iter()
            .filter_map(|c| c.owned.get(&topic.id))
            .map(|p| p.len())
            .sum();
        let is_subscribed = world.group.is_subscribed_to(name);
        assert_eq!(
            owned,
            if is_subscribed {
                topic.partitions.len()
            } else {
                0
            },
            "{name}"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn random_events_preserve_the_invariants(
        events in prop::collection::vec(arb_event(), 0..70),
        interval_ms in prop::sample::select(vec![0, 0, 4_000]),
    ) {
        run(events, interval_ms);
    }
}
