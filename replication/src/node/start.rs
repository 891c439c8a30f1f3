//! Node startup and shutdown.

use super::Node;
use super::conflicts;
use super::deletions;
use super::directory::Directory;
use super::disk_space::DiskSpace;
use super::formation::form_cluster;
use super::in_sync;
use super::incoming::Incoming;
use super::journal_progress;
use super::metadata_group::open_metadata;
use super::quorum;
use super::recovery;
use super::relocation;
use super::write_faults::Monitor;
use crate::boxed;
use crate::catch_up::Scheduler;
use crate::config::{MetadataMachine, NodeConfig, seeds_text};
use crate::error::ReplicationError;
use crate::forced::start::Survivor;
use crate::group::GroupContext;
use crate::group::leaders::LeaderTable;
use crate::group::speculative_writes::SpeculativeWrites;
use crate::group::workers::Workers;
use crate::host::Host;
use crate::ids::BrokerId;
use crate::leadership::{balance, detector, elections, takeover};
use crate::lineage::roster::Roster;
use crate::partition::repairs::Repairs;
use crate::rebuild;
use crate::registry::NodeShared;
use crate::registry::idle;
use crate::registry::log_purge;
use crate::registry::rebuild_marker::Rebuild;
use crate::tasks::CancelOnDrop;
use crate::transport::{Handler, Identity, Timing, Transport, server};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const RETRY_BACKOFF: Duration = Duration::from_millis(30);

impl Node {
    /// Opens the journal, listens for peers, recovers every group found in the journal lazily and
    /// starts the metadata group. Returns before a leader is elected, but after the other survivors of
    /// a forced recovery have agreed.
    #[boxed]
    pub async fn start(
        config: NodeConfig,
        metadata: Box<dyn MetadataMachine>,
    ) -> Result<Arc<Node>, ReplicationError> {
        Node::start_on(Host::System, config, metadata).await
    }

    /// Like [`Node::start`], on the given host.
    #[boxed]
    pub async fn start_on(
        host: Host,
        config: NodeConfig,
        mut metadata: Box<dyn MetadataMachine>,
    ) -> Result<Arc<Node>, ReplicationError> {
        let listener = server::bind(&host, &config.peer_listener).await?;
        let Directory {
            roster,
            journal,
            recovered,
            is_new,
            is_journal_lost,
        } = Directory::open(&host, &config).await?;

        let transport = Transport::new(
            host,
            Identity {
                broker: config.broker,
                incarnation: config.incarnation,
                seeds: seeds_text(&config.seeds),
                address: config.peer_address.clone(),
                metadata_version: config.metadata_version,
                metadata_version_min: config.metadata_version_min,
            },
            Timing {
                heartbeat: Duration::from_millis(config.heartbeat_interval_ms),
                suspicion: Duration::from_millis(config.suspicion_timeout_ms),
            },
            config.tls.clone(),
        );
        transport.set_follower_memory_bytes(config.follower_memory_bytes);
        restore_standing(&transport, &config, roster, is_new);
        conflicts::begin_run(&transport, &config, &journal, is_journal_lost).await?;
        let leaders = LeaderTable::new(config.broker, Arc::downgrade(&transport));
        let speculative_writes = SpeculativeWrites {
            bytes_min: config.journal_reference_bytes,
        };
        let shared = NodeShared::new(
            &transport,
            &leaders,
            &journal,
            recovered,
            Rebuild::of(&config.data_dir, transport.status.clone()),
            speculative_writes,
        );
        relocation::check(&shared, &config, &mut *metadata).await;
        let context = GroupContext {
            broker: config.broker,
            transport: transport.clone(),
            leaders,
            copy_scheduler: shared.copy_scheduler.clone(),
            propose_timeout: Duration::from_millis(config.propose_timeout_ms),
            workers: Workers::start(&transport.host).map_err(|error| {
                ReplicationError::Rejected(format!("cannot start the disk threads: {error}"))
            })?,
            timers: Arc::default(),
        };
        let disk = Arc::new(DiskSpace::new(&config, &journal, &transport.host));
        let handler: Arc<dyn Handler> = Arc::new(Incoming::new(&shared, &disk));
        let tasks = CancelOnDrop(transport.tasks.clone());
        let serving = server::serve(listener, transport.clone(), handler.clone());
        let serve = |serving| transport.tasks.graceful("peer-listener", serving);
        // The survivors of a forced recovery agree over the peer port, before the group is opened.
        let mut serving = Some(Box::pin(serving));
        if let Some(mut survivor) = Survivor::load(&shared, &config)? {
            serving.take().into_iter().for_each(serve);
            if let Some(choice) = survivor.agree().await? {
                let command = metadata.recovery_command(survivor.number(), &choice);
                conflicts::forget_peers(&transport, &config).await?;
                survivor.act(choice, command).await?;
            }
        }
        let metadata = open_metadata(&shared, &context, &config, metadata)?;
        metadata.start().await?;

        context.timers.start(&transport.tasks);
        serving.into_iter().for_each(serve);
        relocation::connect(&transport, &config, &handler);
        conflicts::start(&shared, &metadata);
        journal.start_checkpoints(shared.clone());
        let node = Arc::new(Node {
            disk,
            config,
            shared,
            context,
            handler,
            metadata,
            quorum: Arc::default(),
            repairs: Arc::default(),
            tasks,
            metadata_seen: AtomicBool::new(false),
        });
        node.start_tasks();
        Ok(node)
    }

