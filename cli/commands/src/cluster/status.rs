//! `tidelog cluster status`: shows brokers and partitions, and whether all partitions are
//! available.

use super::diagnosis::{self, Diagnosis};
use super::{check, copies};
use crate::output::{Table, Target};
use crate::partial::Partial;
use crate::partitions::hidden;
use crate::topic::ongoing_reassignments;
use crate::units;
use anyhow::{Result, bail};
use clap::Args;
use serde_json::json;
use std::collections::BTreeSet;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::{
    Admin, ClientConfig, ClusterInfo, Error, ErrorKind, PartitionInfo, Reassignment, RetryPolicy,
    Severity, TopicInfo,
};
use tidelog_ops::diagnosis::{Facts, partition_list as list, problems};
use tidelog_ops::inspection;
use tokio::time::{Instant, sleep, timeout};

/// Elections and the last steps of reassignments take less than this, so only longer-lasting
/// problems are reported.
const GRACE_PERIOD: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// After waiting this long, the command prints what it is waiting for.
const NOTICE_DELAY: Duration = Duration::from_secs(3);

#[derive(Debug, Args)]
pub struct Show {
    /// Wait up to this many seconds for the cluster to become healthy, including for brokers to
    /// start
    #[arg(long, value_name = "SECONDS", value_parser = units::seconds)]
    wait: Option<u64>,
    /// Also require that all voters and replicas are up and in sync, as before the restart of a broker
    #[arg(long)]
    replicated: bool,
    #[command(flatten)]
    partial: Partial,
}

impl Show {
    pub async fn run(&self, target: &Target) -> Result<()> {
        let snapshot = self.poll(target).await?;
        let status = snapshot.status(self.replicated);
        let mut out = std::io::stdout().lock();
        if target.json() {
            status.print_json(&mut out)?;
        } else {
            status.print_text(&mut out)?;
        }
        let problems = status.problems();
        if !problems.is_empty() {
            bail!("the cluster is unhealthy: {}", problems.join("; "));
        }
        hidden::check_all(&Admin::new(target.client()?).await?, self.partial).await
    }

    /// Polls until the cluster is healthy or the wait expires, and returns the last state.
    async fn poll(&self, target: &Target) -> Result<ClusterSnapshot> {
        let began = Instant::now();
        let limit = Duration::from_secs(self.wait.unwrap_or(0));
        let (mut admin, mut no_retry) = connect(target, began + limit).await?;
        let mut reported = String::new();
        loop {
            let snapshot = ClusterSnapshot::take(&admin, &no_retry).await;
            let (problems, limit) = match &snapshot {
                Ok(snapshot) => (
                    snapshot.status(self.replicated).problems().join("; "),
                    limit.max(GRACE_PERIOD),
                ),
                Err(error) => (format!("{error:#}"), limit),
            };
            let waited = began.elapsed();
            if problems.is_empty() || waited >= limit {
                return snapshot;
            }
            if waited >= NOTICE_DELAY && problems != reported {
                eprintln!("still waiting: {problems}");
                reported = problems;
            }
            sleep(POLL_INTERVAL).await;
            // A broker that hangs keeps its connections open, so they would be used again.
            if snapshot.is_ok_and(|snapshot| snapshot.diagnosis.is_leader_silent())
                && let Ok(clients) = connect(target, Instant::now()).await
            {
                (admin, no_retry) = clients;
            }
        }
    }
}

/// The output of the command with `--output json`, whether or not the cluster is healthy.
pub async fn as_json(config: &ClientConfig) -> Result<String> {
    let admin = Admin::new(config.clone()).await?;
    let no_retry = Admin::new(config.clone().with_retry(RetryPolicy::never())).await?;
    let snapshot = ClusterSnapshot::take(&admin, &no_retry).await?;
    let mut json = Vec::new();
    snapshot.status(false).print_json(&mut json)?;
    Ok(String::from_utf8(json)?)
}

