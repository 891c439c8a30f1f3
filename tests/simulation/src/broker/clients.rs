//! Runs the clients of `tidelog-jepsen` on their own simulated host.

use super::cluster::{Change, Cluster, PARTITIONS};
use crate::network::{Links, SimulatedConnector};
use crate::world::{CLIENTS, kafka_address};
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::{Producer, ProducerConfig, Record};
use tidelog_jepsen::run::clients::Clients;
use tidelog_jepsen::run::members::Members;
use tidelog_jepsen::run::recorder::Recorder;
use tidelog_jepsen::run::{self as jepsen, amqp, final_reads};
use tokio::time::sleep;

/// The phase of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// Topics are being created.
    Beginning,
    Working,
    /// The clients start no new operations.
    Ending,
    /// The final reads are complete.
    Ended,
}

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The main task of the client host.
pub async fn run(cluster: Arc<Cluster>, links: Arc<Links>) -> turmoil::Result {
    let brokers: Vec<_> = (1..=cluster.shape.brokers).map(kafka_address).collect();
    let run = Arc::new(jepsen::Run {
        bootstrap: brokers.join(","),
        large_batches: false,
        duration: cluster.options.duration,
        is_tiered: cluster.options.is_tiered,
        is_relayed: cluster.options.is_relayed,
        replicas: cluster.shape.replicas as i16,
        connector: Some(Arc::new(SimulatedConnector(links, CLIENTS))),
    });
    // The brokers that start first may all be in one rack, and would then relay nothing.
    while run.is_relayed && !cluster.all_are_ready() {
        sleep(POLL_INTERVAL).await;
    }
    let mut topics = jepsen::topics(&cluster.options);
    jepsen::create_topics(&run, &topics)
        .await
        .map_err(|e| format!("{e:#}"))?;
    if cluster.options.workloads.contains(amqp::AMQP) {
        amqp::declare(&run).await.map_err(|e| format!("{e:#}"))?;
        topics.extend(amqp::QUEUES.map(|queue| (queue, 1)));
    }
    let recorder = Arc::new(Recorder::default());
    cluster.record(&recorder);
    let clients = Clients::start(&cluster.options, &run, &recorder);
    cluster.set_phase(Phase::Working);
    let broker_ids: Vec<i32> = (1..=cluster.shape.brokers as i32).collect();
    let mut members = Members::new(&topics);
    while !cluster.is_healed() {
        for change in cluster.changes() {
            match change {
                Change::Move(seed) => members.move_some(&run, seed, &broker_ids).await,
                Change::Drain(broker) => members.drain(&run, broker as i32).await,
                Change::Maintain(broker) => members.maintain(&run, broker as i32).await,
                Change::Restore => members.undo(&run).await,
            }
        }
        sleep(POLL_INTERVAL).await;
    }
    while cluster.phase() != Phase::Ending {
        sleep(POLL_INTERVAL).await;
    }
    let mut failures = Vec::new();
    failures.extend(members.settle(&run).await.err().map(|e| format!("{e:#}")));
    failures.extend(clients.end().await);
    failures.extend(final_reads::read_topics(&cluster.options, &run, &recorder).await);
    for failure in failures {
        cluster.history.lock().fail(failure);
    }
    cluster.set_phase(Phase::Ended);
    loop {
        if cluster.is_writing() && append_to_all(&run).await.is_ok() {
            cluster.set_is_writing(false);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Uses a new producer, because the cluster may have lost the state of an earlier one.
async fn append_to_all(run: &jepsen::Run) -> tidelog_client::Result<()> {
    let producer = Producer::new(run.client(), ProducerConfig::default()).await?;
    for partition in 0..PARTITIONS {
        let record = Record::new("append", "split").with_partition(partition);
        producer.send(record).await?.await?;
    }
    producer.close().await
}
