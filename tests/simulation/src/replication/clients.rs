//! Simulated clients. Each has a task on every broker, because a real client finds the leader
//! wherever it is.

use super::cluster::Cluster;
use crate::entropy::Random;
use crate::history::Outcome;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tidelog_replication::{GroupId, Node, Partition, ProposeError, Role};
use tidelog_storage::batch::{BatchBuilder, batch_crc};

/// Maximum batches in flight per producer. Brokers remember the last five.
const IN_FLIGHT_MAX: usize = 4;
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// Client state, which broker crashes do not affect.
pub struct Clients {
    /// One idempotent producer per partition.
    producers: BTreeMap<GroupId, Mutex<Producer>>,
    next_command: AtomicU64,
    stopped: AtomicBool,
    /// Acknowledgement counts by partition. Metadata commands are counted under group 0.
    acknowledged: Mutex<BTreeMap<GroupId, u64>>,
}

#[derive(Default)]
struct Producer {
    /// Unacknowledged batches, in sequence order.
    unacknowledged: VecDeque<Sent>,
    next_sequence: i32,
    /// The broker whose response the producer is waiting for.
    waits_for: Option<usize>,
}

#[derive(Clone)]
struct Sent {
    value: u64,
    sequence: i32,
    batch: Bytes,
}

impl Clients {
    pub fn new(groups: &[GroupId]) -> Clients {
        Clients {
            producers: groups.iter().map(|g| (*g, Mutex::default())).collect(),
            next_command: AtomicU64::new(1),
            stopped: AtomicBool::new(false),
            acknowledged: Mutex::default(),
        }
    }

    /// Stops sending new values. Unacknowledged values are still retried.
    pub fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
    }

    /// Handles a broker crash: producers that were waiting for the broker try another one.
    pub fn on_broker_crash(&self, broker: usize) {
        for producer in self.producers.values() {
            let mut producer = producer.lock();
            if producer.waits_for == Some(broker) {
                producer.waits_for = None;
            }
        }
    }

    pub fn acknowledged(&self) -> BTreeMap<GroupId, u64> {
        self.acknowledged.lock().clone()
    }

    /// Whether every producer's batches have all been acknowledged.
    pub fn are_done(&self) -> bool {
        let mut producers = self.producers.values();
        producers.all(|p| p.lock().unacknowledged.is_empty())
    }

    fn count(&self, group: GroupId) {
        *self.acknowledged.lock().entry(group).or_default() += 1;
    }
}

/// Starts the clients of a partition on the broker.
pub fn start(
    cluster: &Arc<Cluster>,
    partition: &Arc<Partition>,
    broker: usize,
    random: &mut Random,
) {
    let mut own = || Random::new(random.next(), 0);
    let (first, second) = (own(), own());
    tokio::spawn(produce(cluster.clone(), partition.clone(), broker, first));
    tokio::spawn(produce_once(cluster.clone(), partition.clone(), second));
}

fn leads(partition: &Partition) -> bool {
    matches!(partition.role(), Role::Leader { .. })
}

/// An idempotent producer, which retries each batch until it is acknowledged.
async fn produce(
    cluster: Arc<Cluster>,
    partition: Arc<Partition>,
    broker: usize,
    mut random: Random,
) {
    let group = partition.spec().group;
    let producer = &cluster.clients.producers[&group];
    loop {
        tokio::time::sleep(random.millis(1, 40)).await;
        let waits = producer.lock().waits_for.is_some();
        if waits || !leads(&partition) {
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        }
        let sent = fill(&cluster, group, broker, &mut random);
        let proposals: Vec<_> = sent
            .iter()
            .map(|s| partition.propose(s.batch.clone()))
            .collect();
        for (sent, proposal) in sent.iter().zip(proposals) {
            let response = proposal.await;
            if producer.lock().waits_for != Some(broker) {
                break;
            }
            match response {
                Ok(appended) => {
                    let offset = appended.base_offset;
                    let outcome = Outcome::Acknowledged { offset };
                    cluster
                        .history
                        .lock()
                        .record_outcome(group, sent.value, outcome);
                    cluster.clients.count(group);
                    producer
                        .lock()
                        .unacknowledged
                        .retain(|u| u.sequence != sent.sequence);
                }
                Err(error) => {
                    let event = format!("{}: retrying {}: {error}", group.0, sent.value);
                    cluster.history.lock().note(&event);
                    break;
                }
            }
        }
        let mut producer = producer.lock();
        if producer.waits_for == Some(broker) {
            producer.waits_for = None;
        }
    }
}

