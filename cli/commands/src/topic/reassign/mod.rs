//! `tidelog topic move`: reassigns partitions to other brokers, like `kafka-reassign-partitions`.

mod resize;

use crate::broker::{is_cordoned, is_decommissioning};
use crate::cluster::check::warnings;
use crate::output::{Table, ids};
use crate::partial::Partial;
use crate::partitions::{self, PartitionSelector, hidden, parse_selector};
use crate::progress::ProgressLine;
use crate::units;
use anyhow::{Result, bail};
use clap::Args;
use futures_util::future::join_all;
use resize::{Candidate, Placement};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidelog_client::{Admin, Error, Reassignment, TopicInfo, TopicPartition};
use tidelog_values::cold::CollectMap as _;

const POLL_INTERVAL: Duration = Duration::from_millis(300);

#[derive(Debug, Args)]
pub struct Move {
    /// TOPIC or TOPIC:PARTITION,...; a queue is moved by its topic, which `tidelog queue describe`
    /// shows
    #[arg(required = true, value_parser = parse_selector, value_name = "TOPIC")]
    of: Vec<PartitionSelector>,
    /// Target brokers for each partition, the preferred leader first
    #[arg(
        long,
        value_name = "BROKER,...",
        value_delimiter = ',',
        required_unless_present_any = ["cancel", "replicas"]
    )]
    to: Vec<i32>,
    /// Change the replication factor to N. Without --to, partitions keep their replicas where
    /// possible, and new ones are spread over racks and brokers; with it, each partition gets N of
    /// those brokers, assigned round-robin
    #[arg(long = "replication-factor", short = 'r', value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    replicas: Option<u16>,
    /// Cancel reassignments in progress; the partitions keep their original replicas
    #[arg(long, conflicts_with_all = ["to", "replicas"])]
    cancel: bool,
    /// Wait up to this many seconds for the reassignments to complete
    #[arg(long, value_name = "SECONDS", value_parser = units::seconds)]
    wait: Option<u64>,
    #[command(flatten)]
    partial: Partial,
}

/// The reassignments in progress for some or all partitions; empty if the cluster does not support
/// listing them.
pub async fn ongoing_reassignments(
    admin: &Admin,
    of: Option<&[TopicPartition]>,
) -> Result<Vec<Reassignment>, Error> {
    match admin.list_reassignments(of).await {
        Err(Error::Unsupported { .. }) => Ok(Vec::new()),
        ongoing => ongoing,
    }
}

/// The source and target replicas of each partition.
type Plan = BTreeMap<TopicPartition, (Vec<i32>, Vec<i32>)>;

impl Move {
    pub async fn run(self, admin: &Admin, json: bool) -> Result<()> {
        hidden::check(admin, &self.of, self.partial).await?;
        let partitions = partitions::find(admin, &self.of).await?;
        let requested: Vec<_> = partitions.iter().cloned().collect();
        let in_progress = admin.list_reassignments(Some(&requested)).await?;
        // Submitting a running reassignment's target again would restart it.
        let mut unchanged = BTreeSet::new();
        let plan = if self.cancel {
            if in_progress.is_empty() {
                bail!(
                    "these partitions are not being reassigned; `tidelog cluster status` shows \
                     the reassignments in progress"
                );
            }
            let revert = |one: &Reassignment| (one.partition.clone(), (one.to(), one.from()));
            in_progress.iter().map(revert).collect_map()
        } else {
            let topics = admin.list_topics().await?;
            let before = replicas(&topics, &partitions, &in_progress);
            match self.replicas.map(usize::from) {
                Some(factor) if self.to.is_empty() => {
                    let targets = current_targets(&before, &in_progress);
                    let has_factor = targets.iter().filter(|(_, to)| to.len() == factor);
                    unchanged.extend(has_factor.map(|(partition, _)| partition.clone()));
                    let resized = resize(admin, &topics, targets, factor).await?;
                    let changes = before.into_iter().zip(resized);
                    changes
                        .map(|((partition, from), to)| (partition, (from, to)))
                        .collect_map()
                }
                factor => plan(before, &self.to, factor)?,
            }
        };
        let changed = plan.iter().filter(|(p, _)| !unchanged.contains(*p));
        let targets = changed.map(|(topic_partition, (_, to))| {
            let to = (!self.cancel).then(|| to.clone());
            (topic_partition.clone(), to)
        });
        let targets: BTreeMap<_, _> = targets.collect_map();
        let outcomes = match targets.is_empty() {
            true => BTreeMap::new(),
            false => admin.alter_reassignments(&targets).await?,
        };
        let mut errors = Vec::new();
        let mut started = Plan::new();
        for (topic_partition, change) in plan {
            match outcomes.get(&topic_partition) {
                Some(Err(error)) => errors.push(error.to_string()),
                _ => drop(started.insert(topic_partition, change)),
            }
        }
        let mut remaining = BTreeSet::new();
        if !started.is_empty() {
            if !self.cancel {
                eprint!("{}", warnings(admin, &["overfill"]).await);
            }
            let limit = Duration::from_secs(self.wait.unwrap_or(0));
            remaining = wait(admin, started.keys().cloned().collect(), limit).await?;
        }
        self.print(&started, &remaining, json)?;
        if !self.cancel
            && started
                .values()
                .any(|(from, to)| to.len() == 2 && from.len() != 2)
        {
            super::two_replicas::warn(admin).await;
        }
        if !errors.is_empty() {
            bail!("{}", errors.join("; "));
        }
        if let Some(limit) = self.wait
            && !remaining.is_empty()
        {
            bail!(
                "{} partitions are still being reassigned after {limit} s; `tidelog cluster \
                 status` shows them, and `tidelog topic move ... --cancel` cancels them",
                remaining.len()
            );
        }
        Ok(())
    }

