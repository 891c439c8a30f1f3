//! The brokers of both clusters, and the invariant that they are never both writable.

use crate::entropy::Random;
use crate::history::History;
use crate::machine::{Machine, MachineHost};
use crate::network::{Links, SimulatedConnector};
use crate::run;
use crate::world::{self, Hosts, Options, name, peer_address};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use tidelog_broker::config::{BrokerConfig, Source};
use tidelog_broker::{Broker, RunningBroker};
use tidelog_client::ClientConfig;
use tidelog_ops::link::{Mirror, MirrorState, Seal};
use tidelog_replication::host::Host;
use tidelog_replication::{Node, Partition};
use tidelog_storage::log::{LogMode, MirrorStatus};

pub type Site = [usize; 3];
pub const SOURCE: Site = [1, 2, 3];
pub const TARGET: Site = [4, 5, 6];
pub const TOPIC: &str = "orders";
pub const PARTITIONS: i32 = 3;

pub struct Sites {
    dir: PathBuf,
    links: Arc<Links>,
    machines: BTreeMap<usize, Arc<Machine>>,
    history: Mutex<History>,
    running: Mutex<BTreeMap<usize, Arc<Broker>>>,
    seen: Mutex<Seen>,
    /// The number of acknowledged records, once the clients have found them all.
    pub checked: Mutex<Option<u64>>,
}

/// The newest state that any broker has applied. A restarted broker begins with an older one.
#[derive(Debug, Default)]
struct Seen {
    mirrors: BTreeMap<Site, Mirror>,
    states: BTreeSet<i32>,
    promotions: BTreeSet<u64>,
    /// By partition, with the log end.
    logs: BTreeMap<(Site, i32), (MirrorStatus, i64)>,
}

fn site_of(broker: usize) -> Site {
    if SOURCE.contains(&broker) {
        SOURCE
    } else {
        TARGET
    }
}

fn replicas(broker: &Broker) -> impl Iterator<Item = Arc<Partition>> {
    broker
        .cluster
        .node
        .partitions()
        .into_iter()
        .filter(|p| p.spec().topic == TOPIC)
}

impl Sites {
    pub fn new(options: &Options, hosts: &Hosts<'_>) -> Arc<Sites> {
        Arc::new(Sites {
            dir: options.dir.clone(),
            links: hosts.links.clone(),
            machines: hosts.machines.clone(),
            history: Mutex::new(History::new(options.show)),
            running: Mutex::default(),
            seen: Mutex::default(),
            checked: Mutex::default(),
        })
    }

    pub fn client(&self, host: usize, site: Site) -> ClientConfig {
        let bootstrap = site
            .map(|broker| format!("{}:9092", name(broker)))
            .join(",");
        ClientConfig::new(&bootstrap)
            .with_connector(Arc::new(SimulatedConnector(self.links.clone(), host)))
    }

    /// Runs one broker until it is crashed.
    pub async fn run_broker(self: Arc<Self>, broker: usize) -> turmoil::Result {
        let seeds = site_of(broker).map(|b| format!("{b}@{}", peer_address(b)));
        let mut config = BrokerConfig::default();
        for (setting, value) in [
            ("broker.id", &*broker.to_string()),
            (
                "data.dir",
                &self.dir.join(broker.to_string()).to_string_lossy(),
            ),
            ("listeners", "0.0.0.0:9092"),
            ("advertised.listeners", &format!("{}:9092", name(broker))),
            ("peer.listener", "0.0.0.0:9094"),
            ("cluster.formation.enable", "true"),
            ("seed.brokers", &seeds.join(",")),
            ("journal.file.bytes", "1048576"),
            ("journal.direct.io", "false"),
            ("disk.reserve.bytes", "0"),
            ("default.replication.factor", "3"),
            ("offsets.topic.num.partitions", "2"),
            ("transaction.state.log.num.partitions", "1"),
            ("peer.suspicion.timeout.ms", "500"),
        ] {
            config.put(setting, value, Source::Set)?;
        }
        let host = Host::Simulated(Arc::new(MachineHost(self.machines[&broker].clone())));
        let mut running = RunningBroker::start_on(host, config).await?;
        let sources = [("source".to_owned(), self.client(broker, SOURCE))];
        let service = tidelog_link::Service::new(Arc::new(running.front_end()), sources.into());
        running
            .front_end()
            .run_link_service(service, tidelog_link::Service::run);
        self.running.lock().insert(broker, running.broker.clone());
        Err(running.failed().await.into())
    }

    pub fn controller(&self, site: Site) -> Option<usize> {
        let running = self.running.lock();
        let leader = site
            .iter()
            .find_map(|b| running.get(b)?.cluster.node.metadata_leader());
        leader.map(|id| id.0 as usize)
    }

