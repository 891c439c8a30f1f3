//! Builds a broker from its parts.

use arc_swap::ArcSwap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use tidelog_broker_cluster::audit::Audit;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::cluster::LiveSettings;
use tidelog_broker_cluster::cluster::catch_up;
use tidelog_broker_cluster::connections::OpenConnections;
use tidelog_broker_cluster::connections::pool::Pool;
use tidelog_broker_cluster::controller::changes::ProducerIds;
use tidelog_broker_cluster::data_dir::DataDir;
use tidelog_broker_cluster::formation::Formation;
use tidelog_broker_cluster::listeners::admission::Limits;
use tidelog_broker_cluster::listeners::tls::{Tls, TlsError};
use tidelog_broker_cluster::quotas::QuotaTracker;
use tidelog_broker_cluster::remote::RemoteStorage;
use tidelog_broker_cluster::security::Authorizer;
use tidelog_broker_cluster::security::sasl::Passwords;
use tidelog_broker_cluster::start_error::StartError;
use tidelog_broker_cluster::{budget, memory};
use tidelog_broker_coordinator::Coordinator;
use tidelog_broker_coordinator::group::{GroupConfig, GroupShard};
use tidelog_broker_coordinator::keyed::KeyedCoordinator;
use tidelog_broker_coordinator::transaction::verify::Verifier;
use tidelog_broker_coordinator::transaction::{TransactionConfig, TransactionShard, markers};
use tidelog_broker_metadata::config::{Address, BrokerConfig};
use tidelog_broker_metadata::metadata::state_machine::{Hooks, StateMachine};
use tidelog_broker_metadata::metadata::version::{FLOOR, NEWEST};
use tidelog_broker_metadata::metadata::{MetadataImage, history};
use tidelog_broker_metadata::topic_name::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use tidelog_broker_queues::QueueManager;
use tidelog_broker_queues::topic_logs::TopicLogs;
use tidelog_broker_services::broker::Broker;
use tidelog_broker_services::housekeeping::balance;
use tidelog_broker_services::housekeeping::cleaner::CleanerStatus;
use tidelog_broker_services::metrics::Metrics;
use tidelog_broker_services::produce::Appender;
use tidelog_broker_services::producer_states::ProducerStates;
use tidelog_broker_services::recovery;
use tidelog_broker_services::scrub::Scrubber;
use tidelog_broker_services::shares::Shares;
use tidelog_broker_services::stats::{Collector, Stats};
use tidelog_broker_services::telemetry::Telemetry;
use tidelog_broker_services::traces::Traces;
use tidelog_broker_services::usage::recorder::Recorder;
use tidelog_remote::ObjectStore;
use tidelog_replication::host::Host;
use tidelog_replication::{Node, NodeConfig, PeerAddress, PeerTls};
use tidelog_storage::log::RecentCache;
use tokio::sync::watch;

use tidelog_broker_cluster::listeners::authentication::SaslListener;
use tidelog_broker_cluster::listeners::listener::Bound;
use tidelog_broker_metadata::config::Service;
use tidelog_broker_metadata::config::collector::CollectorSettings;
use tidelog_broker_queues::RepublishJob;
use tidelog_replication::tasks::Tasks;
use tokio::sync::mpsc::UnboundedReceiver;

/// The parts that exist before the broker contacts its peers. No setting may fail a start after that,
/// because the peers then count it as a later state of the data directory.
pub struct Parts {
    config: Arc<BrokerConfig>,
    tasks: Tasks,
    tls: Vec<Arc<Tls>>,
    peer_tls: Option<PeerTls>,
    sasl_listeners: Vec<Arc<SaslListener>>,
    collector: Option<CollectorSettings>,
    data_dir: Arc<DataDir>,
    audit: Arc<Audit>,
    access: Arc<Authorizer>,
    quotas: Arc<QuotaTracker>,
    connections: Arc<OpenConnections>,
}

impl Parts {
    pub fn new(
        config: &Arc<BrokerConfig>,
        tasks: &Tasks,
        listeners: &[Bound],
        adapters: &[(Service, Bound)],
    ) -> Result<Parts, StartError> {
        let (ports_tls, peer_tls) = internal_tls(config)?;
        let mut named: Vec<&Bound> = listeners.iter().collect();
        for (_, bound) in adapters {
            if named.iter().all(|l| l.listener.name != bound.listener.name) {
                named.push(bound);
            }
        }
        let tls = named.iter().filter_map(|l| l.tls.clone());
        let mut tls: Vec<Arc<Tls>> = tls.chain(ports_tls).collect();
        for optional in adapters.iter().flat_map(|(_, bound)| &bound.optional_tls) {
            if !tls.iter().any(|other| Arc::ptr_eq(other, optional)) {
                tls.push(optional.clone());
            }
        }
        let sasl_listeners = named.iter().filter_map(|l| l.listener.sasl.clone());
        let collector = config.collector().map_err(|(_, reason)| reason);
        let access = Arc::new(Authorizer::of(config));
        Ok(Parts {
            config: config.clone(),
            tasks: tasks.clone(),
            tls,
            peer_tls,
            sasl_listeners: sasl_listeners.collect(),
            collector: collector.map_err(StartError::InvalidConfig)?,
            data_dir: Arc::new(DataDir::open(config)?),
            audit: Arc::new(Audit::of(config).map_err(StartError::InvalidConfig)?),
            quotas: QuotaTracker::of(config, access.clone()),
            connections: Arc::new(OpenConnections::new(access.clone())),
            access,
        })
    }

