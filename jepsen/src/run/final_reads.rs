//! The final reads after healing: through a client, and from each broker directly.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use tidelog_client::{Admin, StartPosition, TopicInfo};
use tokio::task::JoinSet;

use super::amqp::{self, AMQP};
use super::clients::Client;
use super::nemesis::Nemesis;
use super::queue::DEAD_LETTERS;
use super::readers::Reader;
use super::recorder::Recorder;
use super::replicas::{self, Stored};
use super::retention::RETENTION;
use super::sqs::{self, SQS};
use super::verdict::Verdict;
use super::{Options, Run, TRANSFERRED, churn, dead_letters, tiering, topics, transfers};
use crate::history::{Kind, Op, ProcessId};

/// The first process id of the final readers.
pub(super) const LAST_READER: ProcessId = 1_000;
/// The number of partitions compared concurrently.
const COMPARE_CONCURRENCY: usize = 16;

/// Reads and compares all topics of the run.
pub async fn read_everything(options: &Options, nemesis: &Nemesis, verdict: &mut Verdict) {
    if options.is_tiered {
        match tiering::wait_until_dropped(options, nemesis).await {
            Ok(summary) => verdict.tiering = Some(summary),
            Err(error) => verdict.failures.push(format!("tiering: {error:#}")),
        }
    }
    if options.is_relayed {
        let joined = nemesis.brokers.iter().filter(|broker| !broker.not_joined);
        match super::relay::summarize(joined.map(|broker| &*broker.address).collect()).await {
            Ok(summary) => verdict.relay = Some(summary),
            Err(error) => verdict.failures.push(format!("relay: {error:#}")),
        }
    }
    let mut failures = read_topics(options, &nemesis.run, &nemesis.recorder).await;
    verdict.failures.append(&mut failures);
    for (topic, partitions) in topics(options) {
        match compare_replicas(nemesis, topic, partitions).await {
            Ok(differing) => verdict.differing_replicas.extend(differing),
            Err(error) => verdict.failures.push(format!("replicas: {error:#}")),
        }
    }
}

/// Reads all topics of the run through a client, and returns the failures.
pub async fn read_topics(
    options: &Options,
    run: &Arc<Run>,
    recorder: &Arc<Recorder>,
) -> Vec<String> {
    let mut failures = Vec::new();
    let mut process = LAST_READER;
    let mut client = |topic: &str, partitions| {
        process += 1;
        Client {
            run: Arc::clone(run),
            recorder: Arc::clone(recorder),
            stop: Arc::default(),
            process,
            topic: topic.to_owned(),
            partitions,
            group: None,
            pause: Duration::ZERO,
        }
    };
    for (topic, partitions) in topics(options) {
        let client = client(topic, partitions);
        let read = match topic {
            TRANSFERRED => transfers::last_snapshot(&client).await,
            DEAD_LETTERS => dead_letters::read(&client).await,
            RETENTION => continue,
            _ => Reader(client).read_all(None).await,
        };
        if let Err(error) = read {
            failures.push(format!("the final read failed: {error:#}"));
        }
    }
    if options.workloads.contains(AMQP)
        && let Err(error) = amqp::drain(&client(AMQP, 1)).await
    {
        failures.push(format!("the queues could not be emptied: {error:#}"));
    }
    for queue in sqs::QUEUES
        .into_iter()
        .filter(|_| options.workloads.contains(SQS))
    {
        if let Err(error) = sqs::Actor::new(client(queue, 1), options.seed)
            .drain()
            .await
        {
            failures.push(format!("{queue} could not be emptied: {error:#}"));
        }
    }
    if !options.workloads.contains("churn") {
        return failures;
    }
    let listed = async {
        let admin = Admin::new(run.client()).await?;
        let listed = churn::list(&admin).await?;
        let topics = listed.iter().cloned().collect();
        recorder.event(LAST_READER, Kind::Ok, Op::Listed { topics });
        for (topic, id) in listed.iter().filter(|(topic, _)| churn::is_churned(topic)) {
            Reader(client(topic, 2)).read_all(Some(id)).await?;
        }
        anyhow::Ok(())
    };
    if let Err(error) = listed.await {
        failures.push(format!("the final topic listing failed: {error:#}"));
    }
    failures
}

/// Returns the partitions whose replicas differ. Replicas are compared byte for byte, except on a
/// compacted topic. There each replica compacts independently, so only common offsets are compared.
/// A tiered replica serves the records below its own local start offset from the store.
async fn compare_replicas(nemesis: &Nemesis, topic: &str, partitions: i32) -> Result<Vec<String>> {
    let admin = Admin::new(nemesis.run.client()).await?;
    let brokers = nemesis.brokers.iter();
    let addresses: BTreeMap<i32, String> = brokers.map(|b| (b.id, b.address.clone())).collect();
    let positions = |at| (0..partitions).map(move |p| (topic.to_owned(), p, at));
    let mut differing = Vec::new();
    let ends = admin.offsets(positions(StartPosition::Latest)).await?;
    let start = match topic {
        RETENTION => admin.offsets(positions(StartPosition::Earliest)).await?[0].2,
        _ => 0,
    };
    for some in ends.chunks(COMPARE_CONCURRENCY) {
        let described = admin.describe_topic(topic).await?;
        let mut comparing = JoinSet::new();
        for (_, partition, end) in some.iter().cloned() {
            let (admin, addresses) = (admin.clone(), addresses.clone());
            let (described, topic) = (Arc::clone(&described), topic.to_owned());
            comparing.spawn(async move {
                let copies =
                    read_replicas(&admin, &addresses, &described, partition, start..end).await?;
                let compacted = topic == TRANSFERRED;
                let differ = copies.iter().any(|copy| match compacted {
                    true => copy.contradicts(&copies[0]),
                    false => copy.bytes != copies[0].bytes,
                });
                let bytes: Vec<usize> = copies.iter().map(|copy| copy.bytes.len()).collect();
                anyhow::Ok(
                    differ.then(|| format!("{topic}-{partition} up to {end}: {bytes:?} bytes")),
                )
            });
        }
        while let Some(compared) = comparing.join_next().await {
            differing.extend(compared??);
        }
    }
    Ok(differing)
}

/// Reads every replica of a partition. The balancer may move a replica meanwhile, for example back
/// to a broker that has returned. Its successor is then read instead.
async fn read_replicas(
    admin: &Admin,
    addresses: &BTreeMap<i32, String>,
    described: &TopicInfo,
    partition: i32,
    offsets: Range<i64>,
) -> Result<Vec<Stored>> {
    let assignment = |described: &TopicInfo| {
        let replicas = described.partition(partition).map(|p| p.replicas.clone());
        replicas.context("no such partition")
    };
    let topic = &described.name;
    let mut assigned = assignment(described)?;
    let (mut copies, mut moved) = (BTreeMap::new(), BTreeSet::new());
    while let Some(&id) = assigned.iter().find(|id| !copies.contains_key(*id)) {
        let address = addresses.get(&id).context("a replica is on no broker")?;
        match replicas::read(address, topic, partition, offsets.clone()).await {
            Ok(copy) => {
                copies.insert(id, copy);
            }
            Err(error) => {
                assigned = assignment(&*admin.describe_topic(topic).await?)?;
                if assigned.contains(&id) || !moved.insert(id) {
                    return Err(error);
                }
            }
        }
    }
    Ok(copies.into_values().collect())
}
