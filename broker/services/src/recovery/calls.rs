//! Sends one step of a recovery to all brokers, and checks that none that it needs is missing.

use async_recursion::async_recursion as boxed;
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::rpc::recovery::{RecoveryCall, RecoveryReply, RecoveryStep};
use tidelog_broker_cluster::rpc::{self, PeerCall};
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_proto_recovery::PartitionRecovery;
use tidelog_replication::{BrokerId, GroupId};
use tidelog_values::escape::printable;

const TIMEOUT: Duration = Duration::from_secs(15);
/// Inspecting a tiered partition may copy large objects.
const INSPECTION_TIMEOUT: Duration = Duration::from_secs(600);

/// The replies to one step.
pub struct Replies {
    pub done: BTreeMap<BrokerId, RecoveryReply>,
    errors: BTreeMap<BrokerId, String>,
}

/// A call for the current stage of the latest recovery in `image`.
pub fn call_of(image: &MetadataImage, step: RecoveryStep) -> RecoveryCall {
    let (number, stage) = image.recoveries.position().unwrap_or_default();
    RecoveryCall {
        step: step.into(),
        number,
        stage: stage.into(),
        ..RecoveryCall::default()
    }
}

/// Calls all live brokers, including this one.
#[boxed]
pub async fn call_all(cluster: &Cluster, call: RecoveryCall) -> Replies {
    let timeout = match call.step() {
        RecoveryStep::Inspect => INSPECTION_TIMEOUT,
        _ => TIMEOUT,
    };
    let call_one = |broker| {
        let call = PeerCall::Recovery(call.clone());
        async move { (broker, rpc::send(cluster, broker, call, timeout).await) }
    };
    let (mut done, mut errors) = (BTreeMap::new(), BTreeMap::new());
    for (broker, reply) in join_all(cluster.node.alive_brokers().into_iter().map(call_one)).await {
        match reply.ok().and_then(|reply| reply.recovery) {
            Some(reply) if reply.error.is_empty() => drop(done.insert(broker, reply)),
            Some(reply) => drop(errors.insert(broker, printable(&reply.error).to_string())),
            None => {}
        }
    }
    Replies { done, errors }
}

impl Replies {
    /// # Errors
    /// Names those of `brokers` that have not done the step.
    pub fn require_brokers(&self, brokers: impl Iterator<Item = BrokerId>) -> Result<(), String> {
        let missing: BTreeSet<BrokerId> = brokers.filter(|b| !self.done.contains_key(b)).collect();
        let reason = |broker: &BrokerId| match self.errors.get(broker) {
            Some(error) => format!("broker {broker}: {error}"),
            None => format!(
                "broker {broker} does not respond: start it, or repeat the command with it in the \
                 --lost list"
            ),
        };
        match missing.is_empty() {
            true => Ok(()),
            false => Err(Vec::from_iter(missing.iter().map(reason)).join("; ")),
        }
    }

    /// `partitions` has the topic, the index and the Raft group of each.
    ///
    /// # Errors
    /// Names the first partition whose leader has not done the step.
    pub fn require_leaders<'a>(
        &self,
        cluster: &Cluster,
        mut partitions: impl Iterator<Item = (&'a str, i32, GroupId)>,
    ) -> Result<(), String> {
        let led: BTreeSet<u64> = self.done.values().flat_map(|r| &r.led).copied().collect();
        let Some((topic, index, group)) = partitions.find(|(.., group)| !led.contains(&group.0))
        else {
            return Ok(());
        };
        let leader = cluster.node.leader_of(group).map(|info| info.leader);
        self.require_brokers(leader.into_iter())?;
        let full = leader.filter(|id| cluster.node.disk_faults(*id).is_full);
        let cause =
            full.map(|id| format!(", because the disk of broker {id} is full: free space there"));
        Err(format!(
            "the partition {topic}-{index} has no leader that is ready{}",
            cause.unwrap_or_default()
        ))
    }

    /// As [`Replies::require_leaders`], for the partitions of a topic, if it exists.
    ///
    /// # Errors
    /// Names the first partition whose leader has not done the step.
    pub fn require_shards(
        &self,
        cluster: &Cluster,
        image: &MetadataImage,
        topic: &str,
    ) -> Result<(), String> {
        self.require_leaders(cluster, partitions_of(image, topic))
    }

    /// Adds the records that the brokers set aside to their partitions.
    pub fn add_set_aside(&self, partitions: &mut [PartitionRecovery]) {
        for part in partitions {
            let replies = self.done.values();
            let found = replies.filter_map(|reply| reply.set_aside.get(&part.group));
            part.set_aside = found.copied().collect();
        }
    }

    /// The highest committed offset in each partition, by Raft group.
    pub fn commits(&self) -> BTreeMap<u64, i64> {
        let mut highest = BTreeMap::new();
        for (group, offset) in self.done.values().flat_map(|reply| &reply.commits) {
            let known = highest.entry(*group).or_insert(*offset);
            *known = (*offset).max(*known);
        }
        highest
    }
}

/// The topic's name, and the index and Raft group of each of its partitions. A partition that was lost
/// with a data directory outside this recovery is left out, because it never gets a leader.
pub fn partitions_of<'a>(
    image: &'a MetadataImage,
    topic: &'a str,
) -> impl Iterator<Item = (&'a str, i32, GroupId)> {
    let partitions = image.topic(topic).map_or(&[][..], |t| &t.partitions);
    (0..).zip(partitions).filter_map(move |(index, meta)| {
        let mut replicas = meta.replicas.iter();
        let is_lost = replicas.any(|broker| image.replacements.is_lost(*broker, meta.group));
        (!is_lost).then_some((topic, index, meta.group))
    })
}
