//! Node startup and shutdown.

use super::Node;
use super::disk_space::DiskSpace;
use super::in_sync;
use super::incoming::Incoming;
use super::metadata_group::{form_cluster, open_metadata};
use super::quorum;
use crate::boxed;
use crate::catch_up::PeerCatchUp;
use crate::config::{MetadataMachine, NodeConfig, PeerAddress};
use crate::error::ReplicationError;
use crate::group::GroupContext;
use crate::group::leaders::LeaderTable;
use crate::group::log_store::WriteAhead;
use crate::group::workers::Workers;
use crate::host::Host;
use crate::leadership::{balance, detector, elections};
use crate::rebuild;
use crate::registry::NodeShared;
use crate::registry::log_keeper;
use crate::registry::rebuild_marker;
use crate::registry::rebuild_marker::Rebuild;
use crate::registry::rests;
use crate::transport::{Handler, Identity, Timing, Transport, server};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tidelog_storage::ids::GroupId;
use tidelog_storage::journal::{Checkpointer, Journal, JournalConfig, RecoveredGroup};
use tokio::sync::watch;

const RETRY_PAUSE: Duration = Duration::from_millis(30);

impl Node {
    /// Opens the journal, listens for peers, recovers every group found in the journal lazily and
    /// starts the metadata group. Returns before a leader is elected.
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
        metadata: Box<dyn MetadataMachine>,
    ) -> Result<Arc<Node>, ReplicationError> {
        let listener = server::bind(&host, &config.peer_listener).await?;
        let (journal, recovered) = open_journal(&host, &config).await?;

        let transport = Transport::new(
            host,
            Identity {
                broker: config.broker,
                incarnation: config.incarnation,
                seeds: seeds_text(&config.seeds),
                address: config.peer_address.clone(),
                metadata_version: config.metadata_version,
            },
            Timing {
                heartbeat: Duration::from_millis(config.heartbeat_interval_ms),
                suspicion: Duration::from_millis(config.suspicion_timeout_ms),
            },
            config.tls.clone(),
        );
        transport.set_cluster(&config.cluster_id);
        let leaders = LeaderTable::new(config.broker, Arc::downgrade(&transport));
        let rebuild = Rebuild::of(&config.data_dir);
        let write_ahead = WriteAhead {
            allowed: AtomicBool::new(false),
            bytes_min: config.journal_reference_bytes,
        };
        let shared = NodeShared::new(
            &transport,
            &leaders,
            &journal,
            recovered,
            rebuild,
            write_ahead,
        );
        let context = GroupContext {
            broker: config.broker,
            transport: transport.clone(),
            leaders,
            catch_up: Arc::new(PeerCatchUp(Arc::downgrade(&transport))),
            propose_timeout: Duration::from_millis(config.propose_timeout_ms),
            workers: Workers::new(),
            later: Arc::default(),
        };
        let metadata = open_metadata(&shared, &context, &config, metadata)?;
        let handler: Arc<dyn Handler> = Arc::new(Incoming::new(&shared));

        let (stop, stopped) = watch::channel(false);
        context.later.start(&stopped);
        tokio::spawn(server::serve(
            listener,
            transport.clone(),
            handler.clone(),
            stopped.clone(),
        ));
        for seed in &config.seeds {
            transport.set_peer(seed.broker, &seed.address, &handler);
        }
        journal.start_checkpoints(shared.clone());
        if shared.rebuild.is_active() {
            let (shared, metadata) = (shared.clone(), metadata.clone());
            tokio::spawn(rebuild::run(shared.clone(), metadata, stopped.clone()));
            tokio::spawn(rebuild_marker::watch_end(shared, stopped.clone()));
        }
        tokio::spawn(detector::heartbeats(shared.clone(), stopped.clone()));
        tokio::spawn(elections::elections(shared.clone(), stopped.clone()));
        tokio::spawn(balance::balance(
            shared.clone(),
            config.rebalance_after_ms.map(Duration::from_millis),
            stopped.clone(),
        ));
        tokio::spawn(in_sync::report_changes(shared.clone(), stopped.clone()));
        tokio::spawn(log_keeper::keep_small(shared.clone(), stopped.clone()));
        let after = config
            .rest_after_ms
            .map_or(Duration::MAX, Duration::from_millis);
        tokio::spawn(rests::put_to_rest(shared.clone(), after, stopped.clone()));
        let quorum = Arc::default();
        tokio::spawn(quorum::watch_answers(
            metadata.clone(),
            Arc::clone(&quorum),
            stopped.clone(),
        ));
        tokio::spawn(form_cluster(
            shared.clone(),
            metadata.clone(),
            config.clone(),
            stopped,
        ));
        let disk = DiskSpace::new(&config);
        Ok(Arc::new(Node {
            config,
            shared,
            context,
            handler,
            metadata,
            quorum,
            stop,
            metadata_seen: AtomicBool::new(false),
            disk,
        }))
    }

    /// Transfers the leadership of every group to another replica, giving up after `limit_ms`.
    #[boxed]
    pub async fn hand_over(&self, limit_ms: u64) {
        self.shared.stopping.store(true, Ordering::Release);
        // Peers that are shutting down at the same time must not transfer leadership to this
        // broker.
        detector::send_heartbeats(&self.shared).await;
        let limit = Duration::from_millis(limit_ms);
        if tokio::time::timeout(limit, self.give_leadership_away())
            .await
            .is_err()
        {
            tracing::warn!("shutting down before all leadership was transferred");
        }
    }

    /// Cancels all waits for disk space. Call only before [`Node::shutdown`].
    pub fn stop_waiting(&self) {
        for group in self.shared.groups() {
            group.machine.stop();
        }
        self.shared.journal.end_when_full();
    }

    /// Stops the node. Applied state is checkpointed, so that the next start has little to replay.
    #[boxed]
    pub async fn shutdown(&self) {
        self.shared.stopping.store(true, Ordering::Release);
        let _ = self.stop.send(true);
        self.stop_waiting();
        for group in self.shared.groups() {
            group.stop().await;
        }
        self.shared.transport.close();
        let (shared, journal) = (self.shared.clone(), self.shared.journal.clone());
        let host = shared.transport.host.clone();
        let closed = host.disk_work(move || {
            shared.checkpoint(&journal);
            journal.close();
        });
        let _ = closed.await;
    }

    async fn give_leadership_away(&self) {
        loop {
            let mut led = 0;
            for group in self.shared.groups().into_iter().filter(|g| g.is_leader()) {
                if let Some(heir) = balance::any_heir(&self.shared, &group) {
                    led += 1;
                    group.transfer_leader(heir);
                }
            }
            if led == 0 {
                return;
            }
            tokio::time::sleep(RETRY_PAUSE * 3).await;
        }
    }
}

