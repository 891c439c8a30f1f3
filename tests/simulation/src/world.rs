//! Shared by the simulations: hosts and their names, the options and report of a run, and the
//! observation of replicas.

use crate::entropy::Random;
use crate::history::{History, StoredBatch};
use crate::machine::Machine;
use crate::network::Links;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;
use tidelog_broker::Broker;
use tidelog_broker_cluster::health::Health;
use tidelog_broker_metadata::topic_name::TEMPORARY_QUEUES;
use tidelog_jepsen::run::amqp::QUEUES;
use tidelog_replication::{BrokerId, Node, Partition, Role};
use tidelog_storage::batch::{BatchHeader, for_each_record};
use turmoil::Sim;

/// The time allowed after healing for all requests to complete, and then again for the replicas to
/// converge.
pub const RECOVERY_LIMIT: Duration = Duration::from_secs(30);
pub const TICK: Duration = Duration::from_millis(1);
/// The host that runs the clients. Brokers are numbered from one.
pub const CLIENTS: usize = 0;
/// Exists in a data directory until its replicas are rebuilt.
pub const REBUILD_MARKER: &str = "journal.rebuild";
const CLIENTS_NAME: &str = "clients";

/// Set by the panic hook, because tokio catches a task's panic and continues.
pub static PANICKED: AtomicBool = AtomicBool::new(false);
/// The steps of the run so far, which show another thread that simulated time advances.
pub static STEPS: AtomicU64 = AtomicU64::new(0);

pub fn name(host: usize) -> String {
    match host {
        CLIENTS => CLIENTS_NAME.to_owned(),
        broker => format!("broker-{broker}"),
    }
}

/// The inverse of [`name`].
pub fn host_of(name: &str) -> Option<usize> {
    match name.strip_prefix("broker-") {
        Some(number) => number.parse().ok(),
        None => (name == CLIENTS_NAME).then_some(CLIENTS),
    }
}

/// The address at which other brokers reach a broker.
pub fn peer_address(broker: usize) -> String {
    format!("{}:9094", name(broker))
}

/// A broker's client address.
pub fn kafka_address(broker: usize) -> String {
    format!("{}:9092", name(broker))
}

pub fn id(broker: usize) -> BrokerId {
    BrokerId(broker as i32)
}

pub struct Options {
    pub seed: u64,
    pub dir: PathBuf,
    /// Whether the client history is also written to `dir`.
    pub keeps_history: bool,
    /// Whether every event is printed.
    pub show: bool,
    /// Whether disks report syncs before they complete.
    pub lying_disks: bool,
    /// The simulated time of one step. A message takes at least that long.
    pub tick: Duration,
}

/// The summary of a successful run.
#[derive(Debug, PartialEq, Eq)]
pub struct Report {
    pub fingerprint: u64,
    pub acknowledged: u64,
    pub simulated: Duration,
}

/// The simulated hosts of a run.
pub struct Hosts<'a> {
    pub sim: Sim<'a>,
    pub brokers: usize,
    pub links: Arc<Links>,
    pub machines: BTreeMap<usize, Arc<Machine>>,
}

/// A simulation without hosts.
pub fn sim<'a>(tick: Duration, random: &mut Random) -> Sim<'a> {
    turmoil::Builder::new()
        .rng_seed(random.next())
        .tick_duration(tick)
        .simulation_duration(Duration::from_secs(3600))
        .min_message_latency(Duration::ZERO)
        .max_message_latency(random.millis(1, 4))
        .tcp_capacity(1 << 14)
        .enable_random_order()
        .build()
}

pub fn machines(
    options: &Options,
    brokers: usize,
    links: &Arc<Links>,
) -> BTreeMap<usize, Arc<Machine>> {
    let machine = |broker| {
        let random = Random::new(options.seed, 100 + broker as u64);
        Machine::new(broker, links.clone(), random, options.lying_disks)
    };
    (1..=brokers).map(|b| (b, machine(b))).collect()
}