    pub fn promotions(&self) -> usize {
        self.seen.lock().promotions.len()
    }

    pub fn has_reached(&self, state: MirrorState) -> bool {
        self.seen.lock().states.contains(&state.into())
    }

    pub fn seal(&self) -> Option<Seal> {
        self.seen.lock().mirrors.get(&SOURCE)?.seal.clone()
    }

    pub fn modes(&self, site: Site) -> Vec<LogMode> {
        let seen = self.seen.lock();
        seen.logs
            .iter()
            .filter(|(key, _)| key.0 == site)
            .map(|(_, log)| log.0.mode())
            .collect()
    }

    pub fn has_reached_the_seal(&self) -> bool {
        let logs = &self.seen.lock().logs;
        (0..PARTITIONS).all(|index| {
            let (source, end) = logs[&(SOURCE, index)];
            source.mode() == LogMode::Sealed
                && logs.get(&(TARGET, index)).is_some_and(|log| log.1 >= end)
        })
    }

    pub fn is_checked(&self) -> bool {
        self.checked.lock().is_some()
    }

    /// Whether all six replicas of each partition have the same bytes up to the source's end.
    pub fn has_equal_logs(&self) -> bool {
        let (running, seen) = (self.running.lock(), self.seen.lock());
        (0..PARTITIONS).all(|index| {
            let end = seen.logs[&(SOURCE, index)].1;
            let all = running.values().flat_map(|broker| replicas(broker));
            let complete =
                all.filter(|p| p.spec().partition == index && p.log().log_end_offset() >= end);
            let logs: Vec<_> = complete
                .map(|replica| world::read(&replica, 0, end))
                .collect();
            logs.len() == self.machines.len() && logs.iter().all(|log| *log == logs[0])
        })
    }
}

impl Seen {
    fn observe(&mut self, site: Site, broker: &Broker) {
        if let Some(mirror) = broker.cluster.metadata.load().mirrors.get(TOPIC)
            && self
                .mirrors
                .get(&site)
                .is_none_or(|known| known.version < mirror.version)
        {
            self.states.insert(mirror.state);
            self.promotions
                .extend(mirror.promotion.as_ref().map(|p| p.number));
            self.mirrors.insert(site, (**mirror).clone());
        }
        for replica in replicas(broker) {
            let (status, end) = (
                replica.log().mirror_status(),
                replica.log().log_end_offset(),
            );
            let known = self
                .logs
                .entry((site, replica.spec().partition))
                .or_insert((status, end));
            *known = (
                if status.version > known.0.version {
                    status
                } else {
                    known.0
                },
                end.max(known.1),
            );
        }
    }

    /// Once any partition of the target is writable, all of the source must be sealed and copied.
    fn has_two_writable_sides(&self) -> bool {
        let is_writable = |index| {
            self.logs
                .get(&(TARGET, index))
                .is_some_and(|log| log.0.mode() == LogMode::Writable)
        };
        let is_handed_over = |index| {
            let ((source, source_end), (target, end)) =
                (self.logs[&(SOURCE, index)], self.logs[&(TARGET, index)]);
            let copied_end = if is_writable(index) {
                target.copied_end
            } else {
                end
            };
            source.mode() == LogMode::Sealed && source_end == copied_end
        };
        (0..PARTITIONS).any(is_writable) && !(0..PARTITIONS).all(is_handed_over)
    }
}

impl run::Cluster for Sites {
    const HAS_CLIENTS: bool = true;

    fn history(&self) -> &Mutex<History> {
        &self.history
    }

    fn nodes(&self) -> BTreeMap<usize, Arc<Node>> {
        self.running
            .lock()
            .iter()
            .map(|(id, broker)| (*id, broker.cluster.node.clone()))
            .collect()
    }

    fn state(&self) -> String {
        format!("{:?}", self.seen.lock())
    }

    fn acknowledged(&self) -> u64 {
        self.checked.lock().unwrap_or(0)
    }

    fn on_crash(&self, broker: usize) {
        self.observe();
        self.running.lock().remove(&broker);
    }

    fn change_members(&self, _: &mut Random) {}

    /// The history of replicas does not apply, because the two clusters share their Raft group ids.
    fn observe(&self) {
        let (running, mut seen) = (self.running.lock(), self.seen.lock());
        for (id, broker) in running.iter() {
            seen.observe(site_of(*id), broker);
        }
        if seen.has_two_writable_sides() {
            self.history
                .lock()
                .fail(format!("both sides are writable: {seen:?}"));
        }
    }
}
