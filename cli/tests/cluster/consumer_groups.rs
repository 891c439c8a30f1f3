//! Consumer groups (KIP-848) with members that are slow, crash or change protocol, and coordinators
//! that are killed. The members use Tidelog's own client; `tests/interop` covers other clients.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Result, ensure};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use kafka_protocol::messages::ListGroupsRequest;
use tidelog_client::{
    ClientConfig, Committer, Consumer, ConsumerConfig, GroupConfig, OffsetReset, RebalanceHook,
    TopicPartition,
};
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, ClusterOptions, group, load, topics, wait};
use tokio::task::JoinHandle;

use super::RECOVERY_TIMEOUT;
use super::groups::end_offset;

const TOPIC: &str = "read-by-next-groups";
const PARTITIONS: i32 = 6;

/// Starts three brokers with a short heartbeat interval and session timeout.
async fn start() -> Result<Cluster> {
    let settings = [
        ("group.initial.rebalance.delay.ms", "0"),
        ("group.consumer.min.heartbeat.interval.ms", "100"),
        ("group.consumer.heartbeat.interval.ms", "300"),
        ("group.consumer.min.session.timeout.ms", "1000"),
        ("group.consumer.session.timeout.ms", "4000"),
    ];
    let cluster = Cluster::start_with(ClusterOptions {
        settings: settings
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into(),
        ..ClusterOptions::default()
    })
    .await?;
    topics::create(&cluster, TOPIC, PARTITIONS, 3).await?;
    Ok(cluster)
}

/// The records that the members of a group have read and committed.
#[derive(Default)]
struct GroupHistory {
    seen: BTreeMap<i32, BTreeSet<i64>>,
    /// Acknowledged commits: the next offset of each partition.
    committed: BTreeMap<i32, i64>,
    /// How many records each member has read.
    reads: BTreeMap<&'static str, usize>,
    redelivered: usize,
    violations: Vec<String>,
}

impl GroupHistory {
    fn count(&self) -> usize {
        self.seen.values().map(BTreeSet::len).sum()
    }

    fn read_by(&self, member: &str) -> usize {
        self.reads.get(member).copied().unwrap_or(0)
    }
}

type Shared<T> = Arc<Mutex<T>>;

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Blocks revocations for as long as the test holds `gate`.
#[derive(Clone, Default)]
struct SlowRevokeHook {
    gate: Arc<tokio::sync::Mutex<()>>,
    /// The number of revocations that have begun.
    revocations: Arc<AtomicUsize>,
}

impl RebalanceHook for SlowRevokeHook {
    fn revoked<'a>(
        &'a mut self,
        partitions: &'a [TopicPartition],
        _: &'a Committer,
    ) -> BoxFuture<'a, ()> {
        async {
            if !partitions.is_empty() {
                self.revocations.fetch_add(1, Ordering::Relaxed);
                drop(self.gate.lock().await);
            }
        }
        .boxed()
    }
}

/// A running member. Dropping it simulates a crash: it does not leave the group.
struct Member {
    task: JoinHandle<Result<()>>,
    leaves: Arc<AtomicBool>,
}

impl Drop for Member {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Member {
    async fn leave(mut self) -> Result<()> {
        self.leaves.store(true, Ordering::Relaxed);
        (&mut self.task).await?
    }
}

/// A group and the history of its members.
struct Group {
    bootstrap: String,
    name: &'static str,
    history: Shared<GroupHistory>,
}

impl Group {
    fn new(cluster: &Cluster, name: &'static str) -> Group {
        Group {
            bootstrap: cluster.bootstrap(),
            name,
            history: Shared::default(),
        }
    }

    /// Adds a member that uses the consumer protocol.
    fn add(&self, member: &'static str) -> Member {
        let config = GroupConfig::new(self.name).assigned_by_broker();
        self.add_as(member, config, SlowRevokeHook::default())
    }

    fn add_as(&self, member: &'static str, config: GroupConfig, slow: SlowRevokeHook) -> Member {
        let leaves = Arc::new(AtomicBool::new(false));
        let config = ConsumerConfig::group(config.with_auto_commit(None))
            .with_offset_reset(OffsetReset::Earliest)
            .with_wait_max(Duration::from_millis(50));
        let client = ClientConfig::new(&self.bootstrap);
        let (history, stop) = (self.history.clone(), leaves.clone());
        let task = tokio::spawn(async move {
            let mut consumer = Consumer::new(client, config).await?;
            consumer.set_rebalance_hook(slow);
            consumer.subscribe([TOPIC]).await?;
            consume(&mut consumer, member, &history, &stop).await;
            Ok(consumer.close().await?)
        });
        Member { task, leaves }
    }