    fn print(&self, plan: &Plan, remaining: &BTreeSet<TopicPartition>, json: bool) -> Result<()> {
        let mut out = std::io::stdout().lock();
        let mut table = Table::new(["TOPIC", "PARTITION", "FROM", "TO", "STATE"]);
        for (topic_partition, (from, to)) in plan {
            let done = !remaining.contains(topic_partition);
            if json {
                let line = json!({
                    "topic": &*topic_partition.topic, "partition": topic_partition.partition, "from": from, "to": to,
                    "cancelled": self.cancel, "done": done,
                });
                writeln!(out, "{line}")?;
                continue;
            }
            table.row([
                topic_partition.topic.to_string(),
                topic_partition.partition.to_string(),
                ids(from),
                ids(to),
                if done { "done" } else { "moving" }.to_owned(),
            ]);
        }
        if !json && !plan.is_empty() {
            table.print(&mut out)?;
        }
        Ok(())
    }
}

/// The replicas of each partition, excluding those that a reassignment is still adding.
fn replicas(
    topics: &[Arc<TopicInfo>],
    partitions: &BTreeSet<TopicPartition>,
    in_progress: &[Reassignment],
) -> BTreeMap<TopicPartition, Vec<i32>> {
    let (topics, ongoing) = (by_name(topics), in_progress.iter());
    let ongoing: BTreeMap<_, _> = ongoing.map(|one| (&one.partition, one)).collect_map();
    let of = |topic_partition: &TopicPartition| {
        if let Some(ongoing) = ongoing.get(topic_partition) {
            return ongoing.from();
        }
        let topic = topics.get(&*topic_partition.topic);
        let partition = topic.and_then(|topic| topic.partition(topic_partition.partition));
        partition.map(|p| p.replicas.clone()).unwrap_or_default()
    };
    partitions.iter().map(|p| (p.clone(), of(p))).collect_map()
}

fn by_name(topics: &[Arc<TopicInfo>]) -> BTreeMap<&str, &TopicInfo> {
    topics.iter().map(|t| (&*t.name, &**t)).collect_map()
}

/// The replicas that each partition has once its running reassignment, if any, is complete.
fn current_targets(
    before: &BTreeMap<TopicPartition, Vec<i32>>,
    in_progress: &[Reassignment],
) -> BTreeMap<TopicPartition, Vec<i32>> {
    let mut targets = before.clone();
    for ongoing in in_progress {
        let target = targets.entry(ongoing.partition.clone());
        target.and_modify(|target| *target = ongoing.to());
    }
    targets
}

