//! Expires idempotent producers that have been inactive for `producer.id.expiration.ms`. That period
//! is shorter while the partition, or the broker of any of its replicas, is near its limit of states.
//! The leader decides by its own clock and writes a command to the partition's Raft log, so that all
//! replicas expire the same producers at the same log position. A replica that cannot apply that
//! command has no say, because nothing that the leader does would relieve it.

use super::steady_clock::SteadyClock;
use crate::producer_states::ProducerStates;
use crate::producer_states::policy::{self, Periods};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::rpc::{self, PeerCall, ProducerPressure};
use tidelog_replication::tasks;
use tidelog_replication::{GroupId, Partition, Role};
use tidelog_storage::log::ProducerExpiry;
use tidelog_values::backoff::Backoff;
use tidelog_values::clock::now_ms;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Maximum interval between checks. A partition or a follower can exceed its limit between two checks.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(5);

pub async fn run(cluster: Arc<Cluster>, states: Arc<ProducerStates>) {
    let mut task = ExpiryTask {
        cluster,
        states,
        clock: SteadyClock::new(Instant::now(), now_ms()),
        ticked: HashMap::new(),
        was_crowded: false,
        in_flight: JoinSet::new(),
    };
    // The first counts follow each other quickly, while the replicas are being opened.
    let mut pauses = Backoff::new(Duration::from_millis(250), MAX_CHECK_INTERVAL);
    loop {
        let tick = Duration::from_millis(task.periods().tick_ms(true).unsigned_abs());
        tokio::time::sleep(pauses.next_delay().min(tick)).await;
        let count = task.count_and_report();
        let full = task.expire();
        task.states.record_count(count, full);
        while task.in_flight.try_join_next().is_some() {}
    }
}

struct ExpiryTask {
    cluster: Arc<Cluster>,
    states: Arc<ProducerStates>,
    clock: SteadyClock,
    /// The time of each partition's last command, if that is recent.
    ticked: HashMap<GroupId, i64>,
    was_crowded: bool,
    /// Proposals and reports, each of which has a timeout.
    in_flight: JoinSet<bool>,
}

impl ExpiryTask {
    fn periods(&self) -> Periods {
        Periods {
            expiration_ms: self.cluster.settings().broker.producer_id_expiration_ms,
            retry_ms: self.cluster.config.fixed.producer_id_retry_period_ms,
        }
    }

    /// Counts the states of all replicas. Only their leaders can evict them, so all brokers learn of a
    /// pressure, and of its end.
    fn count_and_report(&mut self) -> u64 {
        let replicas = self.cluster.node.partitions();
        let count: u64 = replicas
            .iter()
            .map(|r| r.log().producer_count() as u64)
            .sum();
        let mut pressure = policy::pressure(count, self.states.limit, || {
            Vec::from_iter(replicas.iter().flat_map(|r| r.log().evictable_producers()))
        });
        if pressure.is_full {
            // The states of a replica that is stuck neither grow nor go, and must not block the others.
            let current = replicas.iter().filter(|r| r.is_caught_up());
            let count: u64 = current.map(|r| r.log().producer_count() as u64).sum();
            pressure.is_full = count >= self.states.limit;
        }
        self.states.record_report(self.cluster.id, pressure);
        if self.was_crowded || pressure.is_crowded {
            let mut peers = self.cluster.node.alive_brokers();
            peers.retain(|id| *id != self.cluster.id);
            for peer in peers {
                let cluster = self.cluster.clone();
                self.in_flight.spawn(tasks::erased(async move {
                    let call = PeerCall::ProducerPressure(pressure);
                    rpc::send(&cluster, peer, call, MAX_CHECK_INTERVAL)
                        .await
                        .is_ok()
                }));
            }
        }
        self.was_crowded = pressure.is_crowded;
        count
    }

    /// Proposes the commands that are due, and returns the partitions that must refuse new producers.
    fn expire(&mut self) -> BTreeSet<GroupId> {
        let (periods, now_ms) = (self.periods(), now_ms());
        let image = self.cluster.metadata.load_full();
        let is_trusted = self
            .clock
            .is_trusted(Instant::now(), now_ms, periods.expiration_ms);
        let recent = 0..periods.tick_ms(false);
        self.ticked.retain(|_, at| recent.contains(&(now_ms - *at)));
        let node = &self.cluster.node;
        let mut reports = self.states.reports();
        reports.retain(|id, report| {
            report.is_crowded && (*id == self.cluster.id || !node.disk_faults(*id).any())
        });
        let mut full = BTreeSet::new();
        for meta in image.topics.values().flat_map(|t| &t.partitions) {
            let Some(partition) = self.cluster.node.partition(meta.group) else {
                continue;
            };
            let has_report = meta.replicas.iter().any(|id| reports.contains_key(id));
            let in_sync = has_report.then(|| partition.in_sync_replicas());
            let of_brokers = in_sync.iter().flatten();
            let of_brokers = of_brokers.filter_map(|id| reports.get(id).copied());
            let pressure = of_brokers.fold(self.pressure_of(&partition), policy::strictest);
            let expiry = ProducerExpiry {
                now_ms,
                expiration_ms: periods.idle_max_ms(pressure, now_ms),
                keep_max: u64::MAX,
                corrects_future: is_trusted,
            };
            // The role comes last, so that thousands of unused partitions cost little.
            let is_leader = || matches!(partition.role(), Role::Leader { ready: true, .. });
            if pressure.is_full && is_leader() {
                full.insert(meta.group);
            }
            let tick_ms = periods.tick_ms(pressure.is_crowded);
            let may_tick = self
                .ticked
                .get(&meta.group)
                .is_none_or(|at| now_ms - *at >= tick_ms);
            if may_tick && partition.log().needs_expiry(&expiry) && is_leader() {
                self.ticked.insert(meta.group, now_ms);
                // Without a majority, the next tick retries.
                self.in_flight.spawn(tasks::erased(async move {
                    partition.propose_expiry(expiry).await.is_ok()
                }));
            }
        }
        full
    }

    fn pressure_of(&self, partition: &Partition) -> ProducerPressure {
        let limit = self.cluster.config.fixed.max_producer_ids_per_partition;
        let log = partition.log();
        policy::pressure(log.producer_count() as u64, limit, || {
            log.evictable_producers()
        })
    }
}
