//! Broker startup and shutdown.

use crate::adapters::Adapters;
use tidelog_broker_cluster::audit::Audit;
use tidelog_broker_metadata::background;
// Makes an async function return a boxed future. The function is then compiled once in this crate,
// instead of again in each crate that awaits it.
use crate::frontend::FrontEnd;
use crate::http;
use crate::rpc_handlers::PeerRequestHandler;
use arc_swap::ArcSwap;
use async_recursion::async_recursion as boxed;
use axum::Router;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tidelog_broker_cluster::budget;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::cluster::LiveSettings;
use tidelog_broker_cluster::cluster::catch_up;
use tidelog_broker_cluster::connections::OpenConnections;
use tidelog_broker_cluster::connections::pool::Pool;
use tidelog_broker_cluster::controller::admission::older_copy;
use tidelog_broker_cluster::controller::catalog::broker_sessions;
use tidelog_broker_cluster::controller::changes::ProducerIds;
use tidelog_broker_cluster::controller::{
    bootstrap_user, downtimes, members, rebuild, reconcile, registration, voters,
};
use tidelog_broker_cluster::data_dir::DataDir;
use tidelog_broker_cluster::listeners::accept::{self, Admitter};
use tidelog_broker_cluster::listeners::admission::Limits;
use tidelog_broker_cluster::listeners::listener;
use tidelog_broker_cluster::listeners::tls::{Tls, TlsError, watch_files};
use tidelog_broker_cluster::quotas::QuotaTracker;
use tidelog_broker_cluster::remote::RemoteStorage;
use tidelog_broker_cluster::security::Authorizer;
use tidelog_broker_cluster::security::sasl::Passwords;
use tidelog_broker_cluster::start_error::StartError;
use tidelog_broker_coordinator::Coordinator;
use tidelog_broker_coordinator::group::{GroupConfig, GroupShard};
use tidelog_broker_coordinator::keyed::KeyedCoordinator;
use tidelog_broker_coordinator::transaction::{TransactionConfig, TransactionShard, markers};
use tidelog_broker_kafka::api::records::fetch_session::FetchSessions;
use tidelog_broker_kafka::connection::{self, Clients};
use tidelog_broker_messaging_core::{self as messaging, Core};
use tidelog_broker_metadata::config::{Address, BrokerConfig};
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::metadata::state_machine::{Hooks, StateMachine};
use tidelog_broker_metadata::metadata::version::{FIRST_WITH_TIMELINES, NEWEST};
use tidelog_broker_metadata::topic_name::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use tidelog_broker_queues::topic_logs::TopicLogs;
use tidelog_broker_queues::{self as queues, QueueManager};
use tidelog_broker_services::broker::Broker;
use tidelog_broker_services::dead_letters;
use tidelog_broker_services::housekeeping::cleaner::{Cleaner, CleanerStatus, Removals};
use tidelog_broker_services::housekeeping::{
    balance, consumed, producer_expiry, recent_batches, retention, token_expiry,
};
use tidelog_broker_services::metrics::Metrics;
use tidelog_broker_services::produce::Appender;
use tidelog_broker_services::recovery;
use tidelog_broker_services::shares::Shares;
use tidelog_broker_services::stats::{self, Collector, Stats};
use tidelog_broker_services::telemetry::Telemetry;
use tidelog_broker_services::tiering;
use tidelog_broker_services::traces::Traces;
use tidelog_remote::ObjectStore;
use tidelog_replication::host::Host;
use tidelog_replication::tasks;
use tidelog_replication::{Node, NodeConfig, PeerAddress, PeerTls};
use tidelog_storage::log::RecentCache;
use tokio::net::TcpListener;
use tokio::sync::watch;

/// How long a graceful shutdown tries to transfer leadership.
const LEADER_TRANSFER_TIMEOUT_MS: u64 = 5_000;
/// How long shutdown waits for the audit log to be flushed.
const AUDIT_CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// A broker and its listeners.
pub struct RunningBroker {
    pub broker: Arc<Broker>,
    pub messaging: Core,
    pub adapters: Adapters,
    clients: Clients,
    cleaner: Cleaner,
    stop: watch::Sender<bool>,
    /// Set on a fatal error.
    failed: watch::Receiver<Option<String>>,
}

