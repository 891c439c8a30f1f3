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
use tidelog_tests::{Cluster, ClusterOptions, group, load, read, topics, wait};
use tokio::task::JoinHandle;

use super::RECOVERY_LIMIT;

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
struct Diary {
    seen: BTreeMap<i32, BTreeSet<i64>>,
    /// Acknowledged commits: the next offset of each partition.
    committed: BTreeMap<i32, i64>,
    /// How many records each member has read.
    reads: BTreeMap<&'static str, usize>,
    again: usize,
    wrong: Vec<String>,
}

impl Diary {
    fn count(&self) -> usize {
        self.seen.values().map(BTreeSet::len).sum()
    }

    fn by(&self, member: &str) -> usize {
        self.reads.get(member).copied().unwrap_or(0)
    }
}

type Shared<T> = Arc<Mutex<T>>;

fn open<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Blocks revocations for as long as the test holds `gate`.
#[derive(Clone, Default)]
struct Slow {
    gate: Arc<tokio::sync::Mutex<()>>,
    /// The number of revocations that have begun.
    revocations: Arc<AtomicUsize>,
}

impl RebalanceHook for Slow {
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
    diary: Shared<Diary>,
}

impl Group {
    fn new(cluster: &Cluster, name: &'static str) -> Group {
        Group {
            bootstrap: cluster.bootstrap(),
            name,
            diary: Shared::default(),
        }
    }

    /// Adds a member that uses the consumer protocol.
    fn add(&self, member: &'static str) -> Member {
        let config = GroupConfig::new(self.name).assigned_by_broker();
        self.add_as(member, config, Slow::default())
    }

    fn add_as(&self, member: &'static str, config: GroupConfig, slow: Slow) -> Member {
        let leaves = Arc::new(AtomicBool::new(false));
        let config = ConsumerConfig::group(config.with_auto_commit(None))
            .with_offset_reset(OffsetReset::Earliest)
            .with_wait_max(Duration::from_millis(50));
        let client = ClientConfig::new(&self.bootstrap);
        let (diary, stop) = (self.diary.clone(), leaves.clone());
        let task = tokio::spawn(async move {
            let mut consumer = Consumer::new(client, config).await?;
            consumer.set_rebalance_hook(slow);
            consumer.subscribe([TOPIC]).await?;
            consume(&mut consumer, member, &diary, &stop).await;
            Ok(consumer.close().await?)
        });
        Member { task, leaves }
    }

    /// Waits until `more` additional records have been read.
    async fn progress(&self, more: usize) -> Result<()> {
        let from = open(&self.diary).count();
        wait::until("more records read", RECOVERY_LIMIT, async || {
            Ok((open(&self.diary).count() >= from + more).then_some(()))
        })
        .await
    }

    async fn reads(&self, member: &str) -> Result<()> {
        let from = open(&self.diary).by(member);
        wait::until(&format!("{member} to read"), RECOVERY_LIMIT, async || {
            Ok((open(&self.diary).by(member) > from).then_some(()))
        })
        .await
    }

    /// Waits until all records have been read.
    async fn reads_all(&self, cluster: &Cluster) -> Result<()> {
        let mut ends = BTreeMap::new();
        for partition in 0..PARTITIONS {
            let leader = topics::leader_of(cluster, TOPIC, partition).await?;
            let mut wire = Wire::connect(cluster.broker(leader).kafka).await?;
            let fetched = read::fetch(&mut wire, TOPIC, partition, 0).await?;
            ends.insert(partition, fetched.high_watermark);
        }
        wait::until("all records read", RECOVERY_LIMIT, async || {
            let diary = open(&self.diary);
            let all = ends.iter().all(|(partition, end)| {
                diary.seen.get(partition).map_or(0, BTreeSet::len) as i64 == *end
            });
            Ok(all.then_some(()))
        })
        .await
    }

    fn judge(&self) -> Result<()> {
        let diary = open(&self.diary);
        println!(
            "{}: {} records, {} redelivered",
            self.name,
            diary.count(),
            diary.again
        );
        ensure!(diary.wrong.is_empty(), "{:#?}", diary.wrong);
        Ok(())
    }

    /// The group's type and state, as its coordinator lists them.
    async fn kind(&self, cluster: &Cluster) -> Result<(String, String)> {
        let mine = wait::until("the group is listed", RECOVERY_LIMIT, async || {
            let coordinator = group::coordinator(cluster, self.name).await?;
            let mut wire = Wire::connect(coordinator.kafka).await?;
            let listed = group::list(&mut wire, &ListGroupsRequest::default(), 5).await?;
            // The coordinator may have moved between the two requests.
            Ok(listed
                .into_iter()
                .find(|g| g.group_id.as_str() == self.name))
        });
        let mine = mine.await?;
        Ok((mine.group_type.to_string(), mine.group_state.to_string()))
    }
}

