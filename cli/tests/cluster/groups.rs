//! Consumer groups whose coordinators are killed, paused and restarted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{DeleteTopicsRequest, FindCoordinatorRequest, ListGroupsRequest};
use kafka_protocol::protocol::StrBytes;
use krafka::consumer::AutoOffsetReset;
use tidelog_tests::group::{self, Committer};
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, ClusterOptions, load, produce, read, segments, topics, wait};

use super::RECOVERY_TIMEOUT;

const OFFSETS: &str = "__consumer_offsets";
const TOPIC: &str = "read-by-groups";

/// Starts three brokers without an initial rebalance delay.
async fn start() -> Result<Cluster> {
    let delay = "group.initial.rebalance.delay.ms".to_owned();
    Cluster::start_with(ClusterOptions {
        settings: vec![(delay, "0".to_owned())],
        ..ClusterOptions::default()
    })
    .await
}

/// Like [`start`], for tests that keep a connection to a coordinator: it does not move back to its
/// preferred broker.
async fn start_without_leader_rebalancing() -> Result<Cluster> {
    Cluster::start_with(ClusterOptions {
        settings: vec![
            ("group.initial.rebalance.delay.ms".into(), "0".into()),
            ("auto.leader.rebalance.enable".into(), "false".into()),
        ],
        ..ClusterOptions::default()
    })
    .await
}

/// The end offset according to the partition's leader, which may be changing.
pub(super) async fn end_offset(cluster: &Cluster, topic: &str, partition: i32) -> Result<i64> {
    wait::until("the end of a partition", RECOVERY_TIMEOUT, async || {
        let leader = topics::leader_of(cluster, topic, partition).await?;
        let end = read::leader_end_offset(cluster.broker(leader).kafka, topic, partition).await?;
        Ok(Some(end))
    })
    .await
}

