//! Tests the group shard without a broker: requests in, responses and records out, with a simulated
//! clock.

mod offsets;
mod random;
mod scenario;
mod settings;

use super::classic::State;
use super::*;
use crate::{NewRecord, Write};
use bytes::Bytes;
use kafka_protocol::messages::{JoinGroupResponse, SyncGroupResponse};
use std::collections::BTreeMap;

const GROUP: &str = "g";

fn config() -> GroupConfig {
    GroupConfig {
        initial_rebalance_delay_ms: 3_000,
        session_timeout_min_ms: 1,
        session_timeout_max_ms: i32::MAX,
        max_size: 4,
        offsets_retention_ms: 1_000_000_000,
        retention_check_ms: 600_000,
        metadata_max_chars: 100,
        fixed: Arc::default(),
    }
}

/// The writes and responses of one uncommitted turn.
struct PendingTurn {
    writes: Vec<NewRecord>,
    responses: Vec<(Token, GroupResponse)>,
}

/// A shard, its log, and the turns that are not committed yet.
struct World {
    config: GroupConfig,
    shard: GroupShard,
    log: Vec<NewRecord>,
    in_flight: Vec<PendingTurn>,
    responses: BTreeMap<Token, GroupResponse>,
    next_token: u64,
    now_ms: i64,
    image: Arc<MetadataImage>,
}

impl World {
    fn new(config: GroupConfig) -> World {
        let mut world = World {
            shard: GroupShard::new(config.clone()),
            config,
            log: Vec::new(),
            in_flight: Vec::new(),
            responses: BTreeMap::new(),
            next_token: 0,
            now_ms: 1_000_000,
            image: Arc::default(),
        };
        world.turn(Shard::loaded);
        world
    }

    fn turn(&mut self, act: impl FnOnce(&mut GroupShard, &Turn, &mut Effects<GroupResponse>)) {
        let turn = Turn {
            leader_epoch: 1,
            now_ms: self.now_ms,
            clock_ms: self.now_ms,
            image: self.image.clone(),
            settings: Arc::default(),
        };
        let mut effects = Effects::default();
        act(&mut self.shard, &turn, &mut effects);
        let writes = effects.take_writes().into_iter().map(|w| match w {
            Write::Record(record) => record,
            other => panic!("groups write plain records only: {other:?}"),
        });
        self.in_flight.push(PendingTurn {
            writes: writes.collect(),
            responses: effects.take_responses(),
        });
    }

    /// Submits a request. The response arrives with a later [`World::commit`].
    fn submit(&mut self, request: Request) -> Token {
        let token = Token(self.next_token);
        self.next_token += 1;
        self.turn(|shard, turn, effects| shard.handle(turn, token, request, effects));
        token
    }

    /// Commits the first `turns` in-flight turns and releases their responses.
    fn commit(&mut self, turns: usize) {
        for pending in self.in_flight.drain(..turns.min(self.in_flight.len())) {
            self.log.extend(pending.writes);
            for (token, reply) in pending.responses {
                let previous = self.responses.insert(token, reply);
                assert!(previous.is_none(), "{token:?} got two responses");
            }
        }
    }

    fn commit_all(&mut self) {
        self.commit(usize::MAX);
    }

    /// Submits a request, commits everything, and returns the response if there is one.
    fn call(&mut self, request: Request) -> Option<GroupResponse> {
        let token = self.submit(request);
        self.commit_all();
        self.responses.remove(&token)
    }

    /// Advances the clock, firing each timer at its deadline.
    fn advance(&mut self, ms: i64) {
        let until = self.now_ms + ms;
        while let Some(at) = self.shard.next_deadline().filter(|at| *at <= until) {
            self.now_ms = self.now_ms.max(at);
            self.turn(Shard::tick);
        }
        self.now_ms = until;
    }

    fn replayed(&self) -> GroupShard {
        let mut shard = GroupShard::new(self.config.clone());
        for (offset, record) in self.log.iter().enumerate() {
            let record = Record {
                offset: offset as i64,
                timestamp_ms: 0,
                key: &record.key,
                value: record.value.as_deref(),
                transaction: None,
            };
            shard.replay(&record).expect("our own record");
        }
        shard
    }

    /// Fails over to another broker. Uncommitted writes and waiting requests are lost.
    fn fail_over(&mut self) {
        self.in_flight.clear();
        self.shard = self.replayed();
        self.turn(Shard::loaded);
    }

