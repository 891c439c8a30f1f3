//! Rolling upgrades. Brokers of an older build (`tests/previous`) and the current build run
//! together under load, roll back, and upgrade again. Feature levels are raised once all brokers
//! support them, after which the old build is rejected.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerId as NodeId, ListPartitionReassignmentsRequest,
};
use tidelog_client::{ClientConfig, Consumer, ConsumerConfig, GroupConfig, OffsetReset};
use tidelog_tests::broker::BrokerId;
use tidelog_tests::cluster::{binary, previous_binary};
use tidelog_tests::load::Load;
use tidelog_tests::txn::{TxnProducer, read_committed};
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, ClusterOptions, dev, read, topics, wait};
use tokio::task::JoinHandle;

use super::client_metrics::names;
use super::features::{GROUP, METADATA, NEWEST, level, update};
use super::listeners::{Addresses, add_listener, wait_until_advertised};
use super::tool_requests::alter;
use super::{RECOVERY_TIMEOUT, verify_topic_history};

mod latest;
mod loaded_cluster;
mod messaging;
mod queue_load;
mod queues;
mod secured_cluster;
mod security;
mod tiering;

/// The `metadata.version` of the oldest build that can be upgraded from.
const OLDEST: u32 = 1;
const TOPIC: &str = "orders";
const PARTITIONS: i32 = 6;
/// Kafka's upgrade types.
const UPGRADE: i8 = 1;
const DOWNGRADE: i8 = 2;
/// Kafka's config resource type for client metrics.
const CLIENT_METRICS: i8 = 16;

/// Offsets by partition.
type Seen = BTreeMap<i32, BTreeSet<i64>>;

