//! Orders a recovery in a survivor's data directory, for a cluster without a controller or one that is
//! restored from copies. It changes no log: the broker carries the order out at its next start.

use super::outlook::{Outlook, replica_dir};
use super::request::repeated;
use anyhow::{Context as _, Result, bail, ensure};
use arc_swap::ArcSwap;
use async_recursion::async_recursion as boxed;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tidelog_broker_cluster::data_dir::{self, Inspected, StoppedBroker};
use tidelog_broker_cluster::listeners::tls::Tls;
use tidelog_broker_metadata::config::BrokerConfig;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::metadata::state_machine::{Hooks, StateMachine};
use tidelog_broker_metadata::metadata::version::FLOOR;
use tidelog_proto_recovery::{Recovery, RecoveryResponse};
use tidelog_replication::BrokerStatus;
use tidelog_replication::forced::{RecoveryOrder, StoredReplicas};
use tidelog_replication::host::Host;
use tokio::sync::watch;

/// Whether a broker with this configuration waits for other survivors at its start.
pub fn is_ordered(config: &BrokerConfig) -> bool {
    RecoveryOrder::path(Path::new(&config.fixed.data_dir)).exists()
}

/// A survivor's data directory, which its broker may be using.
pub struct Survivor {
    host: Host,
    config: BrokerConfig,
    data_dir: PathBuf,
    identity: Inspected,
}

/// What the operator has asked for.
pub struct Request<'a> {
    /// Sorted broker ids.
    pub lost: &'a [i32],
    /// The peer addresses of survivors that the directory may not know.
    pub awaited: &'a BTreeMap<i32, String>,
    /// The data directories were restored from copies.
    pub is_restored: bool,
}

/// What an order would do, as far as one survivor can tell.
pub struct LocalPlan {
    pub response: RecoveryResponse,
    /// `None` if the response describes a recovery with the same list that has already begun.
    pub order: Option<RecoveryOrder>,
}

impl LocalPlan {
    fn report(recovery: &Recovery) -> LocalPlan {
        let response = RecoveryResponse {
            recovery: recovery.clone(),
            ..RecoveryResponse::default()
        };
        LocalPlan {
            response,
            order: None,
        }
    }
}

impl Survivor {
    /// # Errors
    /// Fails if the directory does not exist or belongs to another broker.
    pub fn open(config: BrokerConfig) -> Result<Survivor> {
        Survivor::open_on(Host::System, config)
    }

    /// Like [`Survivor::open`], but asks the other brokers from the given host.
    ///
    /// # Errors
    /// As for [`Survivor::open`].
    pub fn open_on(host: Host, config: BrokerConfig) -> Result<Survivor> {
        let data_dir = PathBuf::from(&config.fixed.data_dir);
        let identity = data_dir::inspect(&data_dir, config.broker_id())?;
        let identity = identity.with_context(|| {
            format!(
                "{} has no data of a broker: run the command on a survivor, with its configuration",
                data_dir.display()
            )
        })?;
        Ok(Survivor {
            host,
            config,
            data_dir,
            identity,
        })
    }

    /// Whether the broker is running, and has no order to carry out first.
    fn is_serving(&self) -> bool {
        self.identity.is_locked && !is_ordered(&self.config)
    }

    /// The address for clients, if the broker is serving.
    pub fn client_address(&self) -> Option<String> {
        let listeners = self.config.client_listeners().ok()?;
        let has_clients = self.is_serving() && self.identity.format_version >= FLOOR;
        let first = listeners.first().filter(|_| has_clients)?;
        Some(first.advertised.to_string())
    }

    /// Blocks on the disk. It also asks the other brokers, unless the directories were restored.
    ///
    /// # Errors
    /// Says why the recovery is refused.
    #[boxed]
    pub async fn plan(&self, request: &Request<'_>) -> Result<LocalPlan> {
        let (me, lost) = (self.config.broker_id(), request.lost);
        ensure!(
            !lost.contains(&me.0),
            "this is the data directory of broker {me}, which the list has as lost: run the command \
             on the survivors"
        );
        let (stored, image) = self.read(request.is_restored)?;
        if request.is_restored && self.is_serving() {
            let latest = image.recoveries.latest();
            let latest = latest.filter(|latest| latest.is_restored && latest.lost == lost);
            return latest.map(LocalPlan::report).with_context(|| {
                format!("broker {me} is running: stop all restored brokers, and repeat the command")
            });
        }
        ensure!(
            request.is_restored || BrokerStatus::of(stored.facts) != BrokerStatus::OlderCopy,
            "the data directory of broker {me} is an older copy, so any of its partitions may lack \
             records: repeat the command with --restored; see docs/runbooks/restore-snapshots.md"
        );
        // A copy of a cluster that was recovered earlier needs a recovery of its own.
        let is_new = request.is_restored || stored.facts.is_replaced;
        if let Some(latest) = repeated(&image, lost, &[]).filter(|_| !is_new) {
            return Ok(LocalPlan::report(latest));
        }
        let earlier = RecoveryOrder::read(&self.data_dir).ok().flatten();
        let order = RecoveryOrder {
            lost: lost.to_vec(),
            position: stored.recoveries.len(),
            addresses: self.addresses(&stored, &image, request),
            awaited: request.awaited.keys().copied().collect(),
            is_restored: request.is_restored,
            was_replaced: stored.facts.is_replaced
                || earlier.is_some_and(|order| order.was_replaced),
            ..RecoveryOrder::of_current_user()
        };
        if !order.is_restored {
            self.check_other_brokers(&stored, &order).await?;
            // Some of the lost brokers may have joined after this directory was last written.
            ensure!(
                lost.iter()
                    .any(|broker| order.addresses.contains_key(broker)),
                "none of the listed brokers is a member of the cluster, as far as this data directory shows"
            );
        }
        let outlook = Outlook {
            me,
            data_dir: &self.data_dir,
            stored: &stored,
            order: &order,
        };
        Ok(LocalPlan {
            response: outlook.describe(image)?,
            order: Some(order),
        })
    }