/// Returns the batches to send now: all unacknowledged ones and some new ones.
fn fill(cluster: &Cluster, group: GroupId, broker: usize, random: &mut Random) -> Vec<Sent> {
    let mut producer = cluster.clients.producers[&group].lock();
    producer.waits_for = Some(broker);
    let more = 1 + random.below(IN_FLIGHT_MAX);
    while producer.unacknowledged.len() < more && !cluster.clients.stopped.load(Ordering::Relaxed) {
        let value = cluster.history.lock().send(group);
        let (sequence, records) = (producer.next_sequence, 1 + random.below(3) as i32);
        producer.next_sequence += records;
        let id = group.0 as i64;
        let batch = batch(value, records, Some((id, sequence)), random);
        producer.unacknowledged.push_back(Sent {
            value,
            sequence,
            batch,
        });
    }
    producer.unacknowledged.iter().cloned().collect()
}

/// A non-idempotent producer, which sends each value once.
async fn produce_once(cluster: Arc<Cluster>, partition: Arc<Partition>, mut random: Random) {
    let group = partition.spec().group;
    loop {
        tokio::time::sleep(random.millis(1, 150)).await;
        if cluster.clients.stopped.load(Ordering::Relaxed) || !leads(&partition) {
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        }
        let value = cluster.history.lock().send(group);
        let records = 1 + random.below(3) as i32;
        let outcome = match partition
            .propose(batch(value, records, None, &mut random))
            .await
        {
            Ok(appended) => {
                cluster.clients.count(group);
                Outcome::Acknowledged {
                    offset: appended.base_offset,
                }
            }
            Err(ProposeError::NotLeader { .. } | ProposeError::Rejected(_)) => Outcome::Rejected,
            Err(_) => Outcome::Unknown,
        };
        cluster.history.lock().record_outcome(group, value, outcome);
    }
}

/// Proposes metadata commands through this broker.
pub async fn write_metadata(cluster: Arc<Cluster>, node: Arc<Node>, mut random: Random) {
    loop {
        tokio::time::sleep(random.millis(10, 400)).await;
        if cluster.clients.stopped.load(Ordering::Relaxed) {
            continue;
        }
        let command = cluster.clients.next_command.fetch_add(1, Ordering::Relaxed);
        let bytes = Bytes::copy_from_slice(&command.to_be_bytes());
        if node.propose_metadata(bytes, false).await.is_ok() {
            cluster.history.lock().metadata_acknowledged(command);
            cluster.clients.count(GroupId(0));
        }
    }
}

/// Builds a batch whose records have `value` as their key. `producer` is `(id, sequence)` for an
/// idempotent producer.
fn batch(value: u64, records: i32, producer: Option<(i64, i32)>, random: &mut Random) -> Bytes {
    let mut builder = BatchBuilder::new(0, 0, value as i64, None);
    for _ in 0..records {
        let bytes = match random.below(40) {
            0 => random.below(100 << 10),
            1..10 => random.below(4 << 10),
            _ => random.below(100),
        };
        builder.push(&value.to_be_bytes(), Some(&vec![value as u8; bytes]));
    }
    let mut bytes = builder.finish().to_vec();
    if let Some((id, sequence)) = producer {
        bytes[43..51].copy_from_slice(&id.to_be_bytes());
        bytes[51..53].copy_from_slice(&0_i16.to_be_bytes());
        bytes[53..57].copy_from_slice(&sequence.to_be_bytes());
        let crc = batch_crc(&bytes);
        bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    }
    bytes.into()
}
