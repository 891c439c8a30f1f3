//! Random event sequences for a group. A replay always gives the same state. Once the events stop,
//! every member has partitions and every partition has a member.

use super::*;
use proptest::prelude::*;
use std::collections::BTreeSet;

#[derive(Debug, Clone)]
enum Event {
    /// A heartbeat, whose response may be lost.
    Heartbeat {
        client: usize,
        lost: bool,
    },
    Leave {
        client: usize,
    },
    /// The client exits without leaving, and another one replaces it.
    Die {
        client: usize,
    },
    /// The topic is deleted, or recreated with another size.
    Topic {
        partitions: usize,
    },
    Grow {
        by: usize,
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
        12 => (client.clone(), prop::bool::weighted(0.15))
            .prop_map(|(client, lost)| Event::Heartbeat { client, lost }),
        1 => client.clone().prop_map(|client| Event::Leave { client }),
        1 => client.prop_map(|client| Event::Die { client }),
        1 => (0usize..5).prop_map(|partitions| Event::Topic { partitions }),
        1 => (1usize..3).prop_map(|by| Event::Grow { by }),
        1 => (0i64..20_000).prop_map(|ms| Event::AdvanceClock { ms }),
        1 => Just(Event::Replay),
    ]
}

fn client(index: usize, incarnation: usize) -> Client {
    // The last one is subscribed to another topic as well.
    let topics = if index + 1 == CLIENTS {
        &["t", "u"][..]
    } else {
        &["t"]
    };
    Client::new(&format!("m{index}-{incarnation}"), topics)
}

fn run(events: Vec<Event>, assignment_interval_ms: i32) {
    let mut world = World::new(3);
    world.set_topic("u", 2);
    world.settings.assignment_interval_ms = assignment_interval_ms;
    let mut clients: Vec<Client> = (0..CLIENTS).map(|index| client(index, 0)).collect();
    for (incarnation, event) in events.into_iter().enumerate() {
        match event {
            Event::Heartbeat { client, lost } => {
                let _ = clients[client].send_heartbeat(&mut world, lost);
            }
            Event::Leave { client: index } => {
                let _ = world.send_heartbeat(&clients[index].heartbeat(-1));
                clients[index] = client(index, incarnation + 1);
            }
            Event::Die { client: index } => clients[index] = client(index, incarnation + 1),
            Event::Topic { partitions } => world.set_topic("t", partitions),
            Event::Grow { by } => {
                let size = world.turn.image.topic("t").map(|t| t.partitions.len());
                if let Some(size) = size {
                    world.grow("t", size + by);
                }
            }
            Event::AdvanceClock { ms } => world.advance_clock(ms),
            Event::Replay => {
                world.group = world.replayed();
                world.group.start(world.turn.clock_ms, &world.settings);
            }
        }
        assert_eq!(world.group.durable(), world.replayed().durable());
    }
    world.set_topic("t", 4);
    // Run until the dead members have expired and the others have their new assignments.
    for _ in 0..12 {
        for client in &mut clients {
            let _ = client.send_heartbeat(&mut world, false);
        }
        world.advance_clock(5_000);
    }
    assert_eq!(world.group.members.len(), CLIENTS);
    assert!(
        clients.iter().all(|client| client.count() > 0),
        "{clients:?}"
    );
    let read = clients.iter().flat_map(|client| &client.assigned);
    let read = read.flat_map(|(topic, partitions)| partitions.iter().map(|p| (*topic, *p)));
    assert_eq!(read.collect::<BTreeSet<_>>().len(), 4 + 2, "{clients:?}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn random_events_preserve_the_invariants(
        events in prop::collection::vec(arb_event(), 0..70),
        assignment_interval_ms in prop::sample::select(vec![0, 1_000, 4_000]),
    ) {
        run(events, assignment_interval_ms);
    }
}