/// Connects one client that retries and one that does not. Unreachable brokers are retried until
/// `until`.
async fn connect(target: &Target, until: Instant) -> Result<(Admin, Admin)> {
    loop {
        match Admin::new(target.client()?).await {
            Err(Error::NoBroker { .. }) if Instant::now() < until => sleep(POLL_INTERVAL).await,
            Err(error) if error.kind() == Some(ErrorKind::NoMajority) && Instant::now() < until => {
                sleep(POLL_INTERVAL).await;
            }
            admin => {
                let no_retry = target.client()?.with_retry(RetryPolicy::never());
                return Ok((admin?, Admin::new(no_retry).await?));
            }
        }
    }
}

/// The state that the cluster reports at one moment.
struct ClusterSnapshot {
    cluster: ClusterInfo,
    topics: Vec<Arc<TopicInfo>>,
    moving: Vec<Reassignment>,
    diagnosis: Diagnosis,
}

impl ClusterSnapshot {
    async fn take(admin: &Admin, no_retry: &Admin) -> Result<ClusterSnapshot> {
        let mut cluster = admin.describe_cluster().await?;
        let topics = admin.list_topics().await?;
        let (quorum, recovery) = match diagnosis::quorum(no_retry).await {
            Ok(quorum) => (quorum, diagnosis::recovery(admin).await),
            Err(error) => (None, Err(error)),
        };
        let members = quorum.map(|quorum| [quorum.voters, quorum.observers]);
        let [voters, observers] = (members.unwrap_or_default())
            .map(|replicas| replicas.iter().map(|replica| replica.id).collect());
        let (recovery, quorum_error) = match recovery {
            Ok(findings) => (findings, None),
            Err(error) => (Vec::new(), Some(error)),
        };
        let mut down = Vec::new();
        let moving = if quorum_error.is_none() {
            let described = timeout(diagnosis::REQUEST_TIMEOUT, no_retry.describe_brokers());
            if let Ok(Ok((_, brokers))) = described.await {
                down.extend(brokers.iter().map(|broker| broker.id));
            }
            ongoing_reassignments(admin, None).await?
        } else {
            // A broker that is cut off from the others may still consider itself the controller.
            cluster.controller = None;
            let reported = timeout(
                diagnosis::REQUEST_TIMEOUT,
                ongoing_reassignments(admin, None),
            )
            .await;
            reported.ok().and_then(Result::ok).unwrap_or_default()
        };
        let (unwritable, copies) = tokio::join!(
            diagnosis::unwritable(admin, &cluster, &topics, &moving, &recovery),
            inspection::copies(no_retry),
        );
        Ok(ClusterSnapshot {
            cluster,
            topics,
            moving,
            diagnosis: Diagnosis {
                quorum_error,
                voters,
                observers,
                down,
                unwritable,
                recovery,
                copies: copies.unwrap_or_default(),
            },
        })
    }

    fn status(&self, needs_replication: bool) -> Status<'_> {
        Status {
            needs_replication,
            ..Status::new(&self.cluster, &self.topics, &self.moving, &self.diagnosis)
        }
    }
}

struct Status<'a> {
    cluster: &'a ClusterInfo,
    topics: usize,
    brokers: Vec<BrokerStatus>,
    partitions: usize,
    /// Each as `TOPIC-PARTITION`.
    without_leader: Vec<String>,
    under_replicated: Vec<String>,
    moving: Vec<String>,
    diagnosis: &'a Diagnosis,
    needs_replication: bool,
}

struct BrokerStatus {
    id: i32,
    /// `None` if the broker has replicas or a copy of the metadata, but the cluster does not list it,
    /// which means that it is down.
    address: Option<String>,
    rack: Option<String>,
    leaders: usize,
    replicas: usize,
    out_of_sync: usize,
}