/// Looks up a group's coordinator through one broker and commits an offset there, without retries.
async fn commit_first(cluster: &Cluster, number: usize) -> Result<()> {
    let group = format!("first-{number}");
    let broker = &cluster.brokers[number % cluster.brokers.len()];
    let key = StrBytes::from_string(group.clone());
    let find = FindCoordinatorRequest::default().with_coordinator_keys(vec![key]);
    let found = Wire::connect(broker.kafka).await?.call(&find, 4).await?;
    let found = found
        .coordinators
        .first()
        .context("a coordinator in the response")?;
    ensure!(found.error_code == 0, "FindCoordinator: {found:?}");
    let mut wire = Wire::connect(cluster.broker(found.node_id.0).kafka).await?;
    let error = group::commit(&mut wire, &group, &Committer::non_member(), TOPIC, 7).await?;
    ensure!(error.is_none(), "{group}: {error:?}");
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_offsets_topic_is_created_once_and_protected_from_clients() -> Result<()> {
    let cluster = start().await?;
    topics::create(&cluster, TOPIC, 1, 3).await?;
    // All brokers receive requests at the same time. None may need a retry, because not every
    // client retries.
    let commits = (0..32).map(|number| commit_first(&cluster, number));
    try_join_all(commits).await?;
    let mut listed = 0;
    for broker in &cluster.brokers {
        let mut wire = Wire::connect(broker.kafka).await?;
        let groups = wire.call(&ListGroupsRequest::default(), 5).await?;
        ensure!(groups.error_code == 0, "ListGroups: {}", groups.error_code);
        listed += groups.groups.len();
    }
    ensure!(listed == 32, "{listed} groups");
    let described = topics::metadata(&cluster, 1, OFFSETS).await?;
    let topic = described.topics.first().context("the topic")?;
    ensure!(topic.is_internal && topic.partitions.len() == 16);
    ensure!(topic.partitions.iter().all(|p| p.replica_nodes.len() == 3));

    let leader = topics::leader_of(&cluster, OFFSETS, 0).await?;
    let mut wire = Wire::connect(cluster.broker(leader).kafka).await?;
    let invalid = ResponseError::InvalidTopicException.code();
    let batch = produce::batch([bytes::Bytes::from_static(b"forged")])?;
    let produced = produce::produce(&mut wire, OFFSETS, 0, batch).await?;
    ensure!(produced.error_code == invalid, "{produced:?}");
    let name = read::topic_name(OFFSETS);
    let delete = DeleteTopicsRequest::default()
        .with_topic_names(vec![name])
        .with_timeout_ms(5_000);
    let deleted = wire.call(&delete, 4).await?;
    ensure!(deleted.responses[0].error_code == invalid);
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn offsets_and_generations_outlive_their_coordinator() -> Result<()> {
    let mut cluster = start_without_leader_rebalancing().await?;
    topics::create(&cluster, TOPIC, 1, 3).await?;
    let group = "outlives";
    let first = group::coordinator(&cluster, group).await?.id;
    let mut wire = Wire::connect(cluster.broker(first).kafka).await?;
    let member = group::join_alone(&mut wire, group, "").await?;
    // A second generation of the same member.
    let member = group::join_alone(&mut wire, group, &member.member).await?;
    let stale = Committer {
        generation: member.generation - 1,
        ..member.clone()
    };
    ensure!(
        group::commit(&mut wire, group, &member, TOPIC, 42)
            .await?
            .is_none()
    );
    // The other brokers immediately respond with `NOT_COORDINATOR`.
    for other in cluster.brokers.iter().filter(|b| b.id != first) {
        let mut wire = Wire::connect(other.kafka).await?;
        let error = group::heartbeat(&mut wire, group, &member).await?;
        ensure!(error == Some(ResponseError::NotCoordinator), "{error:?}");
    }
    for round in 0..2 {
        let coordinator = group::coordinator(&cluster, group).await?.id;
        cluster.broker_mut(coordinator).kill()?;
        let next = group::coordinator(&cluster, group).await?;
        ensure!(next.id != coordinator);
        let mut wire = Wire::connect(next.kafka).await?;
        let committed = group::offsets(&mut wire, group).await?;
        ensure!(committed == BTreeMap::from([((TOPIC.to_owned(), 0), 42 + round)]));
        ensure!(group::heartbeat(&mut wire, group, &member).await?.is_none());
        let illegal = Some(ResponseError::IllegalGeneration);
        ensure!(group::commit(&mut wire, group, &stale, TOPIC, 1).await? == illegal);
        let unknown = Some(ResponseError::UnknownMemberId);
        let non_member = Committer::non_member();
        ensure!(group::commit(&mut wire, group, &non_member, TOPIC, 1).await? == unknown);
        let error = group::commit(&mut wire, group, &member, TOPIC, 43 + round).await?;
        ensure!(error.is_none(), "{error:?}");
        cluster.restart(coordinator).await?;
    }
    // Kill all brokers at once: committed offsets are on disk.
    for broker in &mut cluster.brokers {
        broker.kill()?;
    }
    cluster.start_all().await?;
    let last = group::coordinator(&cluster, group).await?;
    let mut wire = Wire::connect(last.kafka).await?;
    let committed = group::offsets(&mut wire, group).await?;
    ensure!(committed.values().eq([&44]), "{committed:?}");
    ensure!(group::heartbeat(&mut wire, group, &member).await?.is_none());
    Ok(())
}

/// The offsets log is compacted while its coordinator runs, and the next coordinator still loads
/// the latest state.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn offsets_outlive_the_compaction_of_their_log() -> Result<()> {
    const PARTITIONS: i32 = 50;
    const ROUNDS: i64 = 700;
    let setting = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    let mut cluster = Cluster::start_with(ClusterOptions {
        settings: vec![
            setting("group.initial.rebalance.delay.ms", "0"),
            setting("auto.leader.rebalance.enable", "false"),
            setting("offsets.topic.segment.bytes", "1048576"),
            setting("log.cleaner.backoff.ms", "100"),
            setting("log.cleaner.min.cleanable.ratio", "0.1"),
        ],
        ..ClusterOptions::default()
    })
    .await?;
    topics::create(&cluster, TOPIC, PARTITIONS, 3).await?;
    let (group, non_member) = ("compacted", Committer::non_member());
    let coordinator = group::coordinator(&cluster, group).await?.id;
    let mut wire = Wire::connect(cluster.broker(coordinator).kafka).await?;
    let member = group::join_alone(&mut wire, group, "").await?;
    let non_member_error = group::commit(&mut wire, group, &non_member, TOPIC, 1).await?;
    ensure!(
        non_member_error == Some(ResponseError::UnknownMemberId),
        "{non_member_error:?}"
    );
    for round in 0..ROUNDS {
        let offsets: Vec<i64> = (0..i64::from(PARTITIONS))
            .map(|p| round * 100 + p)
            .collect();
        let error = group::commit_all(&mut wire, group, &member, TOPIC, &offsets).await?;
        ensure!(error.is_none(), "{error:?}");
    }
    let written = |broker: &tidelog_tests::Broker| -> Result<u64> {
        let mut bytes = 0;
        for partition in 0..16 {
            let dir = segments::partition_dir(broker, OFFSETS, partition);
            for file in segments::files(&dir).unwrap_or_default() {
                bytes += std::fs::metadata(file).map_or(0, |m| m.len());
            }
        }
        Ok(bytes)
    };
    for broker in &cluster.brokers {
        let what = format!("broker {} has compacted", broker.id);
        wait::until(&what, RECOVERY_TIMEOUT, async || {
            Ok((10_000..1_500_000)
                .contains(&written(broker)?)
                .then_some(()))
        })
        .await?;
    }
    let expected: BTreeMap<(String, i32), i64> = (0..PARTITIONS)
        .map(|p| ((TOPIC.to_owned(), p), (ROUNDS - 1) * 100 + i64::from(p)))
        .collect();
    for _ in 0..2 {
        let old = group::coordinator(&cluster, group).await?.id;
        cluster.broker_mut(old).kill()?;
        let next = group::coordinator(&cluster, group).await?;
        let mut wire = Wire::connect(next.kafka).await?;
        ensure!(group::offsets(&mut wire, group).await? == expected);
        let error = group::heartbeat(&mut wire, group, &member).await?;
        ensure!(error.is_none(), "{error:?}");
        cluster.restart(old).await?;
    }
    Ok(())
}

/// A paused coordinator resumes without knowing that it has been replaced.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_coordinator_returns_no_stale_offset() -> Result<()> {
    let cluster = start_without_leader_rebalancing().await?;
    topics::create(&cluster, TOPIC, 1, 3).await?;
    let group = "slept";
    let non_member = Committer::non_member();
    for round in 0..3 {
        let old = group::coordinator(&cluster, group).await?;
        let mut to_old = Wire::connect(old.kafka).await?;
        let (before, after) = (round * 2, round * 2 + 1);
        let error = group::commit(&mut to_old, group, &non_member, TOPIC, before).await?;
        ensure!(error.is_none(), "{error:?}");
        old.pause()?;
        let others = cluster.brokers.iter().filter(|b| b.id != old.id);
        let others: Vec<_> = others.map(|b| b.kafka).collect();
        let committed = wait::until("another coordinator", RECOVERY_TIMEOUT, async || {
            for other in &others {
                let mut wire = Wire::connect(*other).await?;
                let error = group::commit(&mut wire, group, &non_member, TOPIC, after).await?;
                if error.is_none() {
                    return Ok(Some(()));
                }
            }
            Ok(None)
        })
        .await;
        // Send the request before the broker resumes, so that it is the first thing the broker
        // reads.
        let fetch = group::offsets(&mut to_old, group);
        let wake = async {
            tokio::task::yield_now().await;
            old.resume()
        };
        let (fetched, woken) = tokio::join!(fetch, wake);
        committed?;
        woken?;
        if let Ok(fetched) = fetched {
            ensure!(fetched.values().eq([&after]), "round {round}: {fetched:?}");
        }
    }
    Ok(())
}

