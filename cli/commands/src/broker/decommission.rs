//! `tidelog broker decommission`: moves all of a broker's replicas to other brokers.

use super::maintenance::{is_cordoned, is_on};
use crate::cluster::check::warnings;
use crate::partial::Partial;
use crate::partitions::hidden;
use crate::units;
use anyhow::{Result, bail};
use clap::Args;
use futures_util::future::join_all;
use serde_json::json;
use std::io::Write;
use std::time::{Duration, Instant};
use tidelog_client::{Admin, ConfigChange, ConfigResource, PartitionInfo, Reassignment};

/// A broker setting, so any tool that alters settings can set it.
const SETTING: &str = "broker.decommission";
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Minimum interval between progress lines.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);
/// Timeout for describing the broker's log directories.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
pub struct Decommission {
    id: i32,
    /// Cancel the decommission; the broker gets its share of the replicas back
    #[arg(long)]
    cancel: bool,
    /// Return immediately; run the command again without this option to see progress
    #[arg(long, conflicts_with = "cancel")]
    no_wait: bool,
    /// Stop waiting after this many seconds; the decommission continues
    #[arg(long, conflicts_with = "cancel", value_name = "SECONDS", value_parser = units::seconds)]
    wait: Option<u64>,
    #[command(flatten)]
    partial: Partial,
}

impl Decommission {
    /// Starts the decommission if necessary and reports progress until the broker has no replicas.
    ///
    /// # Errors
    /// Fails if the remaining brokers cannot take the replicas, or if `--wait` expires.
    pub async fn run(self, admin: &Admin, json: bool) -> Result<()> {
        let id = self.id;
        let resource = ConfigResource::Broker(id);
        if self.cancel {
            let change = ConfigChange::Delete(SETTING.to_owned());
            admin.alter_configs(&resource, &[change], false).await?;
            return report(json, &json!({"broker": id, "decommission": false}), || {
                format!(
                    "decommission of broker {id} cancelled; it will get its share of the \
                     replicas back"
                )
            });
        }
        hidden::check_all(admin, self.partial).await?;
        check(admin, id).await?;
        let change = ConfigChange::Set(SETTING.to_owned(), "true".to_owned());
        admin.alter_configs(&resource, &[change], false).await?;
        if self.no_wait {
            return report(json, &json!({"broker": id, "decommission": true}), || {
                format!(
                    "broker {id} is being decommissioned; run this again without --no-wait to \
                     see progress"
                )
            });
        }
        let limit = self.wait.map(Duration::from_secs);
        watch(admin, id, limit, json).await
    }
}

/// A live broker that is not being decommissioned.
struct Remaining {
    id: i32,
    is_cordoned: bool,
}

impl Remaining {
    async fn of(admin: &Admin, id: i32) -> Option<Remaining> {
        let is_cordoned = is_cordoned(admin, id).await;
        (!is_decommissioning(admin, id).await).then_some(Remaining { id, is_cordoned })
    }

    /// A cordoned broker keeps its replicas, but gets no new ones.
    fn can_host(&self, partition: &PartitionInfo) -> bool {
        !self.is_cordoned || partition.replicas.contains(&self.id)
    }
}

/// Reassignments and topics are fetched in separate requests. A reassignment that starts in between
/// inflates a partition's replica count, so the check fails only after this many attempts.
const CHECK_ATTEMPTS: usize = 3;

/// Checks that the other brokers can take all replicas. Skipped if the broker is already being
/// decommissioned.
async fn check(admin: &Admin, id: i32) -> Result<()> {
    let brokers = admin.describe_cluster().await?.brokers;
    let live: Vec<i32> = brokers.iter().map(|broker| broker.id).collect();
    if !live.contains(&id) {
        check_majorities(admin, id, &live).await?;
    } else if is_decommissioning(admin, id).await {
        return Ok(());
    }
    let others = live.iter().filter(|other| **other != id);
    let remaining = join_all(others.map(|other| Remaining::of(admin, *other))).await;
    let remaining: Vec<Remaining> = remaining.into_iter().flatten().collect();
    let mut found = None;
    for _ in 0..CHECK_ATTEMPTS {
        found = too_many_replicas(admin, id, &remaining).await?;
        if found.is_none() {
            return Ok(());
        }
    }
    let (topic, most) = found.unwrap_or_default();
    let remaining_brokers = remaining.len();
    if most <= remaining_brokers {
        bail!(
            "the brokers that could take the replicas of topic {topic} from broker {id} are cordoned; \
             delete cordoned.log.dirs on one of them, or add a broker first"
        );
    }
    bail!(
        "topic {topic} has {most} replicas, but only {remaining_brokers} brokers would remain without \
         broker {id}; add a broker first, or start one that is down"
    )
}

/// The replicas of a dead broker are copied from their leaders, so each partition needs a majority.
async fn check_majorities(admin: &Admin, id: i32, live: &[i32]) -> Result<()> {
    for topic in admin.list_topics().await? {
        for partition in &topic.partitions {
            let replicas = &partition.replicas;
            let up = replicas.iter().filter(|r| live.contains(r)).count();
            if replicas.contains(&id) && partition.leader.is_none() && up * 2 <= replicas.len() {
                bail!(
                    "broker {id} is down, and {}-{} cannot be reassigned with {up} of its {} \
                     replicas up; start the broker or, if it is lost for good, see `tidelog cluster \
                     force-recover`",
                    topic.name,
                    partition.index,
                    replicas.len()
                );
            }
        }
    }
    Ok(())
}

