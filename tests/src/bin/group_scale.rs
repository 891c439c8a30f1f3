//! Measures how a cluster copes with many idle consumer group members.
//!
//! `group_scale BOOTSTRAP GROUPS MEMBERS PARTITIONS` forms GROUPS groups of MEMBERS members, whose
//! leaders assign PARTITIONS partitions. The members send heartbeats for a while, then one member
//! of each group is killed. Prints the duration of each phase in milliseconds.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;
use tidelog_tests::wire::Wire;

const SESSION_MS: i32 = 6_000;
const HEARTBEAT: Duration = Duration::from_millis(2_000);
const QUIET: Duration = Duration::from_secs(10);
const LIMIT: Duration = Duration::from_secs(120);
const RETRY: Duration = Duration::from_millis(50);
const TOPIC: &str = "spread";

/// The generation of each member of each group, or `None` while the member is not in a generation.
#[derive(Default)]
struct Generations {
    groups: HashMap<usize, Vec<Option<i32>>>,
    /// When a member of any group first learned of a rebalance.
    rebalance_seen_at: Option<Instant>,
}

type Shared = Arc<Mutex<Generations>>;

fn text(text: impl Into<String>) -> StrBytes {
    StrBytes::from_string(text.into())
}

struct Member {
    bootstrap: SocketAddr,
    group: usize,
    index: usize,
    partitions: usize,
    state: Shared,
    id: String,
}

impl Member {
    fn group_id(&self) -> GroupId {
        GroupId(text(format!("scale-{}", self.group)))
    }

    fn record_generation(&self, generation: Option<i32>) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if generation.is_none() {
            state.rebalance_seen_at.get_or_insert_with(Instant::now);
        }
        if let Some(member_generations) = state.groups.get_mut(&self.group) {
            member_generations[self.index] = generation;
        }
    }

    async fn run(mut self) {
        loop {
            if self.participate().await.is_err() {
                tokio::time::sleep(RETRY).await;
            }
        }
    }

    async fn connect(&self) -> Result<Wire> {
        let mut wire = Wire::connect(self.bootstrap).await?;
        let find = FindCoordinatorRequest::default()
            .with_coordinator_keys(vec![self.group_id().0.clone()]);
        let found = wire.call(&find, 4).await?;
        let found = found
            .coordinators
            .first()
            .context("no coordinator in the response")?;
        if found.error_code != 0 {
            bail!("no coordinator");
        }
        let address = format!("{}:{}", &*found.host, found.port);
        Wire::connect(address.parse()?).await
    }

    /// Joins the group and sends heartbeats until the connection or the coordinator is lost.
    async fn participate(&mut self) -> Result<()> {
        let mut wire = self.connect().await?;
        loop {
            let generation = self.join(&mut wire).await?;
            self.record_generation(Some(generation));
            loop {
                tokio::time::sleep(HEARTBEAT).await;
                let request = HeartbeatRequest::default()
                    .with_group_id(self.group_id())
                    .with_generation_id(generation)
                    .with_member_id(text(self.id.clone()));
                let code = wire.call(&request, 3).await?.error_code;
                if code == ResponseError::UnknownMemberId.code() {
                    self.id.clear();
                }
                if code != 0 {
                    self.record_generation(None);
                    break;
                }
            }
        }
    }

    async fn join(&mut self, wire: &mut Wire) -> Result<i32> {
        loop {
            let protocol = JoinGroupRequestProtocol::default()
                .with_name(text("range"))
                .with_metadata(subscription());
            let request = JoinGroupRequest::default()
                .with_group_id(self.group_id())
                .with_session_timeout_ms(SESSION_MS)
                .with_rebalance_timeout_ms(60_000)
                .with_member_id(text(self.id.clone()))
                .with_protocol_type(text("consumer"))
                .with_protocols(vec![protocol]);
            let joined = wire.call(&request, 5).await?;
            if joined.error_code == ResponseError::MemberIdRequired.code() {
                self.id = joined.member_id.to_string();
                continue;
            }
            if joined.error_code != 0 {
                self.id.clear();
                bail!("JoinGroup: {}", joined.error_code);
            }
            self.id = joined.member_id.to_string();
            let count = joined.members.len();
            let assignments = joined.members.into_iter().enumerate().map(|(i, m)| {
                let assigned = (i..self.partitions).step_by(count.max(1));
                SyncGroupRequestAssignment::default()
                    .with_member_id(m.member_id)
                    .with_assignment(assignment(assigned))
            });
            let request = SyncGroupRequest::default()
                .with_group_id(self.group_id())
                .with_generation_id(joined.generation_id)
                .with_member_id(text(self.id.clone()))
                .with_assignments(assignments.collect());
            let code = wire.call(&request, 3).await?.error_code;
            if code == 0 {
                return Ok(joined.generation_id);
            }
            if code == ResponseError::UnknownMemberId.code() {
                self.id.clear();
            }
        }
    }
}

