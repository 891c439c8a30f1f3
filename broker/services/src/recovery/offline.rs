//! Orders a recovery in a survivor's data directory, for a cluster without a controller. It changes no
//! log: the broker carries the order out at its next start.

use super::participant::surviving_records;
use super::request::repeated;
use anyhow::{Context as _, Result, bail, ensure};
use arc_swap::ArcSwap;
use async_recursion::async_recursion as boxed;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tidelog_broker_cluster::data_dir::{self, Inspected};
use tidelog_broker_cluster::listeners::tls::Tls;
use tidelog_broker_metadata::config::BrokerConfig;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::metadata::recoveries::begin::begin;
use tidelog_broker_metadata::metadata::recoveries::commands::BeginRecovery;
use tidelog_broker_metadata::metadata::recoveries::partitions::Recovering;
use tidelog_broker_metadata::metadata::state_machine::{Hooks, StateMachine};
use tidelog_broker_metadata::metadata::version::FIRST_WITH_FORCED_RECOVERY;
use tidelog_proto_recovery::{
    MetadataOutcome, PartitionOutcome, PartitionRecovery, Recovery, RecoveryResponse,
};
use tidelog_replication::forced::{RecoveryOrder, StoredReplicas};
use tidelog_replication::{BrokerId, GroupId, METADATA_GROUP};
use tokio::sync::watch;

/// Whether a broker with this configuration waits for other survivors at its start.
pub fn is_ordered(config: &BrokerConfig) -> bool {
    RecoveryOrder::path(Path::new(&config.fixed.data_dir)).exists()
}

/// A survivor's data directory, which its broker may be using.
pub struct Survivor {
    config: BrokerConfig,
    data_dir: PathBuf,
    identity: Inspected,
}

/// What an order would do, as far as one survivor can tell.
pub struct LocalPlan {
    pub response: RecoveryResponse,
    /// `None` if the response describes a recovery with the same list that has already begun.
    pub order: Option<RecoveryOrder>,
}

impl Survivor {
    /// # Errors
    /// Fails if the directory does not exist or belongs to another broker.
    pub fn open(config: BrokerConfig) -> Result<Survivor> {
        let data_dir = PathBuf::from(&config.fixed.data_dir);
        let identity = data_dir::inspect(&data_dir, config.broker_id())?;
        let identity = identity.with_context(|| {
            format!(
                "{} has no data of a broker: run the command on a survivor, with its configuration",
                data_dir.display()
            )
        })?;
        Ok(Survivor {
            config,
            data_dir,
            identity,
        })
    }

    /// The address for clients, if the broker is running and has no order to carry out first.
    pub fn client_address(&self) -> Option<String> {
        let listeners = self.config.client_listeners().ok()?;
        let is_serving = self.identity.is_locked && !is_ordered(&self.config);
        Some(
            listeners
                .first()
                .filter(|_| is_serving)?
                .advertised
                .to_string(),
        )
    }

    /// `lost` must be sorted. `awaited` has the peer addresses of survivors that the directory may not
    /// know. Blocks on the disk, and asks the other brokers.
    ///
    /// # Errors
    /// Says why the recovery is refused.
    #[boxed]
    pub async fn plan(&self, lost: &[i32], awaited: &BTreeMap<i32, String>) -> Result<LocalPlan> {
        let me = self.config.broker_id();
        ensure!(
            !lost.contains(&me.0),
            "this is the data directory of broker {me}, which the list has as lost: run the command \
             on the survivors"
        );
        let journal_dir = data_dir::journal_files_dir(&self.config)?;
        let incarnation = self.identity.incarnation.as_u128();
        let stored = StoredReplicas::read(&self.data_dir, &journal_dir, me, incarnation)?;
        let image = load_metadata(&stored)?;
        if let Some(latest) = repeated(&image, lost, &[]) {
            let response = RecoveryResponse {
                recovery: latest.clone(),
                ..RecoveryResponse::default()
            };
            return Ok(LocalPlan {
                response,
                order: None,
            });
        }
        let version = self.identity.format_version;
        ensure!(
            version >= FIRST_WITH_FORCED_RECOVERY || stored.is_rebuilding,
            "a forced recovery needs metadata.version {FIRST_WITH_FORCED_RECOVERY}, and this data \
             directory is at {version}; see docs/guides/recovery.md"
        );
        let mut addresses = self.addresses(&stored, &image);
        addresses.extend(awaited.clone());
        let order = RecoveryOrder {
            lost: lost.to_vec(),
            position: stored.recoveries.len(),
            addresses,
            awaited: awaited.keys().copied().collect(),
            choice: None,
        };
        self.check_other_brokers(&stored, &order).await?;
        // Some of the lost brokers may have joined after this directory was last written.
        ensure!(
            lost.iter()
                .any(|broker| order.addresses.contains_key(broker)),
            "none of the listed brokers is a member of the cluster, as far as this data directory shows"
        );
        Ok(LocalPlan {
            response: self.describe(&stored, image, &order)?,
            order: Some(order),
        })
    }