    /// Whether the broker is stopped, and has two volumes that were copied separately.
    fn has_two_copies(&self, is_restored: bool) -> bool {
        is_restored && !self.identity.is_locked && !self.config.fixed.journal_dir.is_empty()
    }

    fn read(&self, is_restored: bool) -> Result<(StoredReplicas, MetadataImage)> {
        let (me, incarnation) = (self.config.broker_id(), self.identity.incarnation.as_u128());
        let read = |journal_dir: &Path| -> Result<_> {
            let stored = StoredReplicas::read(&self.data_dir, journal_dir, me, incarnation)?;
            let image = load_metadata(&stored)?;
            Ok((stored, image))
        };
        if !self.has_two_copies(is_restored) {
            return read(&data_dir::journal_files_dir(&self.config)?);
        }
        let journal_dir = StoppedBroker::lock(&self.config)?.layout.check_restored()?;
        let checked = read(&journal_dir).and_then(|(stored, image)| {
            for topic in image.topics.values() {
                for (index, meta) in topic.partitions.iter().enumerate() {
                    let dir = replica_dir(&self.data_dir, &topic.name, index);
                    stored.check_segments(meta.group, &dir)?;
                }
            }
            Ok((stored, image))
        });
        checked.with_context(|| {
            format!(
                "the copies of data.dir and journal.dir do not fit together. Restore a later copy of \
                 data.dir, or add broker {me} to --lost on the other brokers; see \
                 docs/runbooks/restore-snapshots.md"
            )
        })
    }

    /// Stores the order durably, and returns its path. An equal one keeps the choice that it has.
    ///
    /// # Errors
    /// Fails if the data directory cannot be written.
    pub fn store(&self, order: &RecoveryOrder) -> Result<PathBuf> {
        let path = RecoveryOrder::path(&self.data_dir);
        let earlier = RecoveryOrder::read(&self.data_dir).ok().flatten();
        let key = |order: &RecoveryOrder| (order.lost.clone(), order.position, order.is_restored);
        let is_equal = |earlier: RecoveryOrder| {
            key(&earlier) == key(order) && (earlier.choice.is_some() || earlier == *order)
        };
        let written = match earlier.is_some_and(is_equal) {
            true => RecoveryOrder::renew(&self.data_dir),
            false => order.write(&self.data_dir),
        };
        written.with_context(|| format!("cannot write {}", path.display()))?;
        // Only with the order is it safe to remove what keeps the broker from starting.
        RecoveryOrder::clear_marks(&self.data_dir, self.identity.incarnation.as_u128())
            .with_context(|| format!("cannot write to {}", self.data_dir.display()))?;
        if self.has_two_copies(order.is_restored) {
            StoppedBroker::lock(&self.config)?
                .layout
                .accept_restored()?;
        }
        Ok(path)
    }

    /// The stored addresses are those of the original cluster if this broker runs at another one.
    fn addresses(
        &self,
        stored: &StoredReplicas,
        image: &MetadataImage,
        request: &Request<'_>,
    ) -> BTreeMap<i32, String> {
        let seeds = self.config.seeds().into_iter();
        let seeds = Vec::from_iter(seeds.map(|seed| (seed.broker.0, seed.address)));
        let registered = image.brokers.values();
        let mut known = stored.admission().1.clone();
        known.extend(registered.map(|broker| (broker.id.0, broker.peer_address.clone())));
        let has_moved = known.get(&self.config.broker_id().0) != Some(&self.config.peer_address());
        if request.is_restored && has_moved {
            known.clear();
        }
        for (broker, address) in seeds {
            // Otherwise a lost broker that runs at its registered address could go unnoticed.
            if request.is_restored
                || !request.lost.contains(&broker)
                || !known.contains_key(&broker)
            {
                known.insert(broker, address);
            }
        }
        known.extend(request.awaited.clone());
        known
    }

    async fn check_other_brokers(
        &self,
        stored: &StoredReplicas,
        order: &RecoveryOrder,
    ) -> Result<()> {
        let tls = Tls::for_peers(&self.config)?.map(|(_, tls)| tls);
        let cluster = match &*self.identity.cluster_id {
            "" => stored.admission().0,
            cluster => cluster,
        };
        let responders = stored.ask_brokers(self.host.clone(), cluster, &order.addresses, tls);
        for other in responders.await {
            let broker = other.broker;
            if order.lost.contains(&broker.0) {
                bail!(
                    "broker {broker} is running, so it is not lost: leave it out of the list, or stop \
                     it if its data is to be given up"
                );
            }
            // A survivor that has missed a recovery needs the order all the same.
            if other.has_controller && other.recoveries <= order.position {
                bail!(
                    "the cluster has a controller, as broker {broker} reports: start this broker, and \
                     run the command while it is running"
                );
            }
        }
        Ok(())
    }
}

fn load_metadata(stored: &StoredReplicas) -> Result<MetadataImage> {
    let published = Arc::new(ArcSwap::from_pointee(MetadataImage::default()));
    let hooks = Hooks {
        persist_version: Box::new(|_| Ok(())),
        on_image: Box::new(|_| {}),
        failed: watch::Sender::default(),
    };
    let mut machine = StateMachine::new(published.clone(), watch::Sender::default(), hooks);
    stored.load_metadata(&mut machine)?;
    Ok(Arc::unwrap_or_clone(published.load_full()))
}