    fn group(&self) -> &ClassicGroup {
        match self.shard.groups.get(GROUP) {
            Some(Group::Classic(group)) => group,
            _ => panic!("no classic group"),
        }
    }

    fn state(&self) -> State {
        self.group().state
    }
}

fn join_request(member: &str, instance: Option<&str>) -> JoinRequest {
    JoinRequest {
        group: GROUP.to_owned(),
        member_id: member.to_owned(),
        new_member_id: format!("{}-new", instance.unwrap_or("m")),
        instance_id: instance.map(str::to_owned),
        version: 9,
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 20_000,
        protocol_type: "consumer".to_owned(),
        protocols: vec![("range".to_owned(), subscription("t"))],
        ..JoinRequest::default()
    }
}

/// A consumer's subscription to one topic.
fn subscription(topic: &str) -> Bytes {
    let mut bytes = vec![0, 0, 0, 0, 0, 1, 0, topic.len() as u8];
    bytes.extend(topic.as_bytes());
    bytes.extend([0xff; 4]);
    bytes.into()
}

fn sync_request(member: &str, generation: i32, all: &[(&str, &'static str)]) -> SyncRequest {
    SyncRequest {
        group: GROUP.to_owned(),
        member_id: member.to_owned(),
        generation,
        assignments: all
            .iter()
            .map(|(member, assignment)| ((*member).to_owned(), Bytes::from(*assignment)))
            .collect(),
        ..SyncRequest::default()
    }
}

fn commit_request(member: &str, generation: i32, offset: i64) -> CommitRequest {
    let offset = CommitOffset {
        offset,
        ..CommitOffset::default()
    };
    CommitRequest {
        group: GROUP.to_owned(),
        member_id: member.to_owned(),
        generation,
        version: 8,
        topics: vec![("t".to_owned(), vec![offset])],
        ..CommitRequest::default()
    }
}

fn joined(reply: Option<GroupResponse>) -> JoinGroupResponse {
    match reply {
        Some(GroupResponse::Join(response)) => response,
        other => panic!("no JoinGroup response: {other:?}"),
    }
}

fn synced(reply: Option<GroupResponse>) -> SyncGroupResponse {
    match reply {
        Some(GroupResponse::Sync(response)) => response,
        other => panic!("no SyncGroup response: {other:?}"),
    }
}

/// The outcome of a commit.
fn committed(reply: Option<GroupResponse>) -> Result<(), ResponseError> {
    match reply {
        Some(GroupResponse::Committed(Ok(topics))) => topics[0].1[0].1,
        Some(GroupResponse::Committed(Err(error))) => Err(error),
        other => panic!("no OffsetCommit response: {other:?}"),
    }
}

fn heartbeat(world: &mut World, member: &str, generation: i32) -> Result<(), ResponseError> {
    let reply = world.call(Request::Heartbeat {
        group: GROUP.to_owned(),
        member_id: member.to_owned(),
        instance_id: None,
        generation,
    });
    match reply {
        Some(GroupResponse::Done(result)) => result,
        other => panic!("no Heartbeat response: {other:?}"),
    }
}

fn fetch(world: &mut World) -> Option<i64> {
    let reply = world.call(Request::Fetch(FetchRequest {
        group: GROUP.to_owned(),
        topics: Some(vec![("t".to_owned(), vec![0])]),
        ..FetchRequest::default()
    }));
    match reply {
        Some(GroupResponse::Fetched(Ok(topics))) => {
            let committed = topics[0].1[0].committed.as_ref();
            committed.map(|c| c.offset)
        }
        other => panic!("no OffsetFetch response: {other:?}"),
    }
}

/// Forms a stable group with these member ids, and returns its generation.
fn form(world: &mut World, members: &[&str]) -> i32 {
    let mut tokens = Vec::new();
    for member in members {
        let mut request = join_request("", None);
        request.version = 3;
        request.new_member_id = (*member).to_owned();
        tokens.push(world.submit(Request::Join(request)));
    }
    while world.state() == State::PreparingRebalance {
        world.advance(1_000);
    }
    world.commit_all();
    let first = joined(world.responses.remove(&tokens[0]));
    let generation = first.generation_id;
    let mut order: Vec<&str> = members.to_vec();
    order.sort_by_key(|m| *m == &*first.leader);
    for member in order {
        let all: Vec<_> = members.iter().map(|m| (*m, "assigned")).collect();
        world.submit(Request::Sync(sync_request(member, generation, &all)));
    }
    world.commit_all();
    assert_eq!(world.state(), State::Stable);
    generation
}