/// Returns `factor` replicas for each partition of `current`, in that order.
async fn resize(
    admin: &Admin,
    topics: &[Arc<TopicInfo>],
    current: BTreeMap<TopicPartition, Vec<i32>>,
    factor: usize,
) -> Result<Vec<Vec<i32>>> {
    let brokers = admin.describe_cluster().await?.brokers;
    let candidates = brokers.iter().map(async |broker| {
        let candidate = Candidate {
            rack: broker.rack.clone(),
            replicas: 0,
            is_decommissioning: is_decommissioning(admin, broker.id).await,
            is_cordoned: is_cordoned(admin, broker.id).await,
        };
        (broker.id, candidate)
    });
    let mut placement = Placement(join_all(candidates).await.into_iter().collect_map());
    let partitions = topics.iter().flat_map(|topic| &topic.partitions);
    for id in partitions.flat_map(|partition| &partition.replicas) {
        placement.0.entry(*id).and_modify(|b| b.replicas += 1);
    }
    let topics = by_name(topics);
    let resized = current.into_iter().map(|(topic_partition, replicas)| {
        let topic = topics.get(&*topic_partition.topic);
        let partition = topic.and_then(|topic| topic.partition(topic_partition.partition));
        let in_sync = partition.map_or(&[][..], |partition| &partition.in_sync);
        placement.resize(&replicas, in_sync, factor)
    });
    resized.collect()
}

/// # Errors
/// Fails if a partition's replication factor would change without `--replication-factor`.
fn plan(
    before: BTreeMap<TopicPartition, Vec<i32>>,
    brokers: &[i32],
    replicas: Option<usize>,
) -> Result<Plan> {
    if let Some(replicas) = replicas
        && replicas > brokers.len()
    {
        bail!(
            "--replication-factor {replicas} exceeds the {} brokers in --to",
            brokers.len()
        );
    }
    let mut plan = Plan::new();
    for (turn, (topic_partition, from)) in before.into_iter().enumerate() {
        let to = match replicas {
            Some(replicas) => {
                let from_turn = brokers.iter().cycle().skip(turn % brokers.len());
                from_turn.take(replicas).copied().collect()
            }
            None if from.len() != brokers.len() => bail!(
                "{topic_partition} has {} replicas, but --to names {} brokers; add --replication-factor {} to \
                 change the replication factor",
                from.len(),
                brokers.len(),
                brokers.len()
            ),
            None => brokers.to_vec(),
        };
        plan.insert(topic_partition, (from, to));
    }
    Ok(plan)
}

/// Waits until these partitions are reassigned, and returns those still in progress at the timeout.
async fn wait(
    admin: &Admin,
    partitions: Vec<TopicPartition>,
    limit: Duration,
) -> Result<BTreeSet<TopicPartition>> {
    let deadline = Instant::now() + limit;
    let progress = ProgressLine::new();
    loop {
        let ongoing = admin.list_reassignments(Some(&partitions)).await?;
        if ongoing.is_empty() || Instant::now() >= deadline {
            return Ok(ongoing.into_iter().map(|m| m.partition).collect());
        }
        let done = partitions.len() - ongoing.len();
        progress.show(&format!("moved: {done} of {} partitions", partitions.len()));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn before(replicas: &[&[i32]]) -> BTreeMap<TopicPartition, Vec<i32>> {
        let partitions = replicas.iter().enumerate();
        partitions
            .map(|(p, ids)| (TopicPartition::new("t", p as i32), ids.to_vec()))
            .collect()
    }

    fn targets(plan: Plan) -> Vec<Vec<i32>> {
        plan.into_values().map(|(_, to)| to).collect()
    }

    #[test]
    fn replicas_are_assigned_round_robin() {
        let of = before(&[&[1], &[1], &[1], &[1]]);
        let spread = plan(of, &[5, 6, 7], Some(2)).unwrap();
        let expected = [[5, 6], [6, 7], [7, 5], [5, 6]];
        assert_eq!(targets(spread), expected);
    }

    #[test]
    fn the_replication_factor_changes_only_on_request() {
        let of = before(&[&[1, 2, 3]]);
        let same = plan(of.clone(), &[4, 2, 3], None).unwrap();
        assert_eq!(targets(same), [[4, 2, 3]]);
        plan(of.clone(), &[4], None).unwrap_err();
        plan(of.clone(), &[4], Some(2)).unwrap_err();
        assert_eq!(targets(plan(of, &[4], Some(1)).unwrap()), [[4]]);
    }
}
