//! Gets this broker's new data directory admitted, unless it helps to form a cluster.

use crate::cluster::Cluster;
use bytes::Bytes;
use prost::Message as _;
use std::time::Duration;
use tidelog_broker_metadata::metadata::command::{
    Command, Envelope, RegisterBroker, Rejection, Reply,
};
use tidelog_replication::{Admission, BrokerId, Replaces};
use tidelog_values::escape::printable;
use tokio::time::Instant;

/// The interval between checks while no member of a cluster has responded.
const POLL_INTERVAL: Duration = Duration::from_millis(30);
pub(super) const RETRY_BACKOFF: Duration = Duration::from_millis(250);
/// A refusal that lasts is logged at this interval. Most end sooner, and are not logged.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
const FIRST_REPORT_DELAY: Duration = Duration::from_secs(2);
/// A broker exits once its id has been in use for this long, plus the time that it takes to suspect
/// a broker. If it went on waiting, it would replace the other one during that one's next restart.
const ID_IN_USE_LIMIT: Duration = Duration::from_secs(10);

/// Returns once the data directory is no longer new.
///
/// # Errors
/// Says why the broker must exit.
pub async fn await_admission(
    cluster: &Cluster,
    registration: &RegisterBroker,
) -> Result<(), String> {
    let mut refusals = Refusals::new(
        cluster,
        "the data directory is empty, and is not admitted yet",
    );
    for attempt in 0_usize.. {
        let sponsors = cluster.node.sponsors();
        if !cluster.node.facts().is_new {
            break;
        }
        let admission = match sponsors.get(attempt % sponsors.len().max(1)) {
            Some(sponsor) => Some(ask(cluster, *sponsor, registration).await),
            None => register(cluster, registration).await,
        };
        match admission {
            None => {
                let formed = cluster.node.wait_until(|facts| !facts.is_new);
                let _ = tokio::time::timeout(POLL_INTERVAL, formed).await;
                continue;
            }
            Some(Admission::Admitted { generation }) => {
                log_admission(cluster, generation);
                break;
            }
            Some(refusal) => refusals.record(refusal)?,
        }
        tokio::time::sleep(RETRY_BACKOFF).await;
    }
    Ok(())
}

/// Reports why the cluster does not admit this broker's directory, and decides when to give up.
pub(super) struct Refusals<'a> {
    cluster: &'a Cluster,
    /// The state of the directory, with which each line of the log begins.
    state: &'static str,
    in_use_since: Option<Instant>,
    next_report: Option<Instant>,
}

impl<'a> Refusals<'a> {
    pub fn new(cluster: &'a Cluster, state: &'static str) -> Refusals<'a> {
        Refusals {
            cluster,
            state,
            in_use_since: None,
            next_report: None,
        }
    }

    /// # Errors
    /// Says why the broker must exit.
    pub fn record(&mut self, refusal: Admission) -> Result<(), String> {
        let suspicion = Duration::from_millis(self.cluster.config.fixed.peer_suspicion_timeout_ms);
        let reason = match refusal {
            Admission::Admitted { .. } => return Ok(()),
            Admission::Rejected(reason) => return Err(printable(&reason).to_string()),
            Admission::IdInUse(reason) => {
                let since = self.in_use_since.get_or_insert_with(Instant::now);
                if since.elapsed() >= ID_IN_USE_LIMIT + suspicion {
                    return Err(printable(&reason).to_string());
                }
                reason
            }
            Admission::CanReplace { loss } => {
                self.in_use_since = None;
                awaited_consent(self.cluster, loss.as_deref()).unwrap_or_default()
            }
            Admission::Wait(reason) => {
                self.in_use_since = None;
                reason
            }
        };
        let reason = printable(&reason).to_string();
        let first = || Instant::now() + FIRST_REPORT_DELAY;
        let due = self.next_report.get_or_insert_with(first);
        if Instant::now() >= *due {
            *due = Instant::now() + REPORT_INTERVAL;
            tracing::warn!("{}: {reason}", self.state);
        }
        *self.cluster.admission_refusal.lock() = Some(reason);
        Ok(())
    }
}

/// What the operator must do, if this broker may not replace its earlier directory without consent.
/// `loss` describes the partitions that only that directory has.
pub(super) fn awaited_consent(cluster: &Cluster, loss: Option<&str>) -> Option<String> {
    let cause = match cluster.config.fixed.broker_replacement_consent {
        _ if cluster.data_dir.has_consent() => return None,
        true => "broker.replacement.consent is set",
        false if cluster.node.is_duplicate() => "another process has been running with this id",
        false => loss?,
    };
    Some(format!(
        "{cause}, and nothing was changed. Start broker {} on its current data directory, or, if that \
         is lost for good, run `tidelog directory admit` with this broker's configuration. Partitions \
         without another replica are then lost",
        cluster.id
    ))
}

async fn ask(cluster: &Cluster, sponsor: BrokerId, registration: &RegisterBroker) -> Admission {
    let registration = Bytes::from(registration.encode_to_vec());
    let replaces = match awaited_consent(cluster, None) {
        Some(_) => Replaces::Nothing,
        None if cluster.data_dir.has_consent() => Replaces::Anything,
        None => Replaces::Redundant,
    };
    let admission = cluster
        .node
        .request_admission(sponsor, registration, replaces);
    admission
        .await
        .unwrap_or_else(|error| Admission::Wait(error.to_string()))
}

/// Registers on an ordinary connection that was opened before the cluster formed. `None` if
/// the command was not committed.
async fn register(cluster: &Cluster, registration: &RegisterBroker) -> Option<Admission> {
    let command = Envelope::of(Command::RegisterBroker(registration.clone())).encode_to_vec();
    let reply = cluster.node.forward_registration(command.into());
    let reply = Reply::decode(reply.await?).ok()?;
    if reply.refusal() != Rejection::None {
        return Some(Admission::Rejected(reply.message));
    }
    Some(match cluster.node.enter_as_registered().await {
        Ok(()) => Admission::Admitted { generation: 0 },
        Err(error) => Admission::Wait(error.to_string()),
    })
}

fn log_admission(cluster: &Cluster, generation: u64) {
    if generation > 0 {
        tracing::warn!(
            "the data directory was empty, and is admitted as generation {generation} of broker \
             {}: its replicas will be rebuilt from the other brokers",
            cluster.id
        );
    }
}
