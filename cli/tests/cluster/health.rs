//! What `/readyz`, `tidelog health` and `tidelog cluster status` report for a cluster that cannot
//! serve requests.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tempfile::TempDir;
use tidelog_tests::broker::{Broker, BrokerId, http_get};
use tidelog_tests::cluster::{ClusterOptions, binary};
use tidelog_tests::{Cluster, dev, topics, wait};

use super::RECOVERY_TIMEOUT;

/// The documented time within which a lost majority is reported.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs a command and returns whether it succeeded, its standard output and its standard error.
fn run(args: &[&str]) -> Result<(bool, String, String)> {
    let output = dev::run(args)?;
    let (out, err) = (output.stdout, output.stderr);
    Ok((
        output.status.success(),
        String::from_utf8(out)?,
        String::from_utf8(err)?,
    ))
}

fn health(config: &Path, wait: &str) -> Result<(bool, String, String)> {
    let config = config.to_str().context("path")?;
    run(&["health", "--ready", "--wait", wait, "--config", config])
}

fn status(bootstrap: &str) -> Result<(bool, String, String)> {
    run(&["cluster", "status", "--bootstrap", bootstrap])
}

/// The leader of the metadata Raft group.
fn leader(bootstrap: &str) -> Result<BrokerId> {
    let args = ["cluster", "quorum", "--output", "json", "--bootstrap"];
    let (_, quorum, _) = run(&[&args[..], &[bootstrap]].concat())?;
    let quorum: Value = serde_json::from_str(&quorum)?;
    let leader = quorum["leader"].as_i64().context("a leader")?;
    Ok(leader.try_into()?)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn every_health_check_reports_a_lost_majority() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    topics::create(&cluster, "orders", 3, 3).await?;
    let bootstrap = cluster.bootstrap();
    let (healthy, _, stderr) = status(&bootstrap)?;
    ensure!(healthy && stderr.is_empty(), "{stderr}");

    // The surviving broker still considers itself the leader.
    let survivor = leader(&bootstrap)?;
    let dead: Vec<BrokerId> = (1..=3).filter(|id| *id != survivor).collect();
    for id in &dead {
        cluster.broker_mut(*id).kill()?;
    }
    let waits = format!("waiting for brokers {}, {}", dead[0], dead[1]);
    let http = cluster.broker(survivor).http;
    wait::until("a broker that is not ready", REPORT_TIMEOUT, async || {
        let (status, body) = http_get(http, "/readyz").await?;
        Ok((status == 503 && body.contains(&waits)).then_some(()))
    })
    .await?;
    let config = cluster.broker(survivor).config_path.clone();
    let (ready, _, stderr) = health(&config, "0")?;
    ensure!(!ready && stderr.contains(&waits), "{stderr}");
    ensure!(stderr.contains("Connection refused"), "no cause: {stderr}");
    let (healthy, out, stderr) = status(&bootstrap)?;
    ensure!(!healthy && stderr.contains(&waits), "{stderr}");
    ensure!(stderr.contains("orders-0"), "no partitions: {stderr}");
    ensure!(out.contains("controller        none"), "{out}");

    // Two of three brokers are enough, and no check may wait for the third.
    cluster.start_one(dead[0])?;
    let wait = [
        "cluster",
        "status",
        "--wait",
        "60",
        "--bootstrap",
        &bootstrap,
    ];
    let (healthy, _, stderr) = run(&wait)?;
    ensure!(healthy, "{stderr}");
    let (ready, _, stderr) = health(&config, "60")?;
    ensure!(ready, "{stderr}");
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_does_not_form_reports_the_reason() -> Result<()> {
    let dir = TempDir::new()?;
    let base = dev::free_base_port()?;
    let (started, unused_address) = (Instant::now(), format!("127.0.0.1:{base}"));
    let (healthy, _, stderr) = run(&[
        "cluster",
        "status",
        "--wait",
        "1",
        "--bootstrap",
        &unused_address,
    ])?;
    ensure!(
        !healthy && stderr.contains("no broker responded"),
        "{stderr}"
    );
    ensure!(
        started.elapsed() >= Duration::from_secs(1),
        "the command did not wait"
    );
    let seed = |id: BrokerId, n: u16| format!("{id}@127.0.0.1:{}", base + 100 + n);
    let lists = [
        [seed(1, 0), seed(2, 1)].join(","),
        [seed(1, 0), seed(2, 1), seed(3, 2)].join(","),
    ];
    let mut brokers = Vec::new();
    for (n, seeds) in (0..).zip(&lists) {
        let ports = [base + n, base + 100 + n, base + 200 + n];
        let mut broker = Broker::new(BrokerId::from(n) + 1, dir.path(), ports);
        broker.write_config(seeds, &[])?;
        broker.start(binary()?)?;
        brokers.push(broker);
    }
    let first = &brokers[0];
    let body = wait::until("a reason", RECOVERY_TIMEOUT, async || {
        let (status, body) = http_get(first.http, "/readyz").await?;
        ensure!(status == 503, "ready: {body}");
        Ok(body.contains("seed.brokers differ").then_some(body))
    })
    .await?;
    ensure!(body.contains("waiting for broker 2\n"), "{body}");
    // During the first seconds, client requests wait instead of failing.
    wait::until(
        "the status reports the reason",
        RECOVERY_TIMEOUT,
        async || {
            let (healthy, _, stderr) = status(&first.kafka.to_string())?;
            ensure!(
                !healthy,
                "a cluster that has not formed is reported as healthy"
            );
            Ok(stderr.contains("seed.brokers differ").then_some(()))
        },
    )
    .await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn readiness_names_topics_only_with_the_metrics_password() -> Result<()> {
    let mut cluster = Cluster::start_with(ClusterOptions {
        settings: vec![("http.password".to_owned(), "'secret'".to_owned())],
        ..ClusterOptions::default()
    })
    .await?;
    topics::create(&cluster, "merger", 3, 3).await?;
    cluster.broker_mut(2).kill()?;
    cluster.broker_mut(3).kill()?;
    let get = |header: &str| -> Result<String> {
        let mut stream = TcpStream::connect(cluster.broker(1).http)?;
        stream.write_all(format!("GET /readyz HTTP/1.0\r\n{header}\r\n\r\n").as_bytes())?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        Ok(response)
    };
    // "metrics:secret" and "metrics:wrong".
    let (correct, wrong) = ("bWV0cmljczpzZWNyZXQ=", "bWV0cmljczp3cm9uZw==");
    wait::until("partitions in the report", RECOVERY_TIMEOUT, async || {
        let response = get(&format!("Authorization: Basic {correct}"))?;
        Ok(response.contains("merger-").then_some(()))
    })
    .await?;
    let wrong = format!("Authorization: Basic {wrong}");
    for header in ["Accept: text/plain", "Accept: application/json", &wrong] {
        let response = get(header)?;
        ensure!(response.contains("partitions"), "{response}");
        ensure!(!response.contains("merger"), "{response}");
    }
    Ok(())
}