/// Does what a broker does when it detects that its journal is corrupt, which the `storage` tests
/// cover. Returns false if the broker has no journal yet.
pub fn lose_journal(data_dir: &Path) -> bool {
    if !data_dir.join("journal").exists() {
        return false;
    }
    std::fs::write(data_dir.join(REBUILD_MARKER), "").expect("the marker is written");
    std::fs::remove_dir_all(data_dir.join("journal")).expect("the journal is removed");
    true
}

/// Copies a directory tree. The order of the files is fixed, so that a seed replays.
pub fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir(to).expect("the directory is created");
    let entries = std::fs::read_dir(from).expect("the directory is read");
    let mut names = Vec::from_iter(entries.map(|entry| entry.expect("an entry").file_name()));
    names.sort();
    for name in names {
        let (from, to) = (from.join(&name), to.join(&name));
        match from.is_dir() {
            true => copy_dir(&from, &to),
            false => drop(std::fs::copy(&from, &to).expect("the file is copied")),
        }
    }
}

/// Why `/readyz` would fail. Empty if the broker is ready.
pub fn unready_reasons(broker: &Broker) -> Vec<String> {
    let reasons = Health::of(&broker.cluster).reasons.into_iter();
    reasons.map(|reason| reason.text).collect()
}

/// Checks a broker's current state against all earlier observations.
pub fn observe(history: &mut History, broker: usize, node: &Node) {
    observe_leaders(history, broker, node);
    for partition in node.partitions() {
        let group = partition.spec().group;
        let log = partition.log();
        if is_cleaned(&partition) {
            continue;
        }
        if let Some((from, end)) = history.record_log_end(group, id(broker), log.log_end_offset()) {
            for (offset, stored) in read(&partition, from.max(log.local_start_offset()), end) {
                history.record_batch(group, id(broker), offset, stored);
            }
        }
    }
}

/// The part of [`observe`] that reads no file.
pub fn observe_leaders(history: &mut History, broker: usize, node: &Node) {
    for partition in node.partitions() {
        if let Role::Leader { epoch, .. } = partition.role() {
            history.record_leader(partition.spec().group, epoch, id(broker));
        }
    }
}

/// Whether the cleaner may remove batches from the log, which each replica does independently.
pub fn is_cleaned(partition: &Partition) -> bool {
    let topic = &*partition.spec().topic;
    partition.log().is_compacted() || QUEUES.contains(&topic) || topic == TEMPORARY_QUEUES
}

/// A replica's local batches from `from` to `end`.
pub fn read(partition: &Partition, from: i64, end: i64) -> Vec<(i64, StoredBatch)> {
    let mut bytes = Vec::new();
    let mut next = from;
    while next < end {
        let read = partition.log().read(next, end, usize::MAX, true);
        let read = read.expect("the log can be read");
        bytes.extend(read.slices.concat());
        next = read.next_offset;
    }
    batches_of(&bytes)
}

/// Summarizes whole batches, each with its base offset.
pub fn batches_of(bytes: &[u8]) -> Vec<(i64, StoredBatch)> {
    let mut rest = bytes;
    let mut batches = Vec::new();
    while !rest.is_empty() {
        let header = BatchHeader::parse(rest).expect("a batch");
        let (batch, after) = rest.split_at(header.size_in_bytes());
        let mut value = 0;
        let key = |key: Option<&[u8]>| key.and_then(|k| k.try_into().ok()).map(u64::from_be_bytes);
        // For a batch that the client compressed, only the checksum is compared.
        let _ = for_each_record(batch, |record| {
            value = key(record.key).unwrap_or(0);
            false
        });
        let stored = StoredBatch {
            value,
            epoch: header.leader_epoch,
            records: header.record_count,
            // The CRC does not cover the offset and the epoch, which are compared separately.
            checksum: header.crc,
        };
        batches.push((header.base_offset, stored));
        rest = after;
    }
    batches
}
