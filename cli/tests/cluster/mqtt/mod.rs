//! MQTT, and through it plain topics and the keyed store of the messaging core.

mod access;
mod changes;
pub mod client;
mod discards;
mod failover;
mod limits;
mod messages;
mod mosquitto;
mod sessions;

use anyhow::Result;
use tidelog_tests::{BrokerId, Cluster, ClusterOptions};

async fn cluster(brokers: BrokerId, settings: &[(&str, &str)]) -> Result<Cluster> {
    let has_listeners = settings.iter().any(|(name, _)| *name == "mqtt.listeners");
    Cluster::start_with(ClusterOptions {
        brokers,
        listeners: if has_listeners {
            &[]
        } else {
            &["mqtt.listeners"]
        },
        settings: settings
            .iter()
            .map(|(name, value)| ((*name).to_owned(), format!("'{value}'")))
            .collect(),
        ..ClusterOptions::default()
    })
    .await
}

/// Runs a command of the binary, whose arguments have no spaces.
fn run(cluster: &Cluster, command: &str) -> Result<String> {
    cluster.command(&command.split(' ').collect::<Vec<_>>())
}

/// Runs scenarios one after the other, and names the one that fails.
macro_rules! scenarios {
    ($cluster:expr; $($scenario:ident),+ $(,)?) => {{
        $(anyhow::Context::context(Box::pin($scenario($cluster)).await, stringify!($scenario))?;)+
        Ok(())
    }};
}
use scenarios;

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn three_brokers_serve_mqtt() -> Result<()> {
    let routes = "wide/#=wide:2,trimmed/#=trimmed,small/#=small,#=mqtt";
    let cluster = cluster(3, &[("mqtt.routes", routes)]).await?;
    messages::all(&cluster).await?;
    sessions::all(&cluster).await?;
    mosquitto::all(&cluster).await?;
    limits::all(&cluster).await
}