    fn start_tasks(&self) {
        let (tasks, shared, config) = (self.tasks(), &self.shared, &self.config);
        if let Some(volume) = config.journal_volume.clone() {
            let record = move |shared| journal_progress::run(shared, volume.clone());
            tasks.periodic("journal-progress", shared, record);
        }
        if shared.rebuild.is_active() {
            rebuild::start(shared, &self.metadata);
        }
        tasks.periodic("disk-monitor", &Monitor::new(self), Monitor::run);
        tasks.periodic("heartbeats", shared, detector::heartbeats);
        tasks.periodic("elections", shared, elections::elections);
        tasks.periodic("leader-takeover", shared, takeover::run);
        tasks.periodic("in-sync-replicas", shared, in_sync::report_changes);
        tasks.periodic(
            "copy-scheduler",
            &self.context.copy_scheduler,
            Scheduler::run,
        );
        tasks.periodic("deletions", shared, deletions::run);
        tasks.periodic("repairs", &self.repairs, Repairs::run);
        tasks.periodic("log-purge", shared, log_purge::run_purger);
        let rebalance_after = config.rebalance_after_ms.map(Duration::from_millis);
        let balance = move |shared| balance::balance(shared, rebalance_after);
        tasks.periodic("leader-balance", shared, balance);
        let idle_after = config
            .idle_after_ms
            .map_or(Duration::MAX, Duration::from_millis);
        let release = move |shared| idle::release_idle_replicas(shared, idle_after);
        tasks.periodic("idle-replicas", shared, release);
        let (data_dir, times) = (config.data_dir.clone(), self.quorum.clone());
        let cancel = move |shared| recovery::cancel_needless_orders(shared, data_dir.clone());
        tasks.periodic("recovery-orders", shared, cancel);
        let track = move |group| quorum::track_responses(group, times.clone());
        tasks.periodic("quorum-progress", &self.metadata, track);
        let formation = form_cluster(shared.clone(), self.metadata.clone(), config.clone());
        tasks.essential("formation", formation);
    }

    /// Transfers the leadership of every group to another replica, giving up after `limit_ms`.
    #[boxed]
    pub async fn transfer_all_leadership(&self, limit_ms: u64) {
        self.shared.stopping.store(true, Ordering::Release);
        // Peers that are shutting down at the same time must not transfer leadership to this
        // broker.
        detector::send_heartbeats(&self.shared).await;
        let limit = Duration::from_millis(limit_ms);
        if tokio::time::timeout(limit, self.drain_leadership())
            .await
            .is_err()
        {
            tracing::warn!("shutting down before all leadership was transferred");
        }
    }

    /// Cancels all waits for disk space. Call only before [`Node::shutdown`].
    pub fn cancel_disk_waits(&self) {
        for group in self.shared.groups() {
            group.machine.stop();
        }
        self.shared.journal.close_when_full();
    }

    /// Stops the node. Applied state is checkpointed, so that the next start has little to replay.
    #[boxed]
    pub async fn shutdown(&self) {
        self.shared.stopping.store(true, Ordering::Release);
        self.tasks().cancel();
        self.cancel_disk_waits();
        self.tasks().stop().await;
        for group in self.shared.groups() {
            group.stop().await;
        }
        self.shared.transport.close();
        let (shared, journal) = (self.shared.clone(), self.shared.journal.clone());
        let host = shared.transport.host.clone();
        let volume = self.config.journal_volume.clone();
        let closed = host.spawn_blocking(move || {
            journal.checkpoint_and_close(&*shared);
            if let Err(error) = shared.transport.timelines.close() {
                tracing::warn!("cannot store the timelines of the peers: {error}");
            }
            if let Some(volume) = volume {
                journal_progress::record(&shared, &volume);
            }
        });
        let _ = closed.await;
    }

    async fn drain_leadership(&self) {
        loop {
            let mut led = 0;
            for group in self.shared.groups().into_iter().filter(|g| g.is_leader()) {
                if let Some(transferee) = balance::best_transferee(&self.shared, &group) {
                    led += 1;
                    group.transfer_leader(transferee);
                }
            }
            if led == 0 {
                return;
            }
            tokio::time::sleep(RETRY_BACKOFF * 3).await;
        }
    }
}

/// Tells the transport what the data directory knows about its cluster, before any peer connects.
fn restore_standing(transport: &Transport, config: &NodeConfig, roster: Roster, is_new: bool) {
    // An admitted directory belongs to its cluster before the broker has recorded that.
    let is_admitted = config.cluster_id.is_empty() && roster.own.generation > 0;
    transport.set_cluster(match is_admitted {
        true => &roster.met_cluster,
        false => &config.cluster_id,
    });
    if !roster.met_cluster.is_empty() {
        transport.formation.record_cluster();
    }
    if is_new {
        let mut seeds: BTreeSet<BrokerId> = config.seeds.iter().map(|seed| seed.broker).collect();
        let is_seed = seeds.remove(&config.broker) || seeds.is_empty();
        let may_form = is_seed && config.formation_delay_ms.is_some();
        transport.formation.begin(may_form.then_some(seeds));
    }
    transport.fence.restore(config.data_dir.clone(), roster);
}
