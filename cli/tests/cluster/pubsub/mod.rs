//! Google Pub/Sub. `tests/interop/pubsub/` has the same with Google's clients.

mod access;
pub mod client;
mod delivery;
mod failover;
mod oidc;
mod resources;
mod schemas;

use anyhow::Result;
use tidelog_tests::{Cluster, ClusterOptions};

async fn cluster() -> Result<Cluster> {
    let settings = [
        ("webhook.targets", "'127.0.0.1:*'"),
        ("log.retention.check.interval.ms", "200"),
    ];
    Cluster::start_with(ClusterOptions {
        listeners: &["pubsub.listeners"],
        settings: settings
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into(),
        ..ClusterOptions::default()
    })
    .await
}

fn command(cluster: &Cluster, words: &str) -> Result<String> {
    cluster.command(&words.split(' ').collect::<Vec<_>>())
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_and_subscriptions_behave_as_in_pubsub() -> Result<()> {
    let cluster = &cluster().await?;
    crate::amqp::run_all(vec![
        ("delivery", Box::pin(delivery::run(cluster))),
        ("resources", Box::pin(resources::run(cluster))),
        ("schemas", Box::pin(schemas::run(cluster))),
    ])
    .await
}
