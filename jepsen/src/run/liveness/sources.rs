//! Reads what the cluster reports about itself.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use kafka_protocol::messages::MetadataRequest;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tidelog_client::{Admin, ClientConfig};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::process::Command;
use tokio::time::timeout;

use super::observer::Observer;
use crate::check::liveness::leadership::Placement;
use crate::check::liveness::reports::{Reading, Source, Symptom};
use crate::run::peer::KAFKA_PORT;
use crate::run::relay::HTTP_PORT;
use crate::run::sqs::http;
use crate::run::{key_of, wire};

/// The name of the metadata quorum among the placements.
pub const QUORUM: &str = "the metadata quorum";
const TIMEOUT: Duration = Duration::from_secs(15);
const METADATA_VERSION: i16 = 12;

#[derive(Deserialize)]
struct Finding {
    check: String,
    problem: String,
    brokers: BTreeSet<i32>,
}

#[derive(Deserialize)]
struct Status {
    brokers: Vec<BrokerStatus>,
    disks: Vec<Finding>,
    /// Older builds lack this field.
    #[serde(default)]
    network: Vec<Finding>,
    partitions_moving: Vec<String>,
    partitions_under_replicated: Vec<String>,
    problems: Vec<String>,
}

#[derive(Deserialize)]
struct BrokerStatus {
    id: i32,
    address: Option<String>,
    replicas_behind: usize,
}

#[derive(Deserialize)]
struct Readiness {
    ready: bool,
    reasons: Vec<String>,
    notes: Vec<String>,
}

pub async fn read(observer: &Observer, source: Source, broker: i32) -> Reading {
    let mut reading = Reading {
        at_ms: observer.now_ms(),
        source,
        broker,
        named: Vec::new(),
        error: None,
        details: Vec::new(),
    };
    let filled = timeout(TIMEOUT, async {
        match source {
            Source::Status => read_status(observer, &mut reading).await,
            Source::Readyz => read_readyz(observer, &mut reading).await,
            Source::Check => {
                add_findings(
                    cluster_command(observer, "check", broker).await?,
                    &mut reading,
                );
                Ok(())
            }
        }
    });
    let filled = filled
        .await
        .unwrap_or_else(|_| Err(anyhow!("no response within {TIMEOUT:?}")));
    reading.error = filled.err().map(|error| format!("{error:#}"));
    reading
}

async fn read_status(observer: &Observer, reading: &mut Reading) -> Result<()> {
    let mut lines = cluster_command::<Status>(observer, "status", reading.broker).await?;
    let status = lines.pop().context("the command printed nothing")?;
    for broker in status.brokers {
        if broker.address.is_none() {
            reading.named.push((Symptom::Down, [broker.id].into()));
        } else if broker.replicas_behind > 0 && status.partitions_moving.is_empty() {
            // During a reassignment, a healthy broker has replicas that are still being copied.
            reading.named.push((Symptom::OutOfSync, [broker.id].into()));
        }
    }
    reading.details = status.partitions_under_replicated;
    add_findings(status.disks, reading);
    add_findings(status.network, reading);
    ensure!(status.problems.is_empty(), "{}", status.problems.join("; "));
    Ok(())
}

async fn read_readyz(observer: &Observer, reading: &mut Reading) -> Result<()> {
    let address = observer.address(reading.broker, HTTP_PORT);
    let headers = [("accept", "application/json".to_owned())];
    let response = http::send(&address, "GET /readyz", &headers, "").await?;
    let readiness: Readiness = serde_json::from_str(&response.body)?;
    if !readiness.ready {
        reading
            .named
            .push((Symptom::NotReady, [reading.broker].into()));
    }
    reading.details = [readiness.reasons, readiness.notes].concat();
    // The notes about partitions may mention the disks of other brokers.
    let own = reading
        .details
        .iter()
        .filter(|line| !line.starts_with("partitions"));
    for (words, symptom) in [
        (" hang", Symptom::DiskHangs),
        (" full", Symptom::DiskFull),
        ("be replaced", Symptom::DiskFails),
    ] {
        if own.clone().any(|line| line.contains(words)) {
            reading.named.push((symptom, [reading.broker].into()));
        }
    }
    Ok(())
}

fn add_findings(findings: Vec<Finding>, reading: &mut Reading) {
    for finding in findings {
        if let Some(symptom) = Symptom::of_check(&finding.check) {
            reading.named.push((symptom, finding.brokers));
            reading.details.push(finding.problem);
        }
    }
}

/// The lines of JSON that `tidelog cluster NAME` prints. With findings, it prints them and fails.
async fn cluster_command<T: DeserializeOwned>(
    observer: &Observer,
    name: &str,
    broker: i32,
) -> Result<Vec<T>> {
    let mut command = Command::new(&observer.binary);
    command.args(["cluster", name, "--output", "json", "--bootstrap"]);
    command.arg(observer.address(broker, KAFKA_PORT));
    let output = command.kill_on_drop(true).output().await?;
    ensure!(
        output.status.success() || !output.stdout.is_empty(),
        "{}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    let lines = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
    Ok(lines.collect::<Result<_, _>>()?)
}

/// The placement of every partition, from the Metadata of exactly this broker.
pub async fn partitions(observer: &Observer, broker: i32) -> Result<BTreeMap<String, Placement>> {
    let mut stream = TcpStream::connect(observer.address(broker, KAFKA_PORT)).await?;
    let request = MetadataRequest::default().with_topics(None);
    stream
        .write_all(&wire::frame(&request, METADATA_VERSION, 0)?)
        .await?;
    let response = wire::read_response::<MetadataRequest>(&mut stream, METADATA_VERSION, 0);
    let mut placements = BTreeMap::new();
    for topic in timeout(TIMEOUT, response).await??.topics {
        let name = topic.name.unwrap_or_default();
        for partition in topic.partitions {
            let placement = Placement {
                leader: Some(partition.leader_id.0).filter(|id| *id >= 0),
                epoch: partition.leader_epoch,
                replicas: partition.replica_nodes.iter().map(|id| id.0).collect(),
            };
            placements.insert(key_of(&name, partition.partition_index), placement);
        }
    }
    Ok(placements)
}

/// The controller and the voters.
pub async fn quorum(observer: &Observer, broker: i32) -> Result<Placement> {
    let config = ClientConfig::new(&observer.address(broker, KAFKA_PORT));
    let admin = Admin::new(config.with_call_timeout(Duration::from_secs(3))).await?;
    let quorum = admin.describe_quorum().await?;
    Ok(Placement {
        leader: Some(quorum.leader).filter(|id| *id >= 0),
        epoch: quorum.leader_epoch,
        replicas: quorum.voters.iter().map(|voter| voter.id).collect(),
    })
}