/// Finds a topic on broker `id` with more replicas than the remaining brokers can host, and returns its
/// replica count.
async fn too_many_replicas(
    admin: &Admin,
    id: i32,
    remaining: &[Remaining],
) -> Result<Option<(String, usize)>> {
    // Until a reassignment completes, the replica list still includes the replicas being removed.
    let reassignments = admin.list_reassignments(None).await?;
    for topic in admin.list_topics().await? {
        let hosted = topic.partitions.iter().filter(|p| p.replicas.contains(&id));
        let removing = |index: i32| {
            let of = |m: &&Reassignment| {
                *m.partition.topic == *topic.name && m.partition.partition == index
            };
            reassignments
                .iter()
                .find(of)
                .map_or(0, |m| m.removing.len())
        };
        let count = |p: &PartitionInfo| p.replicas.len().saturating_sub(removing(p.index));
        let hosts = |p: &PartitionInfo| remaining.iter().filter(|b| b.can_host(p)).count();
        if let Some(most) = hosted.filter(|p| count(p) > hosts(p)).map(count).max() {
            return Ok(Some((topic.name.to_string(), most)));
        }
    }
    Ok(None)
}

/// Whether a broker is being decommissioned; `false` if it does not report the setting.
pub async fn is_decommissioning(admin: &Admin, id: i32) -> bool {
    is_on(admin, id, SETTING).await == Some(true)
}

/// The replicas that remain on a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Hosted {
    partitions: usize,
    /// `None` while the broker does not respond.
    bytes: Option<u64>,
}

async fn hosted(admin: &Admin, id: i32) -> Result<Hosted> {
    let topics = admin.list_topics().await?;
    let partitions = topics.iter().flat_map(|topic| &topic.partitions);
    let partitions = partitions.filter(|p| p.replicas.contains(&id)).count();
    let brokers = admin.describe_cluster().await?.brokers;
    let mut on_disk = None;
    if brokers.iter().any(|broker| broker.id == id) {
        let response = tokio::time::timeout(REQUEST_TIMEOUT, admin.describe_log_dirs(id)).await;
        on_disk = response.ok().and_then(Result::ok);
    }
    let bytes = on_disk.map(|all| all.iter().map(|r| r.bytes.unsigned_abs()).sum());
    Ok(Hosted { partitions, bytes })
}

async fn watch(admin: &Admin, id: i32, limit: Option<Duration>, json: bool) -> Result<()> {
    let started = Instant::now();
    let first = hosted(admin, id).await?;
    let mut now = first;
    let mut last_report: Option<Instant> = None;
    let mut warned = String::new();
    while now.partitions > 0 {
        if limit.is_some_and(|limit| started.elapsed() >= limit) {
            bail!(
                "broker {id} still hosts {} partitions after {} s; the decommission continues. \
                 If the number does not decrease, see `tidelog cluster balance`",
                now.partitions,
                started.elapsed().as_secs()
            );
        }
        if last_report.is_none_or(|last| last.elapsed() >= REPORT_INTERVAL) {
            last_report = Some(Instant::now());
            let left = time_left(first, now, started.elapsed());
            let seconds = left.map(|left| left.as_secs_f64().ceil());
            let line = json!({
                "broker": id, "partitions_left": now.partitions, "bytes_left": now.bytes,
                "seconds_left": seconds,
            });
            report(json, &line, || describe(id, now, seconds))?;
            let obstacles = warnings(admin, &["space", "moves-paused"]).await;
            if obstacles != warned {
                eprint!("{obstacles}");
                warned = obstacles;
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        now = hosted(admin, id).await?;
    }
    let line = json!({"broker": id, "partitions_left": 0, "bytes_left": 0, "seconds_left": 0});
    report(json, &line, || {
        format!(
            "broker {id} has no replicas left; run `tidelog broker unregister {id}` to remove \
             it from the cluster\nAfterwards its data directory is rejected, and the id can return \
             only with an empty one."
        )
    })
}

fn describe(id: i32, hosted: Hosted, seconds: Option<f64>) -> String {
    let bytes = hosted.bytes.map_or(String::new(), |bytes| {
        format!(", {:.1} MiB", bytes as f64 / f64::from(1 << 20))
    });
    let left = seconds.map_or(String::new(), |s| format!(", about {s:.0} s"));
    format!(
        "broker {id}: {} partitions{bytes}{left} left",
        hosted.partitions
    )
}

/// Estimates the remaining time from the bytes moved so far, or from the partition count if the
/// bytes show no progress.
fn time_left(first: Hosted, now: Hosted, elapsed: Duration) -> Option<Duration> {
    let share = |first: u64, now: u64| {
        let gone = first.checked_sub(now).filter(|gone| *gone > 0)?;
        Some(elapsed.mul_f64(now as f64 / gone as f64))
    };
    let by_bytes = first.bytes.zip(now.bytes).and_then(|(a, b)| share(a, b));
    by_bytes.or_else(|| share(first.partitions as u64, now.partitions as u64))
}

fn report(json: bool, line: &serde_json::Value, text: impl FnOnce() -> String) -> Result<()> {
    let mut out = std::io::stdout().lock();
    if json {
        writeln!(out, "{line}")?;
    } else {
        writeln!(out, "{}", text())?;
    }
    out.flush()?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remaining_time_is_extrapolated_from_progress() {
        let hosted = |partitions, bytes| Hosted { partitions, bytes };
        let after = Duration::from_secs(10);
        let left = |first, now| time_left(first, now, after).map(|left| left.as_secs());
        let start = hosted(10, Some(1000));
        assert_eq!(left(start, start), None, "nothing has moved yet");
        assert_eq!(left(start, hosted(9, Some(500))), Some(10));
        assert_eq!(left(start, hosted(5, None)), Some(10));
        // Producers wrote more bytes than were moved.
        assert_eq!(left(start, hosted(8, Some(1200))), Some(40));
    }
}