    /// Opens the journal and the metadata, and connects to the peers.
    pub async fn start_cluster(
        &self,
        host: Host,
        store: Option<Arc<dyn ObjectStore>>,
    ) -> Result<Arc<Cluster>, StartError> {
        let (config, data_dir) = (&self.config, self.data_dir.clone());
        let metadata = Arc::new(ArcSwap::from_pointee(MetadataImage::default()));
        let (changed, changes) = watch::channel(0);
        let versioned_dir = data_dir.clone();
        let settings = Arc::new(LiveSettings::new(config.clone()));
        let observers = (settings.clone(), self.access.clone(), self.quotas.clone());
        let revoked = self.connections.clone();
        let audit = self.audit.clone();
        let hooks = Hooks {
            persist_version: Box::new(move |version| {
                versioned_dir
                    .raise_format(version)
                    .map_err(|e| e.to_string())
            }),
            on_image: Box::new(move |image| {
                observers.0.update(image);
                audit.on_metadata_update(image, observers.0.load().broker.audit_topic_enable);
                observers.1.on_metadata_update(image);
                observers.2.on_metadata_update(image);
                revoked.on_metadata_update(image);
            }),
            failed: self.tasks.failure().clone(),
        };
        let machine = StateMachine::new(metadata.clone(), changed, hooks);
        let node_config = node_config(config, &data_dir, self.peer_tls.clone());
        let order = recovery::audit::AuditedOrder::find(config, &self.audit);
        let node = Node::start_on(host, node_config, Box::new(machine)).await;
        if let Some(order) = order {
            order.conclude(node.as_deref());
        }
        let node = node?;
        Ok(Arc::new(Cluster {
            tasks: self.tasks.clone(),
            id: config.broker_id(),
            config: config.clone(),
            settings,
            remote: store
                .map(|store| RemoteStorage::new(store, config, &node, &metadata, data_dir.path())),
            node,
            recent_batches: RecentCache::new(memory::recent_bytes()),
            metadata: metadata.clone(),
            opened_index: AtomicU64::new(0),
            metadata_changes: changes,
            applied_everywhere: AtomicU64::new(0),
            voters_index: AtomicU64::new(0),
            downtimes: Default::default(),
            broker_session: tokio::sync::Mutex::default(),
            catch_up: catch_up::StartupCatchUp::default(),
            trust_problems: Vec::new().into(),
            token_validators: (self.sasl_listeners.iter())
                .filter_map(|sasl| Some((sasl.listener.clone(), sasl.bearers.clone()?)))
                .collect(),
            admission_refusal: Default::default(),
            shedding: Default::default(),
            recovery: Default::default(),
            hiding: Default::default(),
            tenant_bytes: Default::default(),
            schema_registry: OnceLock::new(),
            rest_api: OnceLock::new(),
            link_service: OnceLock::new(),
            data_dir,
        }))
    }