impl<'a> Status<'a> {
    fn new(
        cluster: &'a ClusterInfo,
        topics: &[Arc<TopicInfo>],
        moving: &[Reassignment],
        diagnosis: &'a Diagnosis,
    ) -> Status<'a> {
        let partitions: Vec<(&TopicInfo, &PartitionInfo)> = topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(move |p| (&**topic, p)))
            .collect();
        let mut ids: Vec<i32> = cluster.brokers.iter().map(|broker| broker.id).collect();
        ids.extend(partitions.iter().flat_map(|(_, p)| &p.replicas));
        ids.extend(diagnosis.voters.iter().chain(&diagnosis.observers));
        ids.extend(&diagnosis.down);
        ids.sort_unstable();
        ids.dedup();
        let brokers = ids.into_iter().map(|id| {
            let info = cluster.brokers.iter().find(|broker| broker.id == id);
            let has = |p: &PartitionInfo| p.replicas.contains(&id);
            let count = |of: &dyn Fn(&PartitionInfo) -> bool| {
                partitions.iter().filter(|(_, p)| of(p)).count()
            };
            BrokerStatus {
                id,
                address: info.map(|broker| broker.address()),
                rack: info.and_then(|broker| broker.rack.clone()),
                leaders: count(&|p| p.leader == Some(id)),
                replicas: count(&has),
                out_of_sync: count(&|p| has(p) && !p.in_sync.contains(&id)),
            }
        });
        let named = |of: &dyn Fn(&PartitionInfo) -> bool| {
            let some = partitions.iter().filter(|(_, p)| of(p));
            some.map(|(topic, p)| format!("{}-{}", topic.name, p.index))
                .collect()
        };
        Status {
            cluster,
            topics: topics.len(),
            brokers: brokers.collect(),
            partitions: partitions.len(),
            without_leader: named(&|p| p.leader.is_none()),
            under_replicated: named(&|p| p.in_sync.len() < p.replicas.len()),
            moving: moving.iter().map(|m| m.partition.to_string()).collect(),
            diagnosis,
            needs_replication: false,
        }
    }

    /// The reasons why the cluster is not fully available; empty if it is. Under-replication is one
    /// only on request, because it is normal after the loss of a broker.
    fn problems(&self) -> Vec<String> {
        let all = problems(&self.facts()).into_iter();
        all.filter(|problem| self.needs_replication || problem.severity == Severity::Failure)
            .map(|problem| problem.text)
            .collect()
    }

    fn facts(&self) -> Facts<'_> {
        let unwritable = &self.diagnosis.unwritable;
        let down = self.brokers.iter().filter(|broker| {
            broker.address.is_none()
                && (broker.replicas > 0 || self.diagnosis.voters.contains(&broker.id))
        });
        // The replicas of such a broker may be in sync, but count towards no majority.
        let findings = self.diagnosis.recovery.iter().filter(|finding| {
            diagnosis::DISK_FAULTS.contains(&&*finding.check)
                || ["rebuild", "network-tunnel"].contains(&&*finding.check)
        });
        Facts {
            partitions: self.partitions,
            quorum_error: self.diagnosis.quorum_error.as_deref(),
            unavailable: vec![
                ("partitions without a leader", &self.without_leader[..]),
                (
                    "partitions that reject writes because too few replicas are in sync",
                    &unwritable.lack_replicas[..],
                ),
                (
                    "partitions that reject writes because disks are full or hang",
                    &unwritable.lack_disks[..],
                ),
                (
                    "under-replicated partitions whose state is unknown because their settings \
                     cannot be read, which needs DescribeConfigs",
                    &unwritable.unknown[..],
                ),
            ],
            under_replicated: (self.under_replicated.len(), self.under_replicated.clone()),
            down: down.map(|broker| (broker.id, None)).collect(),
            findings: findings.map(|finding| (&*finding.problem, "")).collect(),
            ..Facts::default()
        }
    }

    /// The voters of the metadata quorum that the cluster does not list.
    fn voters_down(&self) -> Vec<i32> {
        let is_listed = |id: &i32| self.cluster.brokers.iter().any(|broker| broker.id == *id);
        let voters = self.diagnosis.voters.iter().copied();
        voters.filter(|id| !is_listed(id)).collect()
    }

    fn voters_text(&self) -> String {
        let down = self.voters_down();
        let voters = self
            .diagnosis
            .voters
            .iter()
            .map(|id| match down.contains(id) {
                true => format!("{id} (down)"),
                false => id.to_string(),
            });
        match self.diagnosis.voters.is_empty() {
            true => "unknown".to_owned(),
            false => voters.collect::<Vec<_>>().join(", "),
        }
    }

    fn print_text(&self, out: &mut impl Write) -> Result<()> {
        writeln!(out, "cluster           {}", self.cluster.id)?;
        let controller = self.cluster.controller;
        let controller = controller.map_or("none".to_owned(), |id| id.to_string());
        writeln!(out, "controller        {controller}")?;
        writeln!(out, "voters            {}", self.voters_text())?;
        writeln!(out, "topics            {}", self.topics)?;
        writeln!(out, "partitions        {}", self.partitions)?;
        writeln!(out, "no leader         {}", list(&self.without_leader))?;
        writeln!(out, "under-replicated  {}", list(&self.under_replicated))?;
        writeln!(out, "reassigning       {}", list(&self.moving))?;
        writeln!(out)?;
        for finding in &self.diagnosis.recovery {
            check::print_text(finding, out)?;
        }
        let mut table = Table::new([
            "BROKER",
            "ADDRESS",
            "RACK",
            "LEADERS",
            "REPLICAS",
            "OUT OF SYNC",
        ]);
        for broker in &self.brokers {
            table.row([
                broker.id.to_string(),
                broker.address.clone().unwrap_or_else(|| "down".to_owned()),
                broker.rack.clone().unwrap_or_else(|| "-".to_owned()),
                broker.leaders.to_string(),
                broker.replicas.to_string(),
                broker.out_of_sync.to_string(),
            ]);
        }
        table.print(out)?;
        Ok(copies::print_text(&self.diagnosis.copies, out)?)
    }

    fn print_json(&self, out: &mut impl Write) -> Result<()> {
        let findings = self.diagnosis.recovery.iter();
        let (held, recovery): (Vec<_>, Vec<_>) = findings.partition(|found| found.check == "held");
        let (disks, recovery): (Vec<_>, Vec<_>) = (recovery.into_iter())
            .partition(|found| diagnosis::DISK_FAULTS.contains(&&*found.check));
        let (network, recovery): (Vec<_>, Vec<_>) =
            (recovery.into_iter()).partition(|found| found.check.starts_with("network"));
        let (maintenance, recovery): (Vec<_>, Vec<_>) =
            (recovery.into_iter()).partition(|found| found.check == "maintenance");
        let unwritable = &self.diagnosis.unwritable;
        let mut refusing = unwritable.lack_replicas.clone();
        let known = BTreeSet::from_iter(&unwritable.lack_replicas);
        refusing.extend(
            unwritable
                .lack_disks
                .iter()
                .filter(|name| !known.contains(name))
                .cloned(),
        );
        let brokers = self.brokers.iter().map(|broker| {
            json!({
                "id": broker.id,
                "address": broker.address,
                "rack": broker.rack,
                "leaders": broker.leaders,
                "replicas": broker.replicas,
                "replicas_behind": broker.out_of_sync,
                "copying": self.diagnosis.copies.get(&broker.id).map(copies::to_json),
            })
        });
        let status = json!({
            "cluster_id": self.cluster.id,
            "controller": self.cluster.controller,
            "topics": self.topics,
            "partitions": self.partitions,
            "partitions_without_leader": self.without_leader,
            "partitions_under_replicated": self.under_replicated,
            "partitions_moving": self.moving,
            "partitions_refusing_writes": refusing,
            "partitions_unknown": unwritable.unknown,
            "voters": self.diagnosis.voters,
            "voters_down": self.voters_down(),
            "disks": Vec::from_iter(disks.into_iter().map(check::to_json)),
            "network": Vec::from_iter(network.into_iter().map(check::to_json)),
            "maintenance": Vec::from_iter(maintenance.into_iter().map(check::to_json)),
            "problems": self.problems(),
            "recovery": Vec::from_iter(recovery.into_iter().map(check::to_json)),
            // Without a controller, no findings are requested.
            "held": self.diagnosis.quorum_error.is_none().then_some(!held.is_empty()),
            "brokers": brokers.collect::<Vec<_>>(),
        });
        Ok(writeln!(out, "{status}")?)
    }
}
