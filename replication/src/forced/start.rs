//! Carries out an operator's order before the metadata group is opened. Every step can be repeated
//! after a crash.

use super::agreement::{Facts, Step, next_step};
use super::closed;
use super::conflicts::list;
use super::order::RecoveryOrder;
use crate::config::NodeConfig;
use crate::error::ReplicationError;
use crate::ids::{BrokerId, METADATA_GROUP};
use crate::lineage::history::{self, MetadataRecovery};
use crate::raft::forced::ReplicaReport;
use crate::raft::types::Command;
use crate::registry::NodeShared;
use crate::transport::{Transport, host_of};
use bytes::Bytes;
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::time::Duration;
use tidelog_proto_peer::peer::{Member, PendingRecovery, RecoveryReply};
use tokio::time::Instant;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A survivor that this broker does not know makes itself known by asking. If it is already waiting, it
/// asks within this many rounds, which last equally long on all survivors, and within this time.
const LISTENING_ROUNDS: u32 = 3;
const LISTENING_TIME: Duration = Duration::from_secs(1);
const FIRST_REPORT_DELAY: Duration = Duration::from_secs(2);
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// One survivor's part in the forced recovery of the metadata group.
pub struct Survivor<'a> {
    shared: &'a NodeShared,
    config: &'a NodeConfig,
    order: RecoveryOrder,
    report: ReplicaReport,
    /// The brokers that have responded at their addresses with an order for restored directories.
    confirmed: BTreeSet<i32>,
}