    /// Also returns the jobs that the queues give to the messaging core.
    pub fn into_broker(
        self,
        cluster: Arc<Cluster>,
    ) -> (Arc<Broker>, UnboundedReceiver<RepublishJob>) {
        let config = &self.config;
        let group_config = GroupConfig::of(config);
        let groups = Coordinator::new(CONSUMER_OFFSETS, &cluster, move |_| {
            GroupShard::new(group_config.clone())
        });
        let transaction_config = TransactionConfig::of(config);
        let transactions = Coordinator::new(TRANSACTION_STATE, &cluster, move |_| {
            TransactionShard::new(transaction_config)
        });
        let budget = budget::new(config, self.quotas.clone());
        let own_account = budget.open(tidelog_budget::Owner::Brokers, budget::FORWARDING);
        let metrics = Arc::new(Metrics::new());
        let counted = metrics.clone();
        let count_discards = Box::new(move |discards| counted.messaging.count_discards(discards));
        let (queues, republish_jobs) =
            QueueManager::new(&cluster, count_discards, own_account.clone());
        let shares = Shares::new(&cluster, &groups, &queues);
        let balancer = Arc::new(balance::Balancer::new(cluster.clone()));
        let producers = Arc::new(ProducerStates::new(memory::producer_states(config)));
        let verifier = Arc::<Verifier>::default();
        let adapter_connections = Arc::default();
        let usage = Recorder::new(&cluster, &metrics, &self.connections, &adapter_connections);
        let broker = Arc::new(Broker {
            messaging: OnceLock::new(),
            amqp_steps: OnceLock::new(),
            render_metrics: crate::exposition::page::render,
            cluster: cluster.clone(),
            telemetry: Arc::new(Telemetry::new(config, cluster.metadata.clone())),
            traces: self
                .collector
                .map(|to| Traces::start(to, cluster.id, &self.tasks)),
            stats: Arc::new(Collector {
                cluster: cluster.clone(),
                groups: groups.clone(),
                shares: shares.clone(),
                balancer: balancer.clone(),
                producers: producers.clone(),
                counts: metrics.counters.clone(),
                budget: budget.clone(),
                tls: self.tls.clone(),
                history: Stats::default(),
            }),
            metrics: metrics.clone(),
            appender: Arc::new(Appender {
                cluster: cluster.clone(),
                metrics,
                shares: shares.clone(),
                producers,
                verifier: verifier.clone(),
                transactions: transactions.clone(),
            }),
            markers: Arc::new(markers::MarkerWriter {
                verifier,
                cluster: cluster.clone(),
                groups: groups.clone(),
                transactions: transactions.clone(),
            }),
            balancer,
            cleaner: Arc::new(CleanerStatus::default()),
            limits: Arc::<Limits>::default(),
            frames: Arc::new(Pool::new(budget::queued_bytes(config, &budget))),
            budget: budget.clone(),
            own_account,
            connections: self.connections,
            adapter_connections,
            usage,
            producer_ids: ProducerIds::default(),
            groups,
            transactions,
            shares,
            queues,
            keyed: KeyedCoordinator::new(&cluster),
            scrubber: Arc::new(Scrubber::new(&cluster)),
            topic_logs: TopicLogs::default(),
            quotas: self.quotas,
            access: self.access,
            audit: self.audit,
            tls: self.tls,
            sasl_listeners: self.sasl_listeners,
            passwords: Passwords::default(),
        });
        (broker, republish_jobs)
    }
}

/// The TLS contexts of the peer and HTTP listeners, and the TLS settings for peer connections.
fn internal_tls(config: &BrokerConfig) -> Result<(Vec<Arc<Tls>>, Option<PeerTls>), StartError> {
    let rejected = |error: TlsError| StartError::InvalidConfig(error.to_string());
    let (peers, peer_tls) = Tls::for_peers(config).map_err(rejected)?.unzip();
    let http = config.fixed.http_tls.then(|| Tls::for_http(config));
    let http = http.transpose().map_err(rejected)?;
    let peer = config.fixed.peer_listener.parse::<Address>();
    let is_unsecured = peer_tls.as_ref().is_none_or(|tls| tls.accepts_plaintext);
    if is_unsecured && peer.is_ok_and(|address| !address.is_loopback()) {
        tracing::warn!(
            "peer.listener {} is unauthenticated, so any host that reaches it can act as a \
             broker: restrict it to a trusted network, or set peer.tls to require",
            config.fixed.peer_listener
        );
    }
    let all = peers.into_iter().chain(http).map(Arc::new);
    Ok((all.collect(), peer_tls))
}

fn node_config(config: &BrokerConfig, data_dir: &DataDir, tls: Option<PeerTls>) -> NodeConfig {
    let fixed = &config.fixed;
    let formation = Formation::of(config);
    let mut seeds = config.seeds();
    if seeds.is_empty() {
        seeds.push(PeerAddress {
            broker: config.broker_id(),
            address: fixed.peer_listener.clone(),
        });
    }
    NodeConfig {
        broker: config.broker_id(),
        incarnation: data_dir.incarnation.as_u128(),
        cluster_id: data_dir.cluster_id(),
        metadata_version: NEWEST,
        metadata_version_min: FLOOR,
        allows_older_builds: history::may_lack_timelines(data_dir.format_version()),
        data_dir: data_dir.path().to_owned(),
        journal_volume: data_dir.journal_volume.clone(),
        peer_listener: fixed.peer_listener.clone(),
        peer_address: config.peer_address(),
        seeds,
        formation_delay_ms: (formation != Formation::Forbidden)
            .then_some(fixed.cluster_formation_delay_ms),
        awaits_formation_request: formation == Formation::OnRequest,
        journal_file_bytes: fixed.journal_file_bytes,
        replay_memory_bytes: memory::replay_bytes(),
        follower_memory_bytes: memory::follower_bytes(),
        journal_direct_io: fixed.journal_direct_io,
        journal_retention_ms: fixed.journal_retention_ms,
        journal_reference_bytes: config
            .configured("journal.reference.bytes")
            .map(|_| fixed.journal_reference_bytes),
        heartbeat_interval_ms: fixed.peer_heartbeat_interval_ms,
        suspicion_timeout_ms: fixed.peer_suspicion_timeout_ms,
        propose_timeout_ms: fixed.request_timeout_ms,
        disk_reserve_bytes: fixed.disk_reserve_bytes,
        idle_after_ms: fixed.replica_idle_after_ms,
        rebalance_after_ms: fixed
            .auto_leader_rebalance_enable
            .then_some(fixed.leader_imbalance_check_interval_seconds * 1000),
        tls,
    }
}