    /// Waits until `more` additional records have been read.
    async fn wait_for_records(&self, more: usize) -> Result<()> {
        let from = lock(&self.history).count();
        wait::until("more records read", RECOVERY_TIMEOUT, async || {
            Ok((lock(&self.history).count() >= from + more).then_some(()))
        })
        .await
    }

    async fn wait_for_member_read(&self, member: &str) -> Result<()> {
        let from = lock(&self.history).read_by(member);
        wait::until(&format!("{member} to read"), RECOVERY_TIMEOUT, async || {
            Ok((lock(&self.history).read_by(member) > from).then_some(()))
        })
        .await
    }

    /// Waits until all records have been read.
    async fn wait_until_all_read(&self, cluster: &Cluster) -> Result<()> {
        let mut ends = BTreeMap::new();
        for partition in 0..PARTITIONS {
            ends.insert(partition, end_offset(cluster, TOPIC, partition).await?);
        }
        wait::until("all records read", RECOVERY_TIMEOUT, async || {
            let history = lock(&self.history);
            let all = ends.iter().all(|(partition, end)| {
                history.seen.get(partition).map_or(0, BTreeSet::len) as i64 == *end
            });
            Ok(all.then_some(()))
        })
        .await
    }

    fn check(&self) -> Result<()> {
        let history = lock(&self.history);
        println!(
            "{}: {} records, {} redelivered",
            self.name,
            history.count(),
            history.redelivered
        );
        ensure!(history.violations.is_empty(), "{:#?}", history.violations);
        Ok(())
    }

    /// The group's type and state, as its coordinator lists them.
    async fn type_and_state(&self, cluster: &Cluster) -> Result<(String, String)> {
        let listing = wait::until("the group is listed", RECOVERY_TIMEOUT, async || {
            let coordinator = group::coordinator(cluster, self.name).await?;
            let mut wire = Wire::connect(coordinator.kafka).await?;
            let listed = group::list(&mut wire, &ListGroupsRequest::default(), 5).await?;
            // The coordinator may have moved between the two requests.
            Ok(listed
                .into_iter()
                .find(|g| g.group_id.as_str() == self.name))
        });
        let listing = listing.await?;
        Ok((
            listing.group_type.to_string(),
            listing.group_state.to_string(),
        ))
    }
}

/// Reads, records and commits until `leaves` is set.
async fn consume(
    consumer: &mut Consumer,
    member: &'static str,
    history: &Mutex<GroupHistory>,
    leaves: &AtomicBool,
) {
    let mut next: BTreeMap<i32, i64> = BTreeMap::new();
    while !leaves.load(Ordering::Relaxed) {
        let Ok(fetched) = consumer.next().await else {
            continue;
        };
        let partition = fetched.partition;
        let (Some(first), Some(last)) = (fetched.records.first(), fetched.records.last()) else {
            continue;
        };
        let (first, end) = (first.offset, last.offset + 1);
        {
            let mut history = lock(history);
            if next.get(&partition) != Some(&first) {
                // The member starts or restarts on this partition. It must neither go below the
                // last commit nor skip records.
                let committed = history.committed.get(&partition).copied().unwrap_or(0);
                let seen = history.seen.get(&partition).and_then(BTreeSet::last);
                let unseen = seen.map_or(0, |last| last + 1);
                if first < committed || first > unseen {
                    history.violations.push(format!(
                        "{member}, {partition}: starts at {first}, committed {committed}, \
                         first unread offset {unseen}"
                    ));
                }
            }
            for record in &fetched.records {
                let new = history
                    .seen
                    .entry(partition)
                    .or_default()
                    .insert(record.offset);
                history.redelivered += usize::from(!new);
            }
            let count = fetched.records.len();
            *history.reads.entry(member).or_default() += count;
        }
        next.insert(partition, end);
        if consumer.commit().await.is_ok() {
            let mut history = lock(history);
            let known = history.committed.entry(partition).or_insert(0);
            *known = (*known).max(end);
        }
    }
}

/// This is the main benefit of the protocol.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_slow_to_revoke_does_not_block_others() -> Result<()> {
    let cluster = start().await?;
    let group = Group::new(&cluster, "slow");
    let slow = SlowRevokeHook::default();
    let config = GroupConfig::new(group.name).assigned_by_broker();
    let _slow = group.add_as("slow", config, slow.clone());
    let writer = load::Load::start(&cluster.bootstrap(), TOPIC, PARTITIONS).await?;
    group.wait_for_member_read("slow").await?;
    // The second member gets half of the partitions once the first has revoked them. Each then owns
    // three.
    let _quick = group.add("quick");
    group.wait_for_member_read("quick").await?;
    group.wait_for_member_read("slow").await?;
    group.wait_for_member_read("quick").await?;

