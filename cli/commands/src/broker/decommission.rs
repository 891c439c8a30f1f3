//! `tidelog broker decommission`: moves all of a broker's replicas to other brokers.

use super::maintenance::is_on;
use crate::amounts;
use anyhow::{Result, bail};
use clap::Args;
use futures_util::future::join_all;
use serde_json::json;
use std::io::Write;
use std::time::{Duration, Instant};
use tidelog_client::{Admin, ConfigChange, ConfigResource, PartitionInfo, Reassignment};

/// A broker setting, so any tool that alters settings can set it.
const SETTING: &str = "broker.decommission";
const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// Minimum interval between progress lines.
const TELL_INTERVAL: Duration = Duration::from_secs(2);
/// Timeout for describing the broker's log directories.
const ASK_LIMIT: Duration = Duration::from_secs(2);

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
    #[arg(long, conflicts_with = "cancel", value_name = "SECONDS", value_parser = amounts::seconds)]
    wait: Option<u64>,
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
            return tell(json, &json!({"broker": id, "decommission": false}), || {
                format!(
                    "decommission of broker {id} cancelled; it will get its share of the \
                     replicas back"
                )
            });
        }
        check(admin, id).await?;
        let change = ConfigChange::Set(SETTING.to_owned(), "true".to_owned());
        admin.alter_configs(&resource, &[change], false).await?;
        if self.no_wait {
            return tell(json, &json!({"broker": id, "decommission": true}), || {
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

/// Reassignments and topics are fetched in separate requests. A reassignment that starts in between
/// inflates a partition's replica count, so the check fails only after this many attempts.
const LOOKS: usize = 3;

/// Checks that the other brokers can take all replicas. Skipped if the broker is already being
/// decommissioned.
async fn check(admin: &Admin, id: i32) -> Result<()> {
    let brokers = admin.describe_cluster().await?.brokers;
    let living: Vec<i32> = brokers.iter().map(|broker| broker.id).collect();
    if !living.contains(&id) {
        check_majorities(admin, id, &living).await?;
    } else if leaves(admin, id).await {
        return Ok(());
    }
    let others = brokers.iter().filter(|b| b.id != id);
    let leaving = join_all(others.map(|broker| leaves(admin, broker.id))).await;
    let staying = leaving.into_iter().filter(|leaves| !leaves).count();
    let mut found = None;
    for _ in 0..LOOKS {
        found = too_many_replicas(admin, id, staying).await?;
        if found.is_none() {
            return Ok(());
        }
    }
    let (topic, most) = found.unwrap_or_default();
    bail!(
        "topic {topic} has {most} replicas, but only {staying} brokers would remain without \
         broker {id}; add a broker first"
    )
}

/// The replicas of a dead broker are copied from their leaders, so each partition needs a majority.
async fn check_majorities(admin: &Admin, id: i32, living: &[i32]) -> Result<()> {
    for topic in admin.list_topics().await? {
        for partition in &topic.partitions {
            let replicas = &partition.replicas;
            let up = replicas.iter().filter(|r| living.contains(r)).count();
            if replicas.contains(&id) && partition.leader.is_none() && up * 2 <= replicas.len() {
                bail!(
                    "broker {id} is down, and {}-{} cannot be reassigned with {up} of its {} \
                     replicas up; start the broker or delete the topic",
                    topic.name,
                    partition.index,
                    replicas.len()
                );
            }
        }
    }
    Ok(())
}

/// Finds a topic on broker `id` with more replicas than remaining brokers, and returns its replica
/// count.
async fn too_many_replicas(
    admin: &Admin,
    id: i32,
    staying: usize,
) -> Result<Option<(String, usize)>> {
    // Until a reassignment completes, the replica list still includes the replicas being removed.
    let moves = admin.list_reassignments(None).await?;
    for topic in admin.list_topics().await? {
        let held = topic.partitions.iter().filter(|p| p.replicas.contains(&id));
        let going = |index: i32| {
            let of = |m: &&Reassignment| {
                *m.partition.topic == *topic.name && m.partition.partition == index
            };
            moves.iter().find(of).map_or(0, |m| m.removing.len())
        };
        let count = |p: &PartitionInfo| p.replicas.len().saturating_sub(going(p.index));
        let most = held.map(count).max().unwrap_or(0);
        if most > staying {
            return Ok(Some((topic.name.to_string(), most)));
        }
    }
    Ok(None)
}

/// Whether a broker is being decommissioned; `false` if it does not report the setting.
async fn leaves(admin: &Admin, id: i32) -> bool {
    is_on(admin, id, SETTING).await == Some(true)
}

/// The replicas that remain on a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Held {
    partitions: usize,
    /// `None` while the broker does not respond.
    bytes: Option<u64>,
}

async fn held(admin: &Admin, id: i32) -> Result<Held> {
    let topics = admin.list_topics().await?;
    let partitions = topics.iter().flat_map(|topic| &topic.partitions);
    let partitions = partitions.filter(|p| p.replicas.contains(&id)).count();
    let brokers = admin.describe_cluster().await?.brokers;
    let mut on_disk = None;
    if brokers.iter().any(|broker| broker.id == id) {
        let asked = tokio::time::timeout(ASK_LIMIT, admin.describe_log_dirs(id)).await;
        on_disk = asked.ok().and_then(Result::ok);
    }
    let bytes = on_disk.map(|all| all.iter().map(|r| r.bytes.unsigned_abs()).sum());
    Ok(Held { partitions, bytes })
}

async fn watch(admin: &Admin, id: i32, limit: Option<Duration>, json: bool) -> Result<()> {
    let started = Instant::now();
    let first = held(admin, id).await?;
    let mut now = first;
    let mut told: Option<Instant> = None;
    while now.partitions > 0 {
        if limit.is_some_and(|limit| started.elapsed() >= limit) {
            bail!(
                "broker {id} still hosts {} partitions after {} s; the decommission continues. \
                 If the number does not decrease, check the broker logs",
                now.partitions,
                started.elapsed().as_secs()
            );
        }
        if told.is_none_or(|last| last.elapsed() >= TELL_INTERVAL) {
            told = Some(Instant::now());
            let left = time_left(first, now, started.elapsed());
            let seconds = left.map(|left| left.as_secs_f64().ceil());
            let line = json!({
                "broker": id, "partitions_left": now.partitions, "bytes_left": now.bytes,
                "seconds_left": seconds,
            });
            tell(json, &line, || describe(id, now, seconds))?;
        }
        tokio::time::sleep(LOOK_INTERVAL).await;
        now = held(admin, id).await?;
    }
    let line = json!({"broker": id, "partitions_left": 0, "bytes_left": 0, "seconds_left": 0});
    tell(json, &line, || {
        format!(
            "broker {id} has no replicas left; run `tidelog broker unregister {id}` to remove \
             it from the cluster"
        )
    })
}

fn describe(id: i32, held: Held, seconds: Option<f64>) -> String {
    let bytes = held.bytes.map_or(String::new(), |bytes| {
        format!(", {:.1} MiB", bytes as f64 / f64::from(1 << 20))
    });
    let left = seconds.map_or(String::new(), |s| format!(", about {s:.0} s"));
    format!(
        "broker {id}: {} partitions{bytes}{left} left",
        held.partitions
    )
}

/// Estimates the remaining time from the bytes moved so far, or from the partition count if the
/// bytes show no progress.
fn time_left(first: Held, now: Held, elapsed: Duration) -> Option<Duration> {
    let share = |first: u64, now: u64| {
        let gone = first.checked_sub(now).filter(|gone| *gone > 0)?;
        Some(elapsed.mul_f64(now as f64 / gone as f64))
    };
    let by_bytes = first.bytes.zip(now.bytes).and_then(|(a, b)| share(a, b));
    by_bytes.or_else(|| share(first.partitions as u64, now.partitions as u64))
}

fn tell(json: bool, line: &serde_json::Value, text: impl FnOnce() -> String) -> Result<()> {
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
    fn the_time_left_follows_what_went_so_far() {
        let held = |partitions, bytes| Held { partitions, bytes };
        let after = Duration::from_secs(10);
        let left = |first, now| time_left(first, now, after).map(|left| left.as_secs());
        let start = held(10, Some(1000));
        assert_eq!(left(start, start), None, "nothing has moved yet");
        assert_eq!(left(start, held(9, Some(500))), Some(10));
        assert_eq!(left(start, held(5, None)), Some(10));
        // Producers wrote more bytes than were moved.
        assert_eq!(left(start, held(8, Some(1200))), Some(40));
    }
}
