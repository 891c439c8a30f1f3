//! The stored formats that `metadata.version` 7 added. Each module checks what the module of the
//! same name in `tests/released/makers/` wrote.

mod access_keys;
mod amqp;
mod link;
mod mqtt;
mod pubsub;
mod queues;
mod redis_streams;
mod schemas;
mod service_bus;
mod sqs;
mod tiering;
mod webhooks;

use std::net::SocketAddr;

use anyhow::Result;
use serde_json::Value;
use tidelog_client::{Admin, Isolation};
use tidelog_tests::Cluster;
use tidelog_tests::client_suite::ground::client;
use tidelog_tests::cluster::free_port;

use super::{Fixture, descriptions, read_all, text};
use crate::amqp::run_all;
use crate::rest::receiver::{Receiver, status};

/// The release wrote most state twice, under these names: before a clean stop, and before its kill.
pub(super) const STAGES: [&str; 2] = ["checkpoint", "journal"];
/// From version 9 on, only this directory has leases of Pub/Sub and SQS that still last.
pub(super) const AHEAD: &str = "ahead";
const LISTENERS: &[&str] = &[
    "amqp.listeners",
    "amqp.management.listeners",
    "mqtt.listeners",
    "pubsub.listeners",
    "redis.listeners",
];

/// The services that run beside the broker.
pub(super) struct Services {
    /// The link's source, on the data directory that the release's source left.
    source: Cluster,
    /// The only address that the broker may call. The stored URLs are therefore never called.
    receiver: Receiver,
    sqs: SocketAddr,
    /// An SQS listener that checks signatures.
    signed_sqs: SocketAddr,
}

/// Starts the current build on both data directories of the archive.
pub(super) async fn open(fixture: &Fixture) -> Result<(Cluster, Services)> {
    open_directory(fixture, "data").await
}

/// Like [`open`], with another directory in place of `data`. The store belongs only to `data`.
pub(super) async fn open_directory(fixture: &Fixture, name: &str) -> Result<(Cluster, Services)> {
    let receiver = Receiver::start(|_| status(200)).await?;
    let [sqs, signed_sqs] =
        [free_port()?, free_port()?].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
    let mut options = fixture.options(name)?;
    options.listeners = LISTENERS;
    if name == "data" {
        let store = super::tiering::broker_settings(&fixture.directory("store"));
        options.settings.extend(store);
    }
    let sqs_listeners = format!("'PLAINTEXT://{sqs},SASL_PLAINTEXT://{signed_sqs}'");
    options.settings.extend([
        ("sqs.listeners".into(), sqs_listeners),
        ("webhook.targets".into(), format!("'{}'", receiver.address)),
    ]);
    let [source, cluster] = Cluster::start_linked([fixture.options("source")?, options]).await?;
    let services = Services {
        source,
        receiver,
        sqs,
        signed_sqs,
    };
    Ok((cluster, services))
}

/// The running data directory, as the checks see it.
struct Opened<'a> {
    cluster: &'a Cluster,
    services: &'a Services,
    fixture: &'a Fixture,
    admin: Admin,
}

impl Opened<'_> {
    fn value(&self, name: &str) -> Result<&Value> {
        self.fixture.value(name)
    }

    fn text(&self, name: &str) -> Result<String> {
        text(self.value(name)?)
    }

    fn listener(&self, setting: &str) -> Result<SocketAddr> {
        self.cluster.broker(1).listener(setting)
    }

    /// Runs a command whose arguments have no spaces.
    fn run(&self, line: &str) -> Result<String> {
        self.cluster.command(&Vec::from_iter(line.split(' ')))
    }

    /// The values of the records in a topic with one partition.
    async fn values(&self, topic: &str, isolation: Isolation) -> Result<Vec<String>> {
        let (records, _) = read_all(self.cluster, &[(topic.to_owned(), 0)], isolation).await?;
        records
            .values()
            .map(|record| text(&record["value"]))
            .collect()
    }
}

/// Checks all features, and changes their state in doing so.
pub(super) async fn check(cluster: &Cluster, services: &Services, fixture: &Fixture) -> Result<()> {
    let opened = &Opened {
        cluster,
        services,
        fixture,
        admin: Admin::new(client(&cluster.bootstrap())).await?,
    };
    descriptions::check(cluster, fixture.list("descriptions")?).await?;
    run_all(vec![
        ("access keys", Box::pin(access_keys::check(opened))),
        ("AMQP", Box::pin(amqp::check(opened))),
        ("link", Box::pin(link::check(opened))),
        ("MQTT", Box::pin(mqtt::check(opened))),
        ("queues", Box::pin(queues::check(opened))),
        ("Redis", Box::pin(redis_streams::check(opened))),
        ("schemas", Box::pin(schemas::check(opened))),
        ("Service Bus", Box::pin(service_bus::check(opened))),
        ("tiering", Box::pin(tiering::check(opened))),
        ("webhooks", Box::pin(webhooks::check(opened))),
    ])
    .await?;
    match fixture.manifest["directories"].get(AHEAD) {
        Some(_) => Ok(()),
        None => check_leases(cluster, services, fixture).await,
    }
}

/// Checks the features that the release wrote with its clock ahead.
pub(super) async fn check_leases(
    cluster: &Cluster,
    services: &Services,
    fixture: &Fixture,
) -> Result<()> {
    let opened = &Opened {
        cluster,
        services,
        fixture,
        admin: Admin::new(client(&cluster.bootstrap())).await?,
    };
    run_all(vec![
        ("Pub/Sub", Box::pin(pubsub::check(opened))),
        ("SQS", Box::pin(sqs::check(opened))),
    ])
    .await
}