    /// Stores the order durably, and returns its path. An equal one keeps the choice that it has.
    ///
    /// # Errors
    /// Fails if the data directory cannot be written.
    pub fn store(&self, order: &RecoveryOrder) -> Result<PathBuf> {
        let path = RecoveryOrder::path(&self.data_dir);
        let earlier = RecoveryOrder::read(&self.data_dir).ok().flatten();
        let is_equal = |earlier: RecoveryOrder| {
            (&earlier.lost, earlier.position) == (&order.lost, order.position)
                && (earlier.choice.is_some() || earlier == *order)
        };
        let written = match earlier.is_some_and(is_equal) {
            true => RecoveryOrder::renew(&self.data_dir),
            false => order.write(&self.data_dir),
        };
        written.with_context(|| format!("cannot write {}", path.display()))?;
        Ok(path)
    }

    fn addresses(&self, stored: &StoredReplicas, image: &MetadataImage) -> BTreeMap<i32, String> {
        let seeds = self
            .config
            .seeds()
            .into_iter()
            .map(|s| (s.broker.0, s.address));
        let registered = image
            .brokers
            .values()
            .map(|b| (b.id.0, b.peer_address.clone()));
        seeds
            .chain(stored.admission().1.clone())
            .chain(registered)
            .collect()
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
        for other in stored.ask_brokers(cluster, &order.addresses, tls).await {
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

    /// Assumes that the other survivors are intact, and that the metadata has the voters.
    fn describe(
        &self,
        stored: &StoredReplicas,
        mut image: MetadataImage,
        order: &RecoveryOrder,
    ) -> Result<RecoveryResponse> {
        let (me, lost) = (self.config.broker_id(), &order.lost);
        let members = stored
            .report(METADATA_GROUP)?
            .membership
            .and_then(|m| m.membership);
        let voter_sets = members.into_iter().flat_map(|members| members.configs);
        let survival = voter_sets.map(|set| {
            let surviving = set
                .voters
                .iter()
                .filter(|id| !lost.contains(&(**id as i32)));
            (surviving.count() * 2).cmp(&set.voters.len())
        });
        let metadata = match survival.min() {
            Some(std::cmp::Ordering::Greater) => MetadataOutcome::Intact,
            Some(std::cmp::Ordering::Equal) => MetadataOutcome::Complete,
            _ => MetadataOutcome::SetBack,
        };
        let command = BeginRecovery {
            lost: lost.clone(),
            ordered_number: u64::MAX,
            metadata: metadata.into(),
            ..BeginRecovery::default()
        };
        let earlier_lost = image.replacements.absent();
        begin(&mut image, &command);
        let mut partitions = Vec::new();
        for recovering in image.recovering() {
            partitions.extend(self.describe_partition(
                stored,
                &image,
                recovering,
                &earlier_lost,
            )?);
        }
        let mut survivors = stored.members()?;
        survivors.extend(order.awaited.iter().copied().map(BrokerId).chain([me]));
        survivors.retain(|broker| !lost.contains(&broker.0));
        let others = survivors.iter().filter(|broker| **broker != me);
        let others = Vec::from_iter(others.map(BrokerId::to_string));
        Ok(RecoveryResponse {
            recovery: Recovery {
                partitions,
                ..image.recoveries.latest().cloned().unwrap_or_default()
            },
            is_plan: true,
            survivors: survivors.iter().map(|broker| broker.0).collect(),
            waiting_for: match &others[..] {
                [] => String::new(),
                [other] => format!("the same command and a restart on broker {other}"),
                _ => format!(
                    "the same command and a restart on the brokers {}",
                    others.join(", ")
                ),
            },
            ..RecoveryResponse::default()
        })
    }

    /// `None` if the partition keeps a majority.
    fn describe_partition(
        &self,
        stored: &StoredReplicas,
        image: &MetadataImage,
        Recovering { part, meta, .. }: Recovering<'_>,
        earlier_lost: &[BrokerId],
    ) -> Result<Option<PartitionRecovery>> {
        let survival = meta.voter_sets().map(|set| {
            let voters = set.iter().filter(|broker| !earlier_lost.contains(broker));
            (image.present(set).len() * 2).cmp(&voters.count().max(1))
        });
        let survival = survival[0].min(survival[1]);
        if survival.is_gt() {
            return Ok(None);
        }
        let mut part = part.clone();
        let survivors = image.present(&meta.replicas);
        part.set_outcome(match survivors.is_empty() {
            true => PartitionOutcome::Restarted,
            false => PartitionOutcome::Forced,
        });
        part.may_have_lost |= survival.is_lt() || stored.is_rebuilding;
        part.chosen = survivors
            .first()
            .filter(|_| survivors.len() == 1)
            .map(|broker| broker.0);
        let name = MetadataImage::partition_dir_name(&part.topic, part.partition as usize);
        let dir = self.data_dir.join("partitions").join(name);
        part.records = stored
            .summary(GroupId(part.group), &dir)?
            .map(|log| surviving_records(&log));
        Ok(Some(part))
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
