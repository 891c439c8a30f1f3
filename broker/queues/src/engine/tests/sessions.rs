//! Sessions, against a model with one lock for each key.

use super::*;
use tidelog_broker_cluster::rpc::{QueueReply, SessionAction, SessionCall};

fn call(
    leader: &mut Leader,
    action: SessionAction,
    lock: u64,
    value: Option<Vec<u8>>,
) -> QueueReply {
    let call = SessionCall {
        action: action.into(),
        lock,
        value: value.map(Into::into),
        lock_ms: LEASE_MS,
    };
    leader.iteration(|engine| engine.handle_session(&call))
}

#[derive(Debug, Default)]
struct Key {
    /// The last lock, and when it ends.
    lock: u64,
    until_ms: i64,
    unfinished: Vec<i64>,
    /// How many of `unfinished` the lock's holder has.
    leased: usize,
    state: Vec<u8>,
}

/// Runs the step with this number on the engine and on the model. `id` is unique.
fn step(leader: &mut Leader, keys: &mut [Key; 3], (number, name): (u8, u8), id: u64) {
    let now_ms = leader.now_ms;
    let free = (0..3u8).filter(|at| keys[*at as usize].until_ms <= now_ms);
    let next = free
        .filter_map(|at| Some((*keys[at as usize].unfinished.first()?, at)))
        .min();
    let name = next.filter(|_| number == 2).map_or(name, |(_, at)| at);
    let key = &mut keys[name as usize];
    let is_locked = key.until_ms > now_ms;
    match number {
        0 | 1 => {
            key.unfinished.push(leader.engine.source.0.len() as i64);
            leader.publish_keys(&[name]);
        }
        2 | 3 => {
            let reply = call(
                leader,
                SessionAction::Lock,
                id,
                (number == 3).then(|| vec![name]),
            );
            let succeeds = !is_locked && (number == 3 || next.is_some());
            assert_eq!(reply.values, Vec::from_iter(succeeds.then(|| vec![name])));
            if succeeds {
                (key.lock, key.until_ms, key.leased) = (id, now_ms + LEASE_MS as i64, 0);
                assert_eq!(
                    call(leader, SessionAction::Read, id, None).values[0],
                    key.state
                );
            }
        }
        4 if is_locked => {
            let end = key.unfinished.len().min(key.leased + 2);
            assert_eq!(
                leader.receive_up_to(2, key.lock, &[]),
                key.unfinished[key.leased..end]
            );
            key.leased = end;
        }
        5 if is_locked && key.leased > 0 => {
            key.leased -= 1;
            leader.iteration(|engine| engine.settle(key.unfinished.remove(0), Disposition::Accept));
        }
        6 => {
            for action in [SessionAction::SetState, SessionAction::Renew] {
                let reply = call(leader, action, key.lock, Some(vec![id as u8]));
                assert_eq!(reply.status() == QueueStatus::Ok, is_locked);
            }
            if is_locked {
                (key.state, key.until_ms) = (vec![id as u8], now_ms + LEASE_MS as i64);
            }
        }
        7 => {
            call(leader, SessionAction::Unlock, key.lock, None);
            key.until_ms = 0;
        }
        8 => leader.now_ms += 20,
        9 => leader.fail_over(),
        _ => {
            let received = leader.receive_up_to(1, 0, &[]).pop();
            assert_eq!(received, next.map(|(offset, _)| offset));
            leader.iteration(|engine| {
                engine.settle_all(&session_holder_prefix(0), Disposition::Unsent)
            });
        }
    }
}

proptest! {
    #[test]
    fn sessions_match_the_model(steps in proptest::collection::vec((0..11u8, 0..3u8), 1..100)) {
        let (mut leader, mut keys) = (Leader::ordered(), Default::default());
        for (id, choice) in (1..).zip(steps) {
            step(&mut leader, &mut keys, choice, id);
        }
    }
}

#[test]
fn a_receive_gets_several_messages_of_a_key_and_blocks_the_others() {
    let mut leader = Leader::ordered();
    leader.publish_keys(b"abaab");
    assert_eq!(leader.receive_up_to(2, 0, &[]), [0, 2]);
    leader.iteration(|engine| engine.settle(0, Disposition::Fail));
    assert_eq!(leader.receive_up_to(9, 0, &[]), [1, 4]);
    leader.iteration(|engine| engine.settle(2, Disposition::Accept));
    assert_eq!(leader.receive_up_to(9, 0, &[]), [0, 3]);
}

#[test]
fn the_states_of_a_partition_are_bounded_and_survive_a_seek() {
    let mut leader = Leader::ordered();
    let stored = (1..100).take_while(|lock| {
        call(
            &mut leader,
            SessionAction::Lock,
            *lock,
            Some(vec![*lock as u8]),
        );
        call(
            &mut leader,
            SessionAction::SetState,
            *lock,
            Some(vec![0; 256 << 10]),
        )
        .status()
            == QueueStatus::Ok
    });
    assert_eq!(stored.count(), 47);
    leader.publish_keys(&[1, 200]);
    leader.iteration(|engine| engine.seek(&ShareProgress::begin(0, 0)));
    assert_eq!(
        call(&mut leader, SessionAction::List, 0, None).values.len(),
        48 + 2
    );
    assert_eq!(leader.receive_up_to(9, 0, &[]), [1]);
}

#[test]
fn messages_without_a_key_hide_no_session() {
    let mut leader = Leader::ordered();
    (0..10_001).for_each(|_| leader.publish(&Message::default()));
    leader.publish_keys(b"a");
    assert_eq!(
        call(&mut leader, SessionAction::Lock, 1, None).status(),
        QueueStatus::Retry
    );
    assert_eq!(
        call(&mut leader, SessionAction::Lock, 1, None).values,
        ["a"]
    );
}
