//! Metrics, quotas, traces and the end of sessions apply as they do to Kafka clients.

use super::client::{Client, headers, refused};
use super::{connect, same, scenarios};
use crate::RECOVERY_TIMEOUT;
use crate::traces::collector;
use anyhow::{Context, Result, ensure};
use std::net::SocketAddr;
use tidelog_amqp091::codec::method::ConfirmSelect;
use tidelog_client::{Admin, ClientConfig, ScramCredential, ScramHash};
use tidelog_messaging::Value;
use tidelog_tests::broker::http_get;
use tidelog_tests::cluster::free_port;
use tidelog_tests::{Cluster, ClusterOptions, wait};
use tokio::time::timeout;

async fn start(has_amqp: bool, settings: &[(&str, &str)]) -> Result<Cluster> {
    let quoted = |(name, value): &(&str, &str)| ((*name).to_owned(), format!("'{value}'"));
    Cluster::start_with(ClusterOptions {
        brokers: 1,
        listeners: if has_amqp { super::LISTENERS } else { &[] },
        settings: settings.iter().map(quoted).collect(),
        ..ClusterOptions::default()
    })
    .await
}

async fn until_metrics(cluster: &Cluster, lines: &[&str]) -> Result<()> {
    wait::until("the metrics", RECOVERY_TIMEOUT, async || {
        let (_, text) = http_get(cluster.broker(1).http, "/metrics").await?;
        for line in lines {
            ensure!(text.contains(&format!("\ntidelog_{line}")), "no {line}");
        }
        Ok(Some(()))
    })
    .await
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn messages_are_counted_and_quotas_slow_their_clients() -> Result<()> {
    let cluster = start(true, &[]).await?;
    let mut client = connect(&cluster, 1).await?;
    let dead_letters = [("x-dead-letter-exchange", "amq.fanout")];
    client.declare("jobs", &dead_letters).await?;
    client.publish("jobs", &["rejected", "held"]).await?;
    client.consume("jobs", &[]).await?;
    client.bodies(2).await?;
    client.reject(1, false).await?;
    client.publish("nowhere", &[""]).await?;
    let expected = [
        "messaging_connections 1\n",
        "messaging_channels 1\n",
        "messaging_consumers 1\n",
        "messaging_published_total 3\n",
        "messaging_unroutable_total 1\n",
        "messaging_delivered_total 2\n",
        "messaging_dropped_dead_letters_total 1\n",
        r#"share_group_lag{group="jobs",topic="jobs"} 1"#,
    ];
    until_metrics(&cluster, &expected).await?;
    client.close().await?;
    until_metrics(&cluster, &["messaging_connections 0\n"]).await?;

    // Each message uses up a consumer's window, and its quota for many minutes.
    let mut client = connect(&cluster, 1).await?;
    client.declare("large", &[]).await?;
    let body = "x".repeat(1 << 20);
    client.publish("large", &[&body, &body]).await?;
    same(client.count("large").await?, 2)?;
    let quota = |option| cluster.command(&["quota", "set", "--user", "ANONYMOUS", option, "1000"]);
    quota("--consume")?;
    client.consume("large", &[]).await?;
    let first = client.delivery().await?;
    client.ack(first.tag, false).await?;
    for _ in 0..3 {
        same(client.count("large").await?, 1)?;
    }
    quota("--produce")?;
    client.publish("large", &[&body]).await?;
    wait::until("both throttles", RECOVERY_TIMEOUT, async || {
        let (_, text) = http_get(cluster.broker(1).http, "/metrics").await?;
        let series = text.matches("\ntidelog_quota_throttles_total{").count();
        Ok((series == 2).then_some(()))
    })
    .await
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn traces_continue_and_a_lost_publish_is_reported() -> Result<()> {
    let (url, mut received) = collector().await?;
    let settings = [
        ("otel.exporter.otlp.endpoint", &*url),
        ("otel.traces.sampler.arg", "0"),
    ];
    let cluster = start(true, &settings).await?;
    scenarios!(&cluster; a_message_keeps_its_trace_context, a_refused_record_is_reported)?;
    let mut sent = Vec::new();
    for part in [
        "produce traced",
        "replicate traced",
        "fetch traced",
        "TraceIdOf16Bytes",
    ] {
        while !sent
            .windows(part.len())
            .any(|found| found == part.as_bytes())
        {
            let body = timeout(RECOVERY_TIMEOUT, received.recv()).await;
            sent.extend(body.context(part)?.context("the collector has stopped")?);
        }
    }
    Ok(())
}

async fn a_message_keeps_its_trace_context(cluster: &Cluster) -> Result<()> {
    let id = u128::from_be_bytes(*b"TraceIdOf16Bytes");
    let context = format!("00-{id:032x}-0102030405060708-01");
    let mut client = connect(cluster, 1).await?;
    client.declare("traced", &[]).await?;
    let properties = headers(&[("traceparent", &context)]);
    client.publish_to("", "traced", &properties, "").await?;
    let message = client.get("traced").await?.context("a message")?;
    same(message.header("traceparent"), Some(&Value::text(context)))
}

async fn a_refused_record_is_reported(cluster: &Cluster) -> Result<()> {
    cluster.command(&[
        "topic",
        "create",
        "small",
        "--config",
        "max.message.bytes=1000",
    ])?;
    let (mut confirmed, mut unconfirmed) = (connect(cluster, 1).await?, connect(cluster, 1).await?);
    confirmed.declare("small", &[]).await?;
    confirmed.call(ConfirmSelect::default()).await?;
    confirmed.publish("small", &["x".repeat(2000)]).await?;
    same(confirmed.confirms(1).await?, [1])?;
    unconfirmed.publish("small", &["x".repeat(2000)]).await?;
    refused(
        unconfirmed.close().await,
        "541 INTERNAL_ERROR - a publish failed",
    )?;
    until_metrics(cluster, &["messaging_failed_publishes_total 2\n"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_that_is_not_renewed_ends() -> Result<()> {
    let address = SocketAddr::from(([127, 0, 0, 1], free_port()?));
    let settings = [
        ("amqp.listeners", &*format!("SASL_PLAINTEXT://{address}")),
        ("connections.max.reauth.ms", "500"),
    ];
    let cluster = start(false, &settings).await?;
    let admin = Admin::new(ClientConfig::new(&cluster.bootstrap())).await?;
    let credential = ScramCredential::new(ScramHash::Sha256);
    admin.set_password("ann", "secret", credential).await?;
    // On a busy machine, a session may end during its handshake.
    let log_in = async || {
        Client::log_in(address, "ann\0secret", "/", 0)
            .await
            .map(Some)
    };
    let mut client = wait::until("a session", RECOVERY_TIMEOUT, log_in).await?;
    let expected = "320 CONNECTION_FORCED - the token or the session has expired";
    refused(client.next().await, expected)
}