impl<'a> Survivor<'a> {
    /// Loads the earlier recoveries and the order. With an order, the transport accepts no peer until
    /// [`Survivor::act`] has returned. Call before any connection is made.
    ///
    /// # Errors
    /// Fails if one of the files cannot be read.
    pub fn load(
        shared: &'a NodeShared,
        config: &'a NodeConfig,
    ) -> Result<Option<Survivor<'a>>, ReplicationError> {
        let data_dir = &config.data_dir;
        let unreadable = |path: &Path, remedy: &str, error| {
            ReplicationError::Rejected(format!("cannot read {}: {error}; {remedy}", path.display()))
        };
        let recoveries = history::read(data_dir).map_err(|error| {
            let remedy =
                "copy it from another broker of this cluster or from a backup of this directory";
            unreadable(&data_dir.join(history::FILE_NAME), remedy, error)
        })?;
        let order = RecoveryOrder::read(data_dir).map_err(|error| {
            let remedy = "delete it, and run `tidelog cluster force-recover` again";
            unreadable(&RecoveryOrder::path(data_dir), remedy, error)
        })?;
        let count = recoveries.len();
        shared.transport.history.set_recoveries(recoveries);
        let Some(mut order) = order else {
            return Ok(None);
        };
        if order.position < count {
            // The broker has stopped just before the last step.
            RecoveryOrder::remove(data_dir).map_err(not_stored)?;
            return Ok(None);
        }
        let stored = shared.recovered.lock().get(&METADATA_GROUP).cloned();
        shared
            .transport
            .history
            .set_was_replaced(order.was_replaced);
        let lacks_state = shared.rebuild.is_active() || order.was_replaced;
        let report = closed::report(&stored.unwrap_or_default(), lacks_state);
        let report = report.map_err(|error| ReplicationError::Rejected(error.to_string()))?;
        if order.has_expired(data_dir) {
            RecoveryOrder::cancel(data_dir, "it was ordered more than an hour ago")
                .map_err(not_stored)?;
            return Ok(None);
        }
        if order.is_restored {
            // The operator may have corrected the list since the command.
            for seed in &config.seeds {
                order.set_address(seed.broker.0, &seed.address);
            }
        }
        let survivor = Survivor {
            shared,
            config,
            order,
            report,
            confirmed: BTreeSet::new(),
        };
        survivor.publish();
        Ok(Some(survivor))
    }

    /// The position of this recovery among those of the cluster, from 1.
    pub fn number(&self) -> u64 {
        self.order.position as u64 + 1
    }

    /// Lets the other survivors see this one's state.
    fn publish(&self) {
        let member = |(broker, address): (&i32, &String)| Member {
            broker: *broker,
            address: address.clone(),
            ..Member::default()
        };
        let choice = self.order.choice.as_ref();
        let addresses = self.order.addresses.iter();
        let known =
            addresses.filter(|(id, _)| !self.order.is_restored || self.confirmed.contains(id));
        let pending = PendingRecovery {
            lost: self.order.lost.clone(),
            report: Some(self.report.clone()),
            members: known.map(member).collect(),
            choice: choice.map(MetadataRecovery::to_wire).unwrap_or_default(),
            is_restored: self.order.is_restored,
        };
        self.shared.transport.history.set_pending(Some(pending));
    }

    /// Asks the other brokers once, and learns the addresses that they know.
    async fn ask_others(&mut self) -> BTreeMap<BrokerId, RecoveryReply> {
        let (transport, order) = (&self.shared.transport, &mut self.order);
        for (broker, address) in transport.history.askers() {
            order.set_address(broker, &address);
        }
        let mut addresses = order.addresses.clone();
        addresses.retain(|broker, _| !order.is_restored || !order.lost.contains(broker));
        // TLS accepts only the certificates of known hosts. The brokers are not made peers yet, because
        // an address may be that of the cluster which this directory was copied from.
        let hosts = addresses.values().map(|at| host_of(at).to_owned());
        transport.set_joining_hosts(hosts.collect());
        let replies = ask_all(transport, &addresses).await;
        for (broker, reply) in &replies {
            let Some(pending) = &reply.pending else {
                continue;
            };
            if order.is_restored && pending.is_restored {
                self.confirmed.insert(broker.0);
            }
            for Member {
                broker, address, ..
            } in &pending.members
            {
                let is_wanted = match order.is_restored {
                    true => !self.confirmed.contains(broker),
                    false => !order.addresses.contains_key(broker),
                };
                if is_wanted && pending.is_restored == order.is_restored {
                    order.set_address(*broker, address);
                }
            }
        }
        self.publish();
        replies
    }

    /// Waits until the survivors have agreed. Returns `None` if the order is cancelled instead.
    ///
    /// # Errors
    /// Fails if this broker cannot follow the others, or cannot store its choice.
    pub async fn agree(&mut self) -> Result<Option<MetadataRecovery>, ReplicationError> {
        let choice = self.await_agreement().await?;
        // The node connects to the stored addresses once its hello has the recovery.
        let (transport, order) = (&self.shared.transport, &self.order);
        transport.fence.update(|roster| {
            if order.is_restored {
                // They may be those of the original cluster.
                roster.addresses.clear();
                roster.former_addresses.values_mut().for_each(String::clear);
            }
            for (broker, address) in &order.addresses {
                let has_agreed = choice
                    .as_ref()
                    .is_some_and(|c| c.survivors.contains(broker));
                if has_agreed {
                    roster.record_announced(*broker, address);
                } else if !order.is_restored {
                    roster.record_registered(*broker, address);
                }
            }
            roster.addresses.remove(&self.config.broker.0);
        });
        let synced = transport.fence.sync(&transport.host).await;
        synced.map(|()| choice).map_err(not_stored)
    }

    async fn await_agreement(&mut self) -> Result<Option<MetadataRecovery>, ReplicationError> {
        let (transport, me) = (&self.shared.transport, self.config.broker);
        let mut next_report = Instant::now() + FIRST_REPORT_DELAY;
        let (began, mut rounds) = (Instant::now(), 0);
        loop {
            rounds = LISTENING_ROUNDS.min(rounds + 1);
            let has_listened = rounds == LISTENING_ROUNDS && began.elapsed() >= LISTENING_TIME;
            let replies = self.ask_others().await;
            let step = next_step(&Facts {
                me,
                order: &self.order,
                report: &self.report,
                hello: &transport.hello(),
                roster: &transport.fence.read(Clone::clone),
                replies: &replies,
            });
            match step {
                Step::Act(choice) => return Ok(Some(choice)),
                Step::Cancel(reason) => {
                    self.store(move |data_dir| RecoveryOrder::cancel(data_dir, &reason))
                        .await?;
                    transport.history.set_pending(None);
                    return Ok(None);
                }
                Step::Record(_) if !has_listened => tokio::time::sleep(POLL_INTERVAL).await,
                Step::Fail(reason) => {
                    let reason = format!("the forced recovery has failed: {reason}");
                    return Err(ReplicationError::Rejected(reason));
                }
                Step::Record(choice) => {
                    self.order.choice = Some(choice);
                    let order = self.order.clone();
                    self.store(move |data_dir| order.write(data_dir)).await?;
                    self.publish();
                }
                Step::Wait(reason) => {
                    if Instant::now() >= next_report {
                        next_report = Instant::now() + REPORT_INTERVAL;
                        tracing::warn!("the forced recovery is waiting: {reason}");
                    }
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            }
        }
    }

    /// Begins the new history, with `command` as its first change of the metadata.
    ///
    /// # Errors
    /// Fails if the data directory cannot be written.
    pub async fn act(
        self,
        choice: MetadataRecovery,
        command: Option<Bytes>,
    ) -> Result<(), ReplicationError> {
        if let Some(start) = choice.start {
            let versioned = true;
            let command = command.map(|command| Command::Metadata { command, versioned });
            closed::force(self.shared, METADATA_GROUP, start, command)?;
            tracing::warn!(
                "forced the metadata group to continue with the log of broker {}; lost brokers: {}",
                start.broker,
                list(&choice.lost)
            );
        }
        let history = &self.shared.transport.history;
        let mut recoveries = history.recoveries();
        recoveries.push(choice);
        let (journal, stored) = (self.shared.journal.clone(), recoveries.clone());
        self.store(move |data_dir| {
            if !journal.sync_barrier() {
                return Err(io::Error::other("the journal is closed"));
            }
            history::write(data_dir, &stored)?;
            RecoveryOrder::remove(data_dir)
        })
        .await?;
        history.set_recoveries(recoveries);
        history.set_pending(None);
        Ok(())
    }

    async fn store(
        &self,
        write: impl FnOnce(&Path) -> io::Result<()> + Send + 'static,
    ) -> Result<(), ReplicationError> {
        let (host, data_dir) = (&self.shared.transport.host, self.config.data_dir.clone());
        let written = host.spawn_blocking(move || write(&data_dir)).await;
        written
            .map_err(io::Error::other)
            .flatten()
            .map_err(not_stored)
    }
}

/// The replies of the other brokers of this cluster, without those on a new data directory.
pub(super) async fn ask_all(
    transport: &Transport,
    addresses: &BTreeMap<i32, String>,
) -> BTreeMap<BrokerId, RecoveryReply> {
    let ask = async |broker: i32, address: String| {
        let reply = transport.query_recovery(&address).await.ok()?;
        let hello = reply.hello.as_ref()?;
        let is_member = !hello.is_new && hello.cluster == transport.cluster();
        (is_member && hello.broker == broker).then_some((BrokerId(broker), reply))
    };
    let mut others = addresses.clone();
    others.remove(&transport.identity.broker.0);
    let replies = join_all(others.into_iter().map(|(broker, at)| ask(broker, at))).await;
    replies.into_iter().flatten().collect()
}

fn not_stored(source: io::Error) -> ReplicationError {
    let context = "cannot store the forced recovery in the data directory".to_owned();
    ReplicationError::Io { context, source }
}
