//! AMQP 0-9-1, and through it the messaging core.

mod access;
mod access_keys;
mod backup;
pub mod client;
mod connections;
mod consumers;
mod controls;
mod dead_letters;
mod delays;
mod explanations;
mod failover;
mod limits;
pub mod management;
mod policies;
mod routing;
mod space;
mod transactions;
mod users;

use anyhow::{Result, ensure};
use client::Client;
use futures_util::future::{LocalBoxFuture, join_all};
use tidelog_tests::{BrokerId, Cluster, ClusterOptions, topics};

const LISTENERS: &[&str] = &["amqp.listeners", "amqp.management.listeners"];

async fn cluster(brokers: BrokerId) -> Result<Cluster> {
    Cluster::start_with(ClusterOptions {
        brokers,
        listeners: LISTENERS,
        ..ClusterOptions::default()
    })
    .await
}

pub async fn connect(cluster: &Cluster, broker: BrokerId) -> Result<Client> {
    let address = cluster.broker(broker).listener("amqp.listeners")?;
    Client::connect(address).await
}

/// A broker that does not lead the queue.
async fn follower(cluster: &Cluster, queue: &str) -> Result<BrokerId> {
    Ok(topics::leader_of(cluster, queue, 0).await? % 3 + 1)
}

/// Declares a queue, and connects to a broker that does not lead it.
async fn with_queue(cluster: &Cluster, queue: &str, arguments: &[(&str, &str)]) -> Result<Client> {
    connect(cluster, 1).await?.declare(queue, arguments).await?;
    connect(cluster, follower(cluster, queue).await?).await
}

/// Runs scenarios at the same time on one cluster, and reports all that fail.
macro_rules! scenarios {
    ($cluster:expr; $($scenario:ident),+ $(,)?) => {{
        // The expression may start the cluster, so it must be evaluated only once.
        let cluster = $cluster;
        crate::amqp::run_all(vec![$((stringify!($scenario), Box::pin($scenario(cluster)))),+]).await
    }};
}
pub(crate) use scenarios;

pub async fn run_all(scenarios: Vec<(&str, LocalBoxFuture<'_, Result<()>>)>) -> Result<()> {
    let (names, scenarios): (Vec<_>, Vec<_>) = scenarios.into_iter().unzip();
    let results = names.into_iter().zip(join_all(scenarios).await);
    let failed = results.filter_map(|(name, result)| Some(format!("{name}: {:#}", result.err()?)));
    let failed: Vec<String> = failed.collect();
    ensure!(failed.is_empty(), "{}", failed.join("\n"));
    Ok(())
}

/// Like `assert_eq`, but lets the other scenarios finish.
#[track_caller]
pub fn same<T: PartialEq<U> + std::fmt::Debug, U: std::fmt::Debug>(
    found: T,
    expected: U,
) -> Result<()> {
    let at = std::panic::Location::caller();
    ensure!(
        found == expected,
        "{at}: found {found:?}, expected {expected:?}"
    );
    Ok(())
}
