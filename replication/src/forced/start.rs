//! Carries out an operator's order before the metadata group is opened. Every step can be repeated
//! after a crash.

use super::agreement::{Facts, Step, next_step};
use super::closed;
use super::order::RecoveryOrder;
use crate::config::NodeConfig;
use crate::error::ReplicationError;
use crate::ids::{BrokerId, METADATA_GROUP};
use crate::raft::forced::ReplicaReport;
use crate::raft::types::Command;
use crate::registry::NodeShared;
use crate::transport::history::{self, MetadataRecovery};
use crate::transport::{Handler, Transport};
use bytes::Bytes;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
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
        let Some(order) = order else {
            return Ok(None);
        };
        if order.position < count {
            // The broker has stopped just before the last step.
            RecoveryOrder::remove(data_dir).map_err(not_stored)?;
            return Ok(None);
        }
        let stored = shared.recovered.lock().get(&METADATA_GROUP).cloned();
        let report = closed::report(&stored.unwrap_or_default(), shared.rebuild.is_active());
        let report = report.map_err(|error| ReplicationError::Rejected(error.to_string()))?;
        if order.has_expired(data_dir) {
            RecoveryOrder::cancel(data_dir, "it was ordered more than an hour ago")
                .map_err(not_stored)?;
            return Ok(None);
        }
        let survivor = Survivor {
            shared,
            config,
            order,
            report,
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
        let pending = PendingRecovery {
            lost: self.order.lost.clone(),
            report: Some(self.report.clone()),
            members: self.order.addresses.iter().map(member).collect(),
            choice: choice.map(MetadataRecovery::to_wire).unwrap_or_default(),
            is_restored: false,
        };
        self.shared.transport.history.set_pending(Some(pending));
    }

    /// Waits until the survivors have agreed. Returns `None` if the order is cancelled instead.
    ///
    /// # Errors
    /// Fails if this broker cannot follow the others, or cannot store its choice.
    pub async fn agree(
        &mut self,
        handler: &Arc<dyn Handler>,
    ) -> Result<Option<MetadataRecovery>, ReplicationError> {
        let (transport, me) = (&self.shared.transport, self.config.broker);
        let mut next_report = Instant::now() + FIRST_REPORT_DELAY;
        let (began, mut rounds) = (Instant::now(), 0);
        loop {
            rounds = LISTENING_ROUNDS.min(rounds + 1);
            let has_listened = rounds == LISTENING_ROUNDS && began.elapsed() >= LISTENING_TIME;
            for (broker, address) in transport.history.askers() {
                self.order.addresses.entry(broker).or_insert(address);
            }
            // TLS accepts only the certificates of known peers.
            for (broker, address) in &self.order.addresses {
                transport.set_peer(BrokerId(*broker), address, handler);
            }
            let replies = ask_all(transport, &self.order.addresses).await;
            let pending = replies.values().filter_map(|reply| reply.pending.as_ref());
            for member in pending.flat_map(|pending| &pending.members) {
                let address = || member.address.clone();
                self.order
                    .addresses
                    .entry(member.broker)
                    .or_insert_with(address);
            }
            let step = next_step(&Facts {
                me,
                order: &self.order,
                report: &self.report,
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
                "forced the metadata group to continue with the log of broker {}, without the \
                 brokers {:?}",
                start.broker,
                choice.lost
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