/// Reads, records and commits until `leaves` is set.
async fn consume(
    consumer: &mut Consumer,
    member: &'static str,
    diary: &Mutex<Diary>,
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
            let mut diary = open(diary);
            if next.get(&partition) != Some(&first) {
                // The member starts or restarts on this partition. It must neither go below the
                // last commit nor skip records.
                let committed = diary.committed.get(&partition).copied().unwrap_or(0);
                let seen = diary.seen.get(&partition).and_then(BTreeSet::last);
                let unseen = seen.map_or(0, |last| last + 1);
                if first < committed || first > unseen {
                    diary.wrong.push(format!(
                        "{member}, {partition}: starts at {first}, committed {committed}, \
                         first unread offset {unseen}"
                    ));
                }
            }
            for record in &fetched.records {
                let new = diary
                    .seen
                    .entry(partition)
                    .or_default()
                    .insert(record.offset);
                diary.again += usize::from(!new);
            }
            let count = fetched.records.len();
            *diary.reads.entry(member).or_default() += count;
        }
        next.insert(partition, end);
        if consumer.commit().await.is_ok() {
            let mut diary = open(diary);
            let known = diary.committed.entry(partition).or_insert(0);
            *known = (*known).max(end);
        }
    }
}

/// This is the main benefit of the protocol.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_slow_to_revoke_stops_nobody_else() -> Result<()> {
    let cluster = start().await?;
    let group = Group::new(&cluster, "slow");
    let slow = Slow::default();
    let config = GroupConfig::new(group.name).assigned_by_broker();
    let _slow = group.add_as("slow", config, slow.clone());
    let writer = load::Load::start(&cluster.bootstrap(), TOPIC, PARTITIONS).await?;
    group.reads("slow").await?;
    // The second member gets half of the partitions once the first has revoked them. Each then owns
    // three.
    let _quick = group.add("quick");
    group.reads("quick").await?;
    group.reads("slow").await?;
    group.reads("quick").await?;

    // The third member needs one partition from each. It immediately reads the one that the quick
    // member revokes.
    let gate = slow.gate.lock().await;
    let before = slow.revocations.load(Ordering::Relaxed);
    let _third = group.add("third");
    wait::until(
        "the slow member starts revoking",
        RECOVERY_LIMIT,
        async || Ok((slow.revocations.load(Ordering::Relaxed) > before).then_some(())),
    )
    .await?;
    for _ in 0..10 {
        group.reads("third").await?;
        group.reads("quick").await?;
    }
    drop(gate);
    group.reads("slow").await?;
    drop(writer.finish().await?);
    group.reads_all(&cluster).await?;
    group.judge()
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
        group.reads(member).await?;
    }
    // One member crashes, one leaves and another joins.
    drop(first);
    let _fourth = group.add("fourth");
    group.reads("fourth").await?;
    second.leave().await?;
    group.progress(STEP).await?;
    let coordinator = group::coordinator(&cluster, group.name).await?.id;
    cluster.broker_mut(coordinator).kill()?;
    group.progress(STEP).await?;
    let _fifth = group.add("fifth");
    group.reads("fifth").await?;
    cluster.restart(coordinator).await?;
    group.progress(STEP).await?;
    drop(writer.finish().await?);
    group.reads_all(&cluster).await?;
    let (kind, state) = group.kind(&cluster).await?;
    ensure!(kind == "consumer", "{kind} {state}");
    group.judge()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_changes_its_protocol_while_it_reads_and_changes_it_back() -> Result<()> {
    const STEP: usize = 300;
    let cluster = start().await?;
    let group = Group::new(&cluster, "changes");
    let classic = || GroupConfig::new(group.name).with_session_timeout(Duration::from_secs(6));
    let old = group.add_as("old", classic(), Slow::default());
    let older = group.add_as("older", classic(), Slow::default());
    let writer = load::Load::start(&cluster.bootstrap(), TOPIC, PARTITIONS).await?;
    group.reads("old").await?;
    group.reads("older").await?;
    let (kind, _) = group.kind(&cluster).await?;
    ensure!(kind == "classic", "{kind}");

    // A member joins with the consumer protocol. The others keep using the classic protocol.
    let new = group.add("new");
    for member in ["new", "old", "older"] {
        group.reads(member).await?;
    }
    let (kind, _) = group.kind(&cluster).await?;
    ensure!(kind == "consumer", "{kind}");
    group.progress(STEP).await?;

    // That member leaves, so only classic members remain.
    new.leave().await?;
    let (kind, state) = group.kind(&cluster).await?;
    ensure!(kind == "classic", "{kind} {state}");
    group.progress(STEP).await?;

    // Upgrade again, and this time the classic members leave.
    let _new = group.add("newer");
    group.reads("newer").await?;
    old.leave().await?;
    older.leave().await?;
    group.progress(STEP).await?;
    drop(writer.finish().await?);
    group.reads_all(&cluster).await?;
    let (kind, state) = group.kind(&cluster).await?;
    ensure!(
        (kind.as_str(), state.as_str()) == ("consumer", "Stable"),
        "{kind} {state}"
    );
    group.judge()
}