impl RunningBroker {
    /// A handle for front ends.
    pub fn front_end(&self) -> FrontEnd {
        FrontEnd::new(self.clients.clone(), self.stop.subscribe())
    }

    /// Starts a broker. Its HTTP listener serves `pages` in addition to the broker's own endpoints.
    /// All ports are bound before anything on disk is touched.
    #[boxed]
    pub async fn start(
        config: BrokerConfig,
        pages: Box<dyn FnOnce(FrontEnd) -> Router + Send>,
    ) -> Result<RunningBroker, StartError> {
        let address = config.fixed.http_listener.clone();
        let http = TcpListener::bind(&address).await;
        let http = http.map_err(|cause| StartError::Listen {
            setting: "http.listener",
            address,
            cause,
        })?;
        let running = RunningBroker::start_on(Host::System, config).await?;
        let stopped = running.stop.subscribe();
        let pages = pages(running.front_end());
        tasks::spawn(stats::sample::run(
            running.broker.stats.clone(),
            stopped.clone(),
        ));
        let served = http::serve(http, running.broker.clone(), pages, stopped);
        background::threads().spawn(tasks::erased(served));
        Ok(running)
    }

    /// Like [`RunningBroker::start`], but on the given host and without HTTP.
    #[boxed]
    pub async fn start_on(host: Host, config: BrokerConfig) -> Result<RunningBroker, StartError> {
        let store = config.remote_store().map_err(|(_, reason)| reason);
        let store = store.and_then(|store| store.as_ref().map(tidelog_remote::open).transpose());
        let store = store.map_err(StartError::InvalidConfig)?;
        RunningBroker::start_with_store(host, config, store).await
    }

