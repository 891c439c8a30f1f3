//! SQS and SNS. `tests/interop/sqs/` has the same with AWS's SDKs.

mod access;
pub mod client;
mod failover;
mod protocols;
mod queues;
mod redrive;
mod tls_policies;
pub mod topics;

use anyhow::Result;
use client::Client;
use tidelog_tests::{BrokerId, Cluster, ClusterOptions};

async fn cluster() -> Result<Cluster> {
    Cluster::start_with(ClusterOptions {
        listeners: &["sqs.listeners", "amqp.listeners"],
        settings: vec![("webhook.targets".to_owned(), "'127.0.0.1:*'".to_owned())],
        ..ClusterOptions::default()
    })
    .await
}

pub fn connect(cluster: &Cluster, broker: BrokerId) -> Result<Client> {
    let address = cluster
        .broker(broker)
        .listener("sqs.listeners")?
        .to_string();
    Ok(Client { address, key: None })
}

#[tokio::test(flavor = "multi_thread")]
async fn queues_and_topics_behave_as_in_aws() -> Result<()> {
    let cluster = &cluster().await?;
    crate::amqp::run_all(vec![
        ("protocols", Box::pin(protocols::run(cluster))),
        ("queues", Box::pin(queues::run(cluster))),
        ("redrive", Box::pin(redrive::run(cluster))),
        ("TLS policies", Box::pin(tls_policies::run(cluster))),
        ("topics", Box::pin(topics::run(cluster))),
    ])
    .await
}
