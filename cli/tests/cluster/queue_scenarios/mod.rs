//! Runs every `queue` command and console page against each [`Kind`] of queue. Each scenario gets a
//! new [`Queue`], and expects the same of all kinds unless it says otherwise.

mod changes;
mod delivery;
mod description;
mod queue;
mod worker;

use anyhow::{Context, Result, ensure};
use futures_util::future::LocalBoxFuture;
use queue::{Kind, Queue};
use tidelog_tests::{Cluster, ClusterOptions, topics};
use tokio::runtime::Handle;

/// A part of the queue's name, and the steps.
type Scenario = (
    &'static str,
    for<'a> fn(&'a Queue<'a>) -> LocalBoxFuture<'a, Result<()>>,
);

const SCENARIOS: &[Scenario] = &[
    ("numbers", |queue| Box::pin(description::numbers(queue))),
    ("topic", |queue| {
        Box::pin(description::topic_deletion(queue))
    }),
    ("take", |queue| Box::pin(delivery::take(queue))),
    ("redrive", |queue| Box::pin(delivery::redrive(queue))),
    ("seek", |queue| Box::pin(delivery::send_and_seek(queue))),
    ("create", |queue| Box::pin(changes::create(queue))),
    ("settings", |queue| Box::pin(changes::settings(queue))),
    ("purge", |queue| Box::pin(changes::purge(queue))),
    ("delete", |queue| Box::pin(changes::delete(queue))),
];

#[slow("run by .ci/full queues")]
#[tokio::test(flavor = "multi_thread")]
async fn all_kinds_of_queues_behave_alike() -> Result<()> {
    let mut cluster = Cluster::start_with(ClusterOptions {
        listeners: &["sqs.listeners", "amqp.listeners"],
        ..ClusterOptions::default()
    })
    .await?;
    // Commands block, so each kind has a thread.
    let (runtime, shared) = (&Handle::current(), &cluster);
    let failures = std::thread::scope(|scope| {
        let threads =
            Kind::ALL.map(|kind| scope.spawn(move || runtime.block_on(run(shared, kind))));
        threads
            .map(|thread| thread.join().expect("scenarios return their errors"))
            .concat()
    });
    ensure!(failures.is_empty(), "{}", failures.join("\n"));

    let name = Queue::new(&cluster, 1, Kind::Amqp, "numbers").name;
    let leader = topics::leader_of(&cluster, &name, 0).await?;
    cluster.broker_mut(leader).kill()?;
    for kind in Kind::ALL {
        let queue = Queue::new(&cluster, leader % 3 + 1, kind, "numbers");
        description::idle_numbers(&queue)
            .await
            .context(queue.name)?;
    }
    Ok(())
}

/// Returns the failures.
async fn run(cluster: &Cluster, kind: Kind) -> Vec<String> {
    let mut failures = Vec::new();
    for ((name, scenario), broker) in SCENARIOS.iter().zip((1..=3).cycle()) {
        let queue = Queue::new(cluster, broker, kind, name);
        let result = async {
            queue.create().await?;
            scenario(&queue).await
        };
        if let Err(error) = result.await {
            failures.push(format!("{}: {error:#}", queue.name));
        }
    }
    failures
}