/// A single-member consumer group that consumes and commits until it is dropped.
struct Reader {
    name: &'static str,
    seen: Arc<Mutex<Seen>>,
    task: JoinHandle<Result<()>>,
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn lock(seen: &Mutex<Seen>) -> MutexGuard<'_, Seen> {
    seen.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Reader {
    fn start(cluster: &Cluster, name: &'static str, group: GroupConfig) -> Reader {
        let client = ClientConfig::new(&cluster.bootstrap());
        let config = ConsumerConfig::group(group.with_auto_commit(None))
            .with_offset_reset(OffsetReset::Earliest)
            .with_wait_max(Duration::from_millis(50));
        let seen = Arc::new(Mutex::new(Seen::new()));
        let recorded = seen.clone();
        let task: JoinHandle<Result<()>> = tokio::spawn(async move {
            let mut consumer = Consumer::new(client, config).await?;
            consumer.subscribe([TOPIC]).await?;
            loop {
                // Coordinator and leader changes cause errors: retry.
                let Ok(fetched) = consumer.next().await else {
                    continue;
                };
                let offsets = fetched.records.iter().map(|record| record.offset);
                lock(&recorded)
                    .entry(fetched.partition)
                    .or_default()
                    .extend(offsets);
                let _ = consumer.commit().await;
            }
        });
        Reader { name, seen, task }
    }

    fn count(&self) -> usize {
        lock(&self.seen).values().map(BTreeSet::len).sum()
    }

    /// Waits until the reader has consumed more records.
    async fn progress(&self) -> Result<()> {
        let from = self.count();
        wait::until(
            &format!("{} to read", self.name),
            RECOVERY_TIMEOUT,
            async || Ok((self.count() > from).then_some(())),
        )
        .await
    }

    /// Waits until the reader has consumed all records.
    async fn finish(self, cluster: &Cluster) -> Result<()> {
        for partition in 0..PARTITIONS {
            let what = format!("{} to read all of {TOPIC}-{partition}", self.name);
            wait::until(&what, RECOVERY_TIMEOUT, async || {
                let leader = topics::leader_of(cluster, TOPIC, partition).await?;
                // Leadership may be returning to a restarted broker.
                let address = cluster.broker(leader).kafka;
                let Ok(end) = read::end_offset(address, TOPIC, partition).await else {
                    return Ok(None);
                };
                let seen = lock(&self.seen);
                let read = seen.get(&partition).map_or(0, BTreeSet::len) as i64;
                Ok((read == end).then_some(()))
            })
            .await?;
        }
        Ok(())
    }
}

/// Restarts a broker with the selected binary, following docs/guides/scaling-and-upgrades.md.
async fn rolling_restart(cluster: &mut Cluster, id: BrokerId) -> Result<()> {
    let id_text = id.to_string();
    cluster.command(&["broker", "maintenance", &id_text, "on"])?;
    cluster.broker_mut(id).stop().await?;
    cluster.restart(id).await?;
    cluster.command(&["broker", "maintenance", &id_text, "off"])?;
    Ok(())
}

/// Exercises client operations on any mix of builds: creates and alters a topic, commits and aborts
/// transactions, and reassigns a partition.
async fn exercise_clients(cluster: &Cluster, name: &str) -> Result<()> {
    topics::create(cluster, name, 2, 3).await?;
    cluster.command(&["topic", "alter", name, "--config", "retention.ms=3600000"])?;
    let mut producer = TxnProducer::init(cluster, name, 60_000, false).await?;
    for (value, commits) in [("kept", true), ("dropped", false), ("kept too", true)] {
        let (code, _) = producer.produce(cluster, name, 0, &[value]).await?;
        ensure!(code == 0, "{value}: {code}");
        let code = producer.end(cluster, commits).await?;
        ensure!(code == 0, "{value}: {code}");
    }
    let what = "the transactions to be decided";
    wait::until(what, RECOVERY_TIMEOUT, async || {
        let leader = topics::leader_of(cluster, name, 0).await?;
        let Ok(read) = read_committed(cluster.broker(leader), name, 0).await else {
            return Ok(None);
        };
        Ok((read.values == ["kept", "kept too"]).then_some(()))
    })
    .await?;
    for target in [vec![1, 2], vec![3, 1, 2]] {
        reassign_to(cluster, name, &target).await?;
    }
    Ok(())
}

/// Reassigns partition 1 of a topic, and waits for completion.
async fn reassign_to(cluster: &Cluster, topic: &str, target: &[BrokerId]) -> Result<()> {
    let nodes = target.iter().copied().map(NodeId).collect();
    let partition = ReassignablePartition::default()
        .with_partition_index(1)
        .with_replicas(Some(nodes));
    let request = AlterPartitionReassignmentsRequest::default()
        .with_timeout_ms(30_000)
        .with_allow_replication_factor_change(true)
        .with_topics(vec![
            ReassignableTopic::default()
                .with_name(read::topic_name(topic))
                .with_partitions(vec![partition]),
        ]);
    let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
    wait::until("the reassignment to begin", RECOVERY_TIMEOUT, async || {
        let response = wire.call(&request, 1).await?;
        let mut codes = response.responses.iter().flat_map(|t| &t.partitions);
        let code = codes
            .next()
            .context("no partition in the response")?
            .error_code;
        // The previous replica may still be in the process of deletion.
        let is_retriable = code == ResponseError::InvalidReplicaAssignment.code();
        ensure!(code == 0 || is_retriable, "{response:?}");
        Ok((code == 0).then_some(()))
    })
    .await?;
    let what = format!("{topic}-1 to be on {target:?}");
    wait::until(&what, RECOVERY_TIMEOUT, async || {
        let request = ListPartitionReassignmentsRequest::default().with_timeout_ms(30_000);
        let in_progress = wire.call(&request, 0).await?;
        ensure!(in_progress.error_code == 0, "{in_progress:?}");
        let response = topics::metadata(cluster, 1, topic).await?;
        let mut partitions = response.topics.into_iter().flat_map(|t| t.partitions);
        let moved = partitions.find(|p| p.partition_index == 1);
        let nodes = moved.context("partition 1")?.replica_nodes.into_iter();
        let is_on_target = nodes.map(|n| n.0).eq(target.iter().copied());
        Ok((is_on_target && in_progress.topics.is_empty()).then_some(()))
    })
    .await
}

/// Checks that raising the level is rejected, both by a broker of the current build and by the
/// controller, which may run the older build.
async fn ensure_upgrade_rejected(cluster: &Cluster) -> Result<()> {
    let bootstrap = cluster.bootstrap();
    let mut args = vec!["cluster", "feature", "set", METADATA, "2"];
    args.extend(["--bootstrap", &bootstrap]);
    let output = dev::run(&args)?;
    let reason = String::from_utf8(output.stderr)?;
    let expected_reasons = [
        "Broker 1 is not running, or its build does not support this level",
        "upgrade the older of the two",
    ];
    ensure!(
        !output.status.success() && expected_reasons.iter().any(|c| reason.contains(c)),
        "{reason}"
    );
    let code = update(cluster, METADATA, 2, UPGRADE, false).await?;
    ensure!(code == ResponseError::InvalidUpdateVersion.code(), "{code}");
    ensure!(level(cluster, 2, METADATA).await? == (1, 0));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an older release; run by .ci/full upgrades"]
async fn mixed_builds_run_together_until_all_support_the_next_level() -> Result<()> {
    let mut cluster = Cluster::start_with(ClusterOptions {
        previous: Some(OLDEST),
        ..ClusterOptions::default()
    })
    .await?;
    topics::create(&cluster, TOPIC, PARTITIONS, 3).await?;
    let load = Load::start(&cluster.bootstrap(), TOPIC, PARTITIONS).await?;
    let classic = Reader::start(&cluster, "classic", GroupConfig::new("classic"));
    let next = GroupConfig::new("next").assigned_by_broker();
    let next = Reader::start(&cluster, "next", next);
    exercise_clients(&cluster, "before").await?;

    let plain: Addresses = cluster.brokers.iter().map(|b| (b.id, b.kafka)).collect();
    // The last broker to be upgraded also gets a second listener, which the old build does not
    // support.
    let port = cluster.broker(2).kafka.port();
    let external = add_listener(cluster.broker(1), "PLAINTEXT", port)?;
    for id in [2, 3, 1] {
        cluster.use_binary(binary()?);
        rolling_restart(&mut cluster, id).await?;
        if id == 2 {
            exercise_clients(&cluster, "one-of-three").await?;
            // Nothing is written that the old brokers cannot read, so this broker can be rolled
            // back.
            ensure_upgrade_rejected(&cluster).await?;
            // Older builds do not support client metrics subscriptions, but preserve them.
            let mut wire = Wire::connect(cluster.broker(2).kafka).await?;
            let changes = [("metrics", 0, Some("*"))];
            let (code, message) = alter(&mut wire, CLIENT_METRICS, "kept", &changes).await?;
            ensure!(code == 0, "{message}");
            cluster.use_binary(&previous_binary(OLDEST)?);
            rolling_restart(&mut cluster, 2).await?;
            load.wait_for_acks(100, RECOVERY_TIMEOUT).await?;
            cluster.use_binary(binary()?);
            rolling_restart(&mut cluster, 2).await?;
        }
        load.wait_for_acks(100, RECOVERY_TIMEOUT).await?;
        classic.progress().await?;
        next.progress().await?;
        if id == 3 {
            exercise_clients(&cluster, "two-of-three").await?;
            ensure_upgrade_rejected(&cluster).await?;
        }
    }
    exercise_clients(&cluster, "all").await?;
    for broker in &cluster.brokers {
        let mut wire = Wire::connect(broker.kafka).await?;
        ensure!(names(&mut wire).await? == ["kept"], "broker {}", broker.id);
    }

    // Clients of the second listener are directed to the first listeners, because the metadata has
    // no others yet.
    wait_until_advertised(external, &plain).await?;

    let invalid = ResponseError::InvalidUpdateVersion.code();
    ensure!(update(&cluster, GROUP, 0, DOWNGRADE, false).await? == invalid);
    raise_metadata_version(&cluster).await?;
    // Wait until all brokers have reported their supported features.
    wait::until("the other levels", RECOVERY_TIMEOUT, async || {
        Ok((update(&cluster, GROUP, 1, UPGRADE, false).await? == 0).then_some(()))
    })
    .await?;
    wait_until_advertised(external, &Addresses::from([(1, external)])).await?;
    wait_until_advertised(plain[&1], &plain).await?;
    exercise_clients(&cluster, "raised").await?;
    load.wait_for_acks(100, RECOVERY_TIMEOUT).await?;

    ensure_old_build_rejected(&mut cluster).await?;
    load.wait_for_acks(100, RECOVERY_TIMEOUT).await?;
    let written = load.finish().await?;
    classic.finish(&cluster).await?;
    next.finish(&cluster).await?;
    verify_topic_history(&cluster, TOPIC, PARTITIONS, written.history).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an older release; run by .ci/full upgrades"]
async fn the_release_of_version_7_upgrades_and_rolls_back_under_load() -> Result<()> {
    latest::upgrade_and_roll_back(7).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an older release; run by .ci/full upgrades"]
async fn the_release_of_version_8_upgrades_and_rolls_back_under_load() -> Result<()> {
    latest::upgrade_and_roll_back(8).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an older release; run by .ci/full upgrades"]
async fn the_release_of_version_9_upgrades_and_rolls_back_under_load() -> Result<()> {
    latest::upgrade_and_roll_back(9).await
}

/// Raises `metadata.version` one level at a time, as soon as all brokers support it, and waits
/// until every broker uses the newest level.
async fn raise_metadata_version(cluster: &Cluster) -> Result<()> {
    let invalid = ResponseError::InvalidUpdateVersion.code();
    let newest = i16::try_from(NEWEST)?;
    for to in level(cluster, 2, METADATA).await?.0 + 1..=newest {
        let what = format!("{METADATA} {to}");
        wait::until(&what, RECOVERY_TIMEOUT, async || {
            let code = update(cluster, METADATA, to, UPGRADE, false).await?;
            ensure!(code == 0 || code == invalid, "{to}: {code}");
            Ok((code == 0).then_some(()))
        })
        .await?;
    }
    for id in 1..=3 {
        wait::until("the level everywhere", RECOVERY_TIMEOUT, async || {
            Ok((level(cluster, id, METADATA).await?.0 == newest).then_some(()))
        })
        .await?;
    }
    Ok(())
}

/// Checks that the release of an older `version` does not start on the data of broker `id` after
/// [`raise_metadata_version`].
async fn ensure_release_rejected(cluster: &mut Cluster, id: BrokerId, version: u32) -> Result<()> {
    cluster.broker_mut(id).stop().await?;
    cluster.use_binary(&previous_binary(version)?);
    cluster.start_one(id)?;
    let log = cluster.broker_mut(id).wait_for_failed_exit().await?;
    let reason = match version {
        ..=6 => format!("is {NEWEST}, and this build knows 1 to {version}"),
        _ => format!("is {NEWEST}, but this build supports 1 to {version}"),
    };
    ensure!(log.contains(&reason), "{log}");
    cluster.use_binary(binary()?);
    cluster.restart(id).await
}

/// Checks that the old build is rejected both on an existing data directory and as a new broker.
async fn ensure_old_build_rejected(cluster: &mut Cluster) -> Result<()> {
    cluster.use_binary(&previous_binary(OLDEST)?);
    cluster.broker_mut(3).stop().await?;
    cluster.start_one(3)?;
    let log = cluster.broker_mut(3).wait_for_failed_exit().await?;
    ensure!(
        log.contains(&format!(
            "format version {NEWEST} is not known to this build"
        )),
        "{log}"
    );

    cluster.start_joining(4)?;
    let reason = "broker 4 runs a build that supports metadata.version 1 at most";
    for id in [1, 2, 4] {
        cluster.broker(id).wait_for_log(reason).await?;
    }
    ensure!(!cluster.broker(4).is_ready().await);
    cluster.broker_mut(4).kill()?;
    cluster.use_binary(binary()?);
    cluster.brokers.retain(|broker| broker.id != 4);
    cluster
        .restart(3)
        .await
        .context("broker 3 with the current build")
}