async fn open_journal(
    host: &Host,
    config: &NodeConfig,
) -> Result<(Journal, BTreeMap<GroupId, RecoveredGroup>), ReplicationError> {
    let journal_config = JournalConfig {
        dir: config.data_dir.join("journal"),
        file_bytes: config.journal_file_bytes,
        direct_io: config.journal_direct_io,
        ..JournalConfig::default()
    };
    let opening = host.clone();
    let (journal, recovered) = host
        .disk_work(move || opening.open_journal(journal_config))
        .await
        .map_err(|e| ReplicationError::Refused(e.to_string()))??;
    let Some(damage) = recovered.damage else {
        return Ok((journal, recovered.groups));
    };
    let closing = journal.clone();
    let _ = host.disk_work(move || closing.close()).await;
    if config.seeds.iter().all(|s| s.broker == config.broker) {
        return Err(ReplicationError::Refused(format!(
            "the journal is corrupt ({damage}): starting with it could lose acknowledged \
             records, and there is no other broker to rebuild them from"
        )));
    }
    rebuild_marker::begin(&config.data_dir, &damage.to_string())?;
    Box::pin(open_journal(host, config)).await
}

fn seeds_text(seeds: &[PeerAddress]) -> String {
    let mut parts: Vec<String> = seeds
        .iter()
        .map(|s| format!("{}@{}", s.broker, s.address))
        .collect();
    parts.sort();
    parts.join(",")
}