/// Kafka's consumer formats, version 0.
fn subscription() -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_i16(0);
    bytes.put_i32(1);
    put_topic(&mut bytes);
    bytes.put_i32(-1);
    bytes.freeze()
}

fn assignment(partitions: impl ExactSizeIterator<Item = usize>) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_i16(0);
    bytes.put_i32(1);
    put_topic(&mut bytes);
    bytes.put_i32(partitions.len() as i32);
    for partition in partitions {
        bytes.put_i32(partition as i32);
    }
    bytes.put_i32(-1);
    bytes.freeze()
}

fn put_topic(bytes: &mut BytesMut) {
    bytes.put_i16(TOPIC.len() as i16);
    bytes.put_slice(TOPIC.as_bytes());
}

/// Waits until all live members of each group are in the same generation, greater than `above`.
async fn wait_until_stable(
    state: &Shared,
    above: i32,
    is_alive: impl Fn(usize) -> bool,
) -> Result<()> {
    let end = Instant::now() + LIMIT;
    loop {
        let done = {
            let state = state.lock().unwrap_or_else(PoisonError::into_inner);
            state.groups.values().all(|member_generations| {
                let alive: Vec<_> = (0..member_generations.len())
                    .filter(|p| is_alive(*p))
                    .collect();
                let first = alive.first().and_then(|p| member_generations[*p]);
                first.is_some_and(|g| g > above)
                    && alive.iter().all(|p| member_generations[*p] == first)
            })
        };
        if done {
            return Ok(());
        }
        if Instant::now() > end {
            bail!("the groups did not stabilize within {LIMIT:?}");
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

fn newest(state: &Shared) -> i32 {
    let state = state.lock().unwrap_or_else(PoisonError::into_inner);
    let generations = state.groups.values().flatten().flatten();
    generations.copied().max().unwrap_or(0)
}

#[tokio::main]
async fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [bootstrap, groups, members, partitions] = &arguments[..] else {
        bail!("group_scale BOOTSTRAP GROUPS MEMBERS PARTITIONS");
    };
    let (groups, members): (usize, usize) = (groups.parse()?, members.parse()?);
    let partitions: usize = partitions.parse()?;
    let brokers: Vec<SocketAddr> = bootstrap
        .split(',')
        .map(str::parse)
        .collect::<Result<_, _>>()?;
    let state: Shared = Arc::default();
    let started = Instant::now();
    let mut tasks = Vec::new();
    for group in 0..groups {
        let mut shared = state.lock().unwrap_or_else(PoisonError::into_inner);
        shared.groups.insert(group, vec![None; members]);
        drop(shared);
        for index in 0..members {
            let member = Member {
                bootstrap: brokers[(group + index) % brokers.len()],
                group,
                index,
                partitions,
                state: state.clone(),
                id: String::new(),
            };
            tasks.push((index, tokio::spawn(member.run())));
        }
    }
    wait_until_stable(&state, 0, |_| true).await?;
    println!("formed_ms {}", started.elapsed().as_millis());
    tokio::time::sleep(QUIET).await;
    wait_until_stable(&state, 0, |_| true).await?;
    println!("quiet_ms {}", QUIET.as_millis());
    let before = newest(&state);
    state
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .rebalance_seen_at = None;
    let killed = Instant::now();
    for (_, task) in tasks.iter().filter(|(index, _)| *index == 0) {
        task.abort();
    }
    // Different groups are in different generations, so a lower bound works only for a single
    // group.
    let above = if groups == 1 { before } else { 0 };
    let rebalance_seen_at = loop {
        let rebalance_seen_at = state
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .rebalance_seen_at;
        if let Some(rebalance_seen_at) = rebalance_seen_at {
            break rebalance_seen_at;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    };
    if groups > 1 {
        // The sessions of all killed members have expired by then.
        let noticed = Duration::from_millis(SESSION_MS as u64) + HEARTBEAT;
        tokio::time::sleep(noticed.saturating_sub(killed.elapsed())).await;
    }
    wait_until_stable(&state, above, |index| index != 0).await?;
    println!(
        "first_heard_after_kill_ms {}",
        (rebalance_seen_at - killed).as_millis()
    );
    println!("settled_after_kill_ms {}", killed.elapsed().as_millis());
    println!("rebalance_ms {}", rebalance_seen_at.elapsed().as_millis());
    Ok(())
}
