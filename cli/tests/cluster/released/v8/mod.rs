//! The stored formats that `metadata.version` 8 added. Each module checks what the module of the
//! same name in `tests/released/makers/v8/` wrote.

mod documents;
mod mqtt;
mod owners;
mod queues;
mod rabbitmq;
mod recovery;
mod standby;
mod streams;
mod tiering;

use std::net::SocketAddr;

use anyhow::Result;
use tidelog_tests::cluster::free_port;
use tidelog_tests::{Cluster, ClusterOptions};

use super::steps::{fails, raise_and_kill, run};
use super::v7::STAGES;
use super::{Fixture, descriptions};
use crate::amqp::client::Client as Amqp;
use crate::amqp::run_all;

const VERSION: u32 = 8;
const LISTENERS: &[&str] = &[
    "amqp.management.listeners",
    "mqtt.listeners",
    "pubsub.listeners",
    "redis.listeners",
    "sqs.listeners",
];

/// The options of the cluster that has the features, with the store of its recovered topics.
fn active_options(fixture: &Fixture) -> Result<ClusterOptions> {
    let mut options = fixture.options("active")?;
    options.listeners = LISTENERS;
    let store = super::tiering::broker_settings(&fixture.directory("former-store"));
    options.settings.extend(store);
    Ok(options)
}

/// The running directory `active`, as the checks see it.
struct Opened<'a> {
    cluster: &'a Cluster,
    fixture: &'a Fixture,
    amqp: SocketAddr,
    /// An AMQP listener that authenticates.
    sasl_amqp: SocketAddr,
}

impl Opened<'_> {
    async fn amqp(&self, vhost: &str) -> Result<Amqp> {
        Amqp::log_in(self.amqp, "guest\0guest", vhost, 0).await
    }
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_features_of_version_8_continue_from_their_stored_state() -> Result<()> {
    let fixture = &Fixture::unpack(VERSION)?;
    let [amqp, sasl_amqp] =
        [free_port()?, free_port()?].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
    let listeners = format!("'PLAINTEXT://{amqp},SASL_PLAINTEXT://{sasl_amqp}'");
    let mut options = active_options(fixture)?;
    options.settings.extend([
        ("amqp.listeners".into(), listeners),
        ("sasl.enabled.mechanisms".into(), "'PLAIN'".into()),
    ]);
    let mut cluster = Cluster::start_with(options).await?;
    let described = fixture.list("active_descriptions")?;
    // The webhooks are held until the release.
    let mut unheld = described.clone();
    unheld.retain(|it| {
        !it["path"]
            .as_str()
            .is_some_and(|path| path.starts_with("/webhooks"))
    });
    descriptions::check(&cluster, &unheld).await?;
    raise_and_kill(&mut cluster, VERSION).await?;
    descriptions::check(&cluster, described).await?;

    let opened = &Opened {
        cluster: &cluster,
        fixture,
        amqp,
        sasl_amqp,
    };
    for stage in STAGES {
        let checked = run_all(vec![
            ("documents", Box::pin(documents::check(opened, stage))),
            ("MQTT", Box::pin(mqtt::check(opened, stage))),
            ("owners", Box::pin(owners::check(opened, stage))),
            ("queues", Box::pin(queues::check(opened, stage))),
            ("RabbitMQ", Box::pin(rabbitmq::check(opened, stage))),
            ("streams", Box::pin(streams::check(opened, stage))),
            ("tiering", Box::pin(tiering::check(opened, stage))),
        ]);
        checked.await.map_err(|error| error.context(stage))?;
    }
    Ok(())
}