    // The third member needs one partition from each. It immediately reads the one that the quick
    // member revokes.
    let gate = slow.gate.lock().await;
    let before = slow.revocations.load(Ordering::Relaxed);
    let _third = group.add("third");
    wait::until(
        "the slow member starts revoking",
        RECOVERY_TIMEOUT,
        async || Ok((slow.revocations.load(Ordering::Relaxed) > before).then_some(())),
    )
    .await?;
    for _ in 0..10 {
        group.wait_for_member_read("third").await?;
        group.wait_for_member_read("quick").await?;
    }
    drop(gate);
    group.wait_for_member_read("slow").await?;
    drop(writer.finish().await?);
    group.wait_until_all_read(&cluster).await?;
    group.check()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_reads_everything_while_members_and_coordinators_die() -> Result<()> {
    const STEP: usize = 600;
    let mut cluster = start().await?;
    let group = Group::new(&cluster, "reads-everything-next");
    let (first, second) = (group.add("first"), group.add("second"));
    let _third = group.add("third");
    let writer = load::Load::start(&cluster.bootstrap(), TOPIC, PARTITIONS).await?;
    for member in ["first", "second", "third"] {
        group.wait_for_member_read(member).await?;
    }
    // One member crashes, one leaves and another joins.
    drop(first);
    let _fourth = group.add("fourth");
    group.wait_for_member_read("fourth").await?;
    second.leave().await?;
    group.wait_for_records(STEP).await?;
    let coordinator = group::coordinator(&cluster, group.name).await?.id;
    cluster.broker_mut(coordinator).kill()?;
    group.wait_for_records(STEP).await?;
    let _fifth = group.add("fifth");
    group.wait_for_member_read("fifth").await?;
    cluster.restart(coordinator).await?;
    group.wait_for_records(STEP).await?;
    drop(writer.finish().await?);
    group.wait_until_all_read(&cluster).await?;
    let (kind, state) = group.type_and_state(&cluster).await?;
    ensure!(kind == "consumer", "{kind} {state}");
    group.check()
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_group_changes_its_protocol_while_it_reads_and_changes_it_back() -> Result<()> {
    const STEP: usize = 300;
    let cluster = start().await?;
    let group = Group::new(&cluster, "changes");
    let classic = || GroupConfig::new(group.name).with_session_timeout(Duration::from_secs(6));
    let old = group.add_as("old", classic(), SlowRevokeHook::default());
    let older = group.add_as("older", classic(), SlowRevokeHook::default());
    let writer = load::Load::start(&cluster.bootstrap(), TOPIC, PARTITIONS).await?;
    group.wait_for_member_read("old").await?;
    group.wait_for_member_read("older").await?;
    let (kind, _) = group.type_and_state(&cluster).await?;
    ensure!(kind == "classic", "{kind}");

    // A member joins with the consumer protocol. The others keep using the classic protocol.
    let new = group.add("new");
    for member in ["new", "old", "older"] {
        group.wait_for_member_read(member).await?;
    }
    let (kind, _) = group.type_and_state(&cluster).await?;
    ensure!(kind == "consumer", "{kind}");
    group.wait_for_records(STEP).await?;

    // That member leaves, so only classic members remain.
    new.leave().await?;
    wait::until("the group is downgraded", RECOVERY_TIMEOUT, async || {
        let (kind, _) = group.type_and_state(&cluster).await?;
        Ok((kind == "classic").then_some(()))
    })
    .await?;
    group.wait_for_records(STEP).await?;

    // Upgrade again, and this time the classic members leave.
    let _new = group.add("newer");
    group.wait_for_member_read("newer").await?;
    old.leave().await?;
    older.leave().await?;
    group.wait_for_records(STEP).await?;
    drop(writer.finish().await?);
    group.wait_until_all_read(&cluster).await?;
    let (kind, state) = group.type_and_state(&cluster).await?;
    ensure!(
        (kind.as_str(), state.as_str()) == ("consumer", "Stable"),
        "{kind} {state}"
    );
    group.check()
}