    /// Like [`RunningBroker::start_on`], with `store` in place of `remote.storage.url`.
    #[boxed]
    pub async fn start_with_store(
        host: Host,
        config: BrokerConfig,
        store: Option<Arc<dyn ObjectStore>>,
    ) -> Result<RunningBroker, StartError> {
        let (listeners, endpoints) = listener::bind(&host.network(), &config).await?;
        let adapters = listener::bind_adapters(&host.network(), &config, &listeners).await?;
        let (ports_tls, peer_tls) = internal_tls(&config)?;
        let data_dir = DataDir::open(&config)?;
        let data_dir = Arc::new(data_dir);
        let audit = Audit::of(&config).map_err(StartError::InvalidConfig)?;
        let config = Arc::new(config);

        let metadata = Arc::new(ArcSwap::from_pointee(MetadataImage::default()));
        let (changed, changes) = watch::channel(0);
        let (fail, failed) = watch::channel(None);
        let versioned_dir = data_dir.clone();
        let settings = Arc::new(LiveSettings::new(config.clone()));
        let access = Arc::new(Authorizer::of(&config));
        let quotas = QuotaTracker::of(&config);
        let observers = (settings.clone(), access.clone(), quotas.clone());
        let connections = Arc::new(OpenConnections::default());
        let revoked = connections.clone();
        let hooks = Hooks {
            persist_version: Box::new(move |version| {
                versioned_dir
                    .raise_format(version)
                    .map_err(|e| e.to_string())
            }),
            on_image: Box::new(move |image| {
                observers.0.update(image);
                observers.1.on_metadata_update(image);
                observers.2.on_metadata_update(image);
                revoked.on_metadata_update(image);
            }),
            failed: fail.clone(),
        };
        let machine = StateMachine::new(metadata.clone(), changed, hooks);
        let node_config = node_config(&config, &data_dir, peer_tls);
        let order = recovery::audit::AuditedOrder::find(&config, &audit);
        let node = Node::start_on(host, node_config, Box::new(machine)).await;
        if let Some(order) = order {
            order.conclude(node.as_deref());
        }
        let node = node?;
        let cluster = Arc::new(Cluster {
            id: config.broker_id(),
            config: config.clone(),
            settings,
            remote: store
                .map(|store| RemoteStorage::new(store, &config, &node, &metadata, data_dir.path())),
            node,
            recent_batches: RecentCache::new(recent_batches::BYTES_MAX),
            metadata: metadata.clone(),
            opened_index: AtomicU64::new(0),
            metadata_changes: changes.clone(),
            applied_everywhere: AtomicU64::new(0),
            voters_index: AtomicU64::new(0),
            downtimes: Default::default(),
            broker_session: tokio::sync::Mutex::default(),
            catch_up: catch_up::StartupCatchUp::default(),
            admission_refusal: Default::default(),
            recovery: Default::default(),
            schema_registry: OnceLock::new(),
            rest_api: OnceLock::new(),
            link_service: OnceLock::new(),
            data_dir,
        });
        let group_config = GroupConfig::of(&config);
        let groups = Coordinator::new(CONSUMER_OFFSETS, &cluster, move |_| {
            GroupShard::new(group_config.clone())
        });
        let transaction_config = TransactionConfig::of(&config);
        let transactions = Coordinator::new(TRANSACTION_STATE, &cluster, move |_| {
            TransactionShard::new(transaction_config)
        });
        let (stop, stopped) = watch::channel(false);
        let budget = budget::new(&config, quotas.clone());
        let own_account = budget.open(tidelog_budget::Owner::Brokers, budget::FORWARDING);
        let metrics = Arc::new(Metrics::new());
        let counted = metrics.clone();
        let count_discards = Box::new(move |discards| counted.messaging.count_discards(discards));
        let (queues, republish_jobs) = QueueManager::new(
            &cluster,
            (count_discards, own_account.clone()),
            stopped.clone(),
        );
        let shares = Shares::new(&cluster, &groups, &queues);
        let mut named: Vec<&listener::Bound> = listeners.iter().collect();
        for (_, bound) in &adapters {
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
        let collector = config.collector();
        let collector = collector.map_err(|(_, reason)| StartError::InvalidConfig(reason))?;
        let balancer = Arc::new(balance::Balancer::new(cluster.clone()));
        let broker = Arc::new(Broker {
            messaging: OnceLock::new(),
            render_metrics: crate::exposition::page::render,
            cluster: cluster.clone(),

            telemetry: Arc::new(Telemetry::new(&config, metadata)),
            traces: collector.map(|to| Traces::start(to, cluster.id, stopped.clone())),
            stats: Arc::new(Collector {
                cluster: cluster.clone(),
                groups: groups.clone(),
                shares: shares.clone(),
                balancer: balancer.clone(),
                counts: metrics.counters.clone(),
                budget: budget.clone(),
                tls: tls.clone(),
                history: Stats::default(),
            }),
            metrics,
            appender: Arc::new(Appender {
                cluster: cluster.clone(),
                shares: shares.clone(),
                verifier: Arc::default(),
                transactions: transactions.clone(),
            }),
            markers: Arc::new(markers::MarkerWriter {
                cluster: cluster.clone(),
                groups: groups.clone(),
                transactions: transactions.clone(),
            }),
            balancer,
            cleaner: Arc::new(CleanerStatus::default()),
            limits: Arc::<Limits>::default(),
            frames: Arc::new(Pool::new(budget::queued_bytes(&config, &budget))),
            budget: budget.clone(),
            own_account,
            connections: connections.clone(),
            adapter_connections: Arc::default(),
            producer_ids: ProducerIds::default(),
            groups,
            transactions,
            shares,
            queues,
            keyed: KeyedCoordinator::new(&cluster),
            topic_logs: TopicLogs::default(),
            quotas: quotas.clone(),
            access,
            audit,
            tls: tls.clone(),
            sasl_listeners: sasl_listeners.collect(),
            passwords: Passwords::default(),
        });
        let messaging = Core::new(broker.clone(), stopped.clone());
        messaging.share_until_stopped();
        messaging.follow_subscribers();
        tasks::spawn(messaging::republish::run(messaging.clone(), republish_jobs));
        tasks::spawn(queues::supervise(broker.queues.clone()));
        let handlers = PeerRequestHandler::new(&broker);
        cluster.node.set_rpc_handler(Arc::new(handlers));

        let groups = broker.groups.clone();
        tasks::spawn(groups.run(changes.clone(), stopped.clone()));
        let transactions = broker.transactions.clone();
        tasks::spawn(transactions.run(changes.clone(), stopped.clone()));
        let keyed = broker.keyed.shards.clone();
        tasks::spawn(keyed.run(changes.clone(), stopped.clone()));
        tasks::spawn(markers::run(broker.markers.clone(), stopped.clone()));
        tasks::spawn(dead_letters::run(
            broker.appender.clone(),
            changes.clone(),
            stopped.clone(),
        ));
        let unread_timeout = Duration::from_millis(cluster.config.fixed.client_unread_timeout_ms);
        tasks::spawn(connections.run(
            (broker.frames.clone(), budget),
            unread_timeout,
            stopped.clone(),
        ));
        tasks::spawn(watch_files(tls, stopped.clone()));
        tasks::spawn(broker.telemetry.clone().run(stopped.clone()));
        tasks::spawn(quotas.clone().evict_unused(stopped.clone()));
        tasks::spawn(members::run(
            cluster.clone(),
            changes.clone(),
            stopped.clone(),
        ));
        tasks::spawn(voters::run(
            cluster.clone(),
            changes.clone(),
            stopped.clone(),
        ));
        tasks::spawn(downtimes::run(cluster.clone(), stopped.clone()));
        tasks::spawn(reconcile::run(
            cluster.clone(),
            changes.clone(),
            stopped.clone(),
        ));
        tasks::spawn(balance::run(broker.balancer.clone(), stopped.clone()));
        tasks::spawn(catch_up::run(cluster.clone(), stopped.clone()));
        tasks::spawn(retention::run(cluster.clone(), stopped.clone()));
        let removals = Removals::default();
        tasks::spawn(consumed::run(
            cluster.clone(),
            broker.groups.clone(),
            removals.clone(),
            stopped.clone(),
        ));
        tasks::spawn(broker_sessions::end_stale(cluster.clone(), stopped.clone()));
        tasks::spawn(tiering::run(cluster.clone(), stopped.clone()));
        tasks::spawn(producer_expiry::run(cluster.clone(), stopped.clone()));
        tasks::spawn(recent_batches::run(cluster.clone(), stopped.clone()));
        tasks::spawn(token_expiry::run(cluster.clone(), stopped.clone()));
        tasks::spawn(fail_if_rejected(
            cluster.clone(),
            fail.clone(),
            stopped.clone(),
        ));
        tasks::spawn(rebuild::run(
            cluster.clone(),
            changes.clone(),
            stopped.clone(),
        ));
        tasks::spawn(recovery::controller::run(
            cluster.clone(),
            changes.clone(),
            stopped.clone(),
        ));
        tasks::spawn(fail_if_unregistered(
            cluster.clone(),
            changes.clone(),
            fail.clone(),
            stopped.clone(),
        ));
        tasks::spawn(bootstrap_user::create_with_retries(
            cluster.clone(),
            changes.clone(),
            stopped.clone(),
        ));
        let registration = registration::build(&cluster, &endpoints, config.peer_address());
        tasks::spawn(older_copy::run(
            cluster.clone(),
            registration.clone(),
            fail.clone(),
            stopped.clone(),
        ));
        tasks::spawn(registration::maintain(
            cluster.clone(),
            registration,
            changes.clone(),
            fail,
            stopped.clone(),
        ));
        let slots = config.fixed.max_incremental_fetch_session_cache_slots;
        let clients = Clients {
            broker: broker.clone(),
            fetch_sessions: Arc::new(FetchSessions::new(slots, broker.budget.limit_bytes())),
            is_forwarded: false,
        };
        let limits = broker.limits.clone();
        let served = clients.clone();
        tasks::spawn(accept::serve(
            listeners,
            cluster.clone(),
            Admitter {
                limits,
                quotas: broker.quotas.clone(),
                budget: broker.budget.clone(),
                terms: budget::KAFKA,
            },
            stopped.clone(),
            move |stream, session, stop| connection::serve(stream, session, served.clone(), stop),
        ));
        let cleaner = Cleaner::start(&cluster, &broker.cleaner, removals, changes, stopped)
            .map_err(StartError::Thread)?;
        Ok(RunningBroker {
            adapters: Adapters::new(broker.clone(), adapters),
            broker,
            messaging,
            clients,
            cleaner,
            stop,
            failed,
        })
    }

    /// Waits for a fatal error and returns its description.
    pub async fn failed(&mut self) -> String {
        match self.failed.wait_for(Option::is_some).await {
            Ok(reason) => reason.clone().unwrap_or_default(),
            Err(_) => std::future::pending().await,
        }
    }

    /// Transfers leadership, stops listening and closes everything.
    #[boxed]
    pub async fn stop(self) {
        self.adapters.stop().await;
        // Transfer leadership first, while clients can still learn the new leaders from this
        // broker.
        self.broker
            .cluster
            .node
            .transfer_all_leadership(LEADER_TRANSFER_TIMEOUT_MS)
            .await;
        let _ = self.stop.send(true);
        // This also unblocks the cleaner threads.
        self.broker.cluster.node.cancel_disk_waits();
        let cleaner = self.cleaner;
        let _ = self
            .broker
            .cluster
            .node
            .host()
            .spawn_blocking(move || cleaner.stop())
            .await;
        let broker = self.broker.clone();
        let host = self.broker.cluster.node.host();
        let last_events = host.spawn_blocking(move || broker.audit.close(AUDIT_CLOSE_TIMEOUT));
        self.broker.cluster.node.shutdown().await;
        let _ = last_events.await;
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
        allows_older_builds: data_dir.format_version() < FIRST_WITH_TIMELINES,
        data_dir: data_dir.path().to_owned(),
        journal_volume: data_dir.journal_volume.clone(),
        peer_listener: fixed.peer_listener.clone(),
        peer_address: config.peer_address(),
        seeds,
        formation_delay_ms: fixed
            .cluster_formation_enable
            .then_some(fixed.cluster_formation_delay_ms),
        journal_file_bytes: fixed.journal_file_bytes,
        journal_direct_io: fixed.journal_direct_io,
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

/// Shuts down a broker that its peers have permanently rejected.
async fn fail_if_rejected(
    cluster: Arc<Cluster>,
    fail: watch::Sender<Option<String>>,
    mut stop: watch::Receiver<bool>,
) {
    let mut rejection = cluster.node.watch_rejection();
    tokio::select! {
        rejected = rejection.wait_for(Option::is_some) => if let Ok(reason) = rejected {
            let _ = fail.send(reason.clone());
        },
        _ = stop.wait_for(|s| *s) => {}
    }
}

/// Shuts down a broker that has been unregistered from the cluster, or whose data directory has been
/// replaced.
async fn fail_if_unregistered(
    cluster: Arc<Cluster>,
    mut changed: watch::Receiver<u64>,
    fail: watch::Sender<Option<String>>,
    mut stop: watch::Receiver<bool>,
) {
    loop {
        changed.borrow_and_update();
        let image = cluster.metadata.load_full();
        if let Some(registered) = image.incarnation_of(cluster.id) {
            cluster.node.check_own_registration(registered).await;
        }
        // The metadata that a broker replays may have unregistered an earlier directory of its id.
        let is_current =
            image.replacements.generation(cluster.id) >= cluster.node.incarnation().generation;
        if is_current && image.retired.contains(&cluster.id) {
            let _ = fail.send(Some(
                "this broker was unregistered and is no longer part of the cluster".to_owned(),
            ));
            return;
        }
        drop(image);
        tokio::select! {
            result = changed.changed() => if result.is_err() { return },
            _ = stop.wait_for(|s| *s) => return,
        }
    }
}
