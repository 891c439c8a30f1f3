//! What the clients and the observer do before, during and after a fault.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures_util::future::join_all;
use tidelog_client::{Admin, NewTopic};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::clients::{Clients, TOPICS, read_back};
use super::observer::Observer;
use super::site::neighbours;
use super::sources::{self, QUORUM};
use crate::check::liveness::progress::{Age, Workload};
use crate::check::liveness::reports::{Reading, Source, first_complaint};
use crate::check::liveness::{Expectation, Observations};

/// The time for each step towards a healthy cluster, after its start and after the healing.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const READING_INTERVAL: Duration = Duration::from_secs(3);
/// The names of the waves of new clients, and the wait before each. The first starts before the
/// brokers can have noticed the fault.
const WAVES: [(&str, Duration); 2] = [("early", Duration::ZERO), ("late", Duration::from_secs(20))];

async fn eventually<T>(mut attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + SETTLE_TIMEOUT;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            result => return result,
        }
    }
}

/// Creates the topics, starts the running clients, and waits until all is well. Returns the controller.
pub async fn warm_up(observer: &Observer, clients: &Clients) -> Result<i32> {
    eventually(async || create_topics(observer).await).await?;
    clients.start(Workload::Producer, Age::Running, "running", 1);
    for first in 1..=observer.brokers() {
        for workload in [Workload::Group, Workload::Transaction, Workload::Queue] {
            clients.start(workload, Age::Running, "running", first);
        }
    }
    eventually(async || {
        for (name, activity) in &observer.seen().activities {
            ensure!(
                !activity.successes_ms.is_empty(),
                "{name} has not succeeded"
            );
        }
        // Otherwise the return to a preferred replica would count as a consequence of the fault.
        for topic in Admin::new(observer.client(1)).await?.list_topics().await? {
            let is_preferred = topic
                .partitions
                .iter()
                .all(|p| p.leader == p.replicas.first().copied());
            ensure!(is_preferred, "{} lacks its preferred leaders", topic.name);
        }
        if let Some(complaint) = first_complaint(&read_all(observer, 1).await) {
            bail!(complaint);
        }
        observer.seen().placements.clear();
        record_placements(observer, 1).await?;
        observer.seen().placements[QUORUM][0]
            .leader
            .context("there is no controller")
    })
    .await
}

/// Broker N leads the partitions with the index N - 1.
async fn create_topics(observer: &Observer) -> Result<()> {
    let (admin, brokers) = (Admin::new(observer.client(1)).await?, observer.brokers());
    let existing = admin.list_topics().await?;
    let replicas = |id| [&[id][..], &neighbours(id, brokers)].concat();
    for name in TOPICS {
        if existing.iter().all(|topic| topic.name != name) {
            let topic = NewTopic {
                name: name.to_owned(),
                assignments: (1..=brokers).map(replicas).collect(),
                configs: vec![("min.insync.replicas".to_owned(), "2".to_owned())],
                ..NewTopic::default()
            };
            admin.create_topic(&topic, false).await?;
        }
    }
    Ok(())
}

/// Starts new clients and watches the cluster, until every client could have exceeded its limit,
/// and for at least `duration_min`.
pub async fn hold(
    observer: &Arc<Observer>,
    clients: &Clients,
    expected: &Expectation,
    duration_min: Duration,
) {
    let (began, began_ms) = (Instant::now(), observer.now_ms());
    let healthy = Vec::from_iter(
        (1..=observer.brokers()).filter(|id| Some(*id) != expected.culprit.broker()),
    );
    // Readings overlap, so that a source which hangs does not hide the others.
    let mut rounds = JoinSet::new();
    let read_sources = async {
        for &broker in healthy.iter().cycle() {
            let observer = Arc::clone(observer);
            rounds.spawn(async move { read_all(&observer, broker).await });
            sleep(READING_INTERVAL).await;
        }
    };
    let watch_placements = async {
        for &broker in healthy.iter().cycle() {
            // The readings report a broker that does not respond.
            let _ = record_placements(observer, broker).await;
            sleep(POLL_INTERVAL).await;
        }
    };
    let start_clients = async {
        for (wave, wait) in WAVES {
            sleep(wait).await;
            for first in 1..=observer.brokers() {
                for workload in Workload::ALL {
                    clients.start(workload, Age::New, wave, first);
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        sleep(Duration::from_millis(expected.stall_max_ms)).await;
        let reported = Duration::from_millis(expected.report_delay_ms) + 4 * READING_INTERVAL;
        tokio::time::sleep_until(began + reported.max(duration_min)).await;
    };
    tokio::select! {
        () = read_sources => {}
        () = watch_placements => {}
        () = start_clients => {}
    }
    let mut readings = rounds.join_all().await.concat();
    readings.sort_by_key(|reading| reading.at_ms);
    let mut seen = observer.seen();
    seen.readings = readings;
    seen.fault_ms = began_ms..observer.now_ms();
}

/// Waits until the healed cluster names no broker, and reads the acknowledged records back.
pub async fn conclude(observer: &Observer, victim: i32) -> Result<Observations> {
    let [peer, _] = neighbours(victim, observer.brokers());
    let mut final_readings = Vec::new();
    // The checker reports a complaint that remains.
    let _ = eventually(async || {
        for broker in [peer, victim] {
            final_readings = read_all(observer, broker).await;
            ensure!(first_complaint(&final_readings).is_none());
        }
        Ok(())
    })
    .await;
    let seen = observer.seen().clone();
    let stored = read_back(observer, &seen.acknowledged)
        .await
        .context("the final read")?;
    Ok(Observations {
        final_readings,
        stored,
        ..seen
    })
}

/// Runs both commands at `broker`, and reads `/readyz` of all brokers.
async fn read_all(observer: &Observer, broker: i32) -> Vec<Reading> {
    let commands = [Source::Status, Source::Check];
    let mut reads = Vec::from(commands.map(|source| sources::read(observer, source, broker)));
    reads.extend((1..=observer.brokers()).map(|id| sources::read(observer, Source::Readyz, id)));
    join_all(reads).await
}

async fn record_placements(observer: &Observer, broker: i32) -> Result<()> {
    let record = |name, placement| {
        let mut seen = observer.seen();
        let known = seen.placements.entry(name).or_default();
        if !known.contains(&placement) {
            known.push(placement);
        }
    };
    for (name, placement) in sources::partitions(observer, broker).await? {
        record(name, placement);
    }
    record(QUORUM.to_owned(), sources::quorum(observer, broker).await?);
    Ok(())
}