/// The records that the consumers of a group have read and committed.
#[derive(Default)]
struct GroupHistory {
    seen: BTreeMap<i32, BTreeSet<i64>>,
    /// Acknowledged commits: the next offset of each partition.
    committed: BTreeMap<i32, i64>,
    violations: Vec<String>,
}

impl GroupHistory {
    fn count(&self) -> usize {
        self.seen.values().map(BTreeSet::len).sum()
    }
}

fn lock(history: &Mutex<GroupHistory>) -> MutexGuard<'_, GroupHistory> {
    history.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Reads and commits until `stop` is set. Dropping the future simulates a crash.
async fn consume(
    bootstrap: String,
    group: String,
    history: Arc<Mutex<GroupHistory>>,
    stop: Arc<AtomicBool>,
) -> Result<()> {
    let kafka = load::connect(&bootstrap).await?;
    let consumer = kafka
        .consumer(group)
        .auto_offset_reset(AutoOffsetReset::Earliest)
        .enable_auto_commit(false)
        .session_timeout(Duration::from_secs(6))
        .heartbeat_interval(Duration::from_millis(500))
        .build()
        .await?;
    consumer.subscribe([TOPIC]).await?;
    let mut next: BTreeMap<i32, i64> = BTreeMap::new();
    while !stop.load(Ordering::Relaxed) {
        let Ok(records) = consumer.poll(Duration::from_millis(100)).await else {
            continue;
        };
        {
            let mut history = lock(&history);
            for record in records {
                let (partition, offset) = (record.partition, record.offset);
                if next.get(&partition) != Some(&offset) {
                    // The consumer starts or restarts on this partition. It must neither go below
                    // the last commit nor skip records.
                    let committed = history.committed.get(&partition).copied().unwrap_or(0);
                    let unseen = history.seen.get(&partition).and_then(|s| s.last());
                    let unseen = unseen.map_or(0, |last| last + 1);
                    if offset < committed || offset > unseen {
                        history.violations.push(format!(
                            "{partition}: starts at {offset}, committed {committed}, first \
                             unread offset {unseen}"
                        ));
                    }
                }
                next.insert(partition, offset + 1);
                history.seen.entry(partition).or_default().insert(offset);
            }
        }
        if consumer.commit().await.is_ok() {
            for (partition, next) in &next {
                // A partition that was lost and reassigned restarts at the last commit, so this
                // commit did not cover it.
                if consumer.position(TOPIC, *partition).await == Some(*next) {
                    let mut history = lock(&history);
                    let known = history.committed.entry(*partition).or_insert(0);
                    *known = (*known).max(*next);
                }
            }
        }
    }
    consumer.close().await?;
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_group_reads_everything_while_members_and_coordinators_die() -> Result<()> {
    const PARTITIONS: i32 = 6;
    const STEP: usize = 600;
    let mut cluster = start().await?;
    topics::create(&cluster, TOPIC, PARTITIONS, 3).await?;
    let group = "reads-everything";
    let history = Arc::new(Mutex::new(GroupHistory::default()));
    let stop = Arc::new(AtomicBool::new(false));
    let bootstrap = cluster.bootstrap();
    let member = || {
        tokio::spawn(consume(
            bootstrap.clone(),
            group.to_owned(),
            history.clone(),
            stop.clone(),
        ))
    };
    let mut members = vec![member(), member(), member()];
    let writer = load::Load::start(&cluster.bootstrap(), TOPIC, PARTITIONS).await?;
    let progress = async |more: usize| {
        let from = lock(&history).count();
        wait::until("more records read", RECOVERY_TIMEOUT, async || {
            Ok((lock(&history).count() >= from + more).then_some(()))
        })
        .await
    };
    progress(STEP).await?;
    // One member crashes and another joins.
    members.remove(0).abort();
    members.push(member());
    progress(STEP).await?;
    let coordinator = group::coordinator(&cluster, group).await?.id;
    cluster.broker_mut(coordinator).kill()?;
    progress(STEP).await?;
    cluster.restart(coordinator).await?;
    progress(STEP).await?;
    let written = writer.finish().await?;
    let mut total = BTreeMap::new();
    for partition in 0..PARTITIONS {
        total.insert(partition, end_offset(&cluster, TOPIC, partition).await?);
    }
    drop(written);
    wait::until("all records read", RECOVERY_TIMEOUT, async || {
        let history = lock(&history);
        let all = total.iter().all(|(partition, end)| {
            let seen = history.seen.get(partition).map_or(0, BTreeSet::len);
            seen as i64 == *end
        });
        Ok(all.then_some(()))
    })
    .await?;
    stop.store(true, Ordering::Relaxed);
    for member in members {
        member.await??;
    }
    let history = lock(&history);
    ensure!(history.violations.is_empty(), "{:#?}", history.violations);
    Ok(())
}
