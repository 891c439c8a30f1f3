//! The ApiVersions handshake, and every advertised version of every API. Responses are decoded with
//! a codec other than the broker's own.

mod calls;
mod configs;
mod consumer_groups;
pub mod fetch;
mod groups;
mod log_dirs;
mod operators;
mod security;
pub mod share_groups;
mod share_records;
pub mod streams_groups;
mod table;
mod topics;
mod transactions;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use anyhow::{Context, Result, bail, ensure};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{
    ApiKey, ApiVersionsResponse, DescribeClusterRequest, MetadataRequest,
};
use kafka_protocol::protocol::StrBytes;
use tidelog_client::{Admin, ClientConfig, ConfigChange, ConfigResource};
use tidelog_proto_kafka::ApiVersionsRequest;
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, ClusterOptions};

/// Name of the client metrics subscription on the broker under test.
const SUBSCRIPTION: &str = "slow";

/// Lowest and highest version by API key.
type Advertised = BTreeMap<i16, (i16, i16)>;

/// The broker under test. `KAFKA_PEER=HOST:PORT` substitutes a single-broker Apache Kafka, to
/// verify that these tests expect what Kafka returns.
struct Target {
    broker: SocketAddr,
    is_tidelog: bool,
    _cluster: Option<Cluster>,
}

impl Target {
    async fn start() -> Result<Self> {
        if let Ok(peer) = std::env::var("KAFKA_PEER") {
            return Ok(Self {
                broker: peer.parse()?,
                is_tidelog: false,
                _cluster: None,
            });
        }
        let cluster = Cluster::start_with(ClusterOptions {
            brokers: 1,
            // As in Kafka's sample configuration: the first member of a group does not wait for
            // others.
            settings: vec![(
                "group.initial.rebalance.delay.ms".to_owned(),
                "0".to_owned(),
            )],
            ..ClusterOptions::default()
        })
        .await?;
        // The telemetry APIs are advertised only while there is a subscription.
        let admin = Admin::new(ClientConfig::new(&cluster.bootstrap())).await?;
        let subscription = ConfigResource::ClientMetrics(SUBSCRIPTION.to_owned());
        let interval = ConfigChange::Set("interval.ms".to_owned(), "300000".to_owned());
        admin
            .alter_configs(&subscription, &[interval], false)
            .await?;
        Ok(Self {
            broker: cluster.broker(1).kafka,
            is_tidelog: true,
            _cluster: Some(cluster),
        })
    }
}

pub(super) fn versions_request() -> ApiVersionsRequest {
    ApiVersionsRequest {
        client_software_name: StrBytes::from_static_str("tidelog-tests"),
        client_software_version: StrBytes::from_static_str("1.0"),
        ..ApiVersionsRequest::default()
    }
}

fn advertised(response: &ApiVersionsResponse) -> Advertised {
    response
        .api_keys
        .iter()
        .map(|api| (api.api_key, (api.min_version, api.max_version)))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_api_responds_in_every_version() -> Result<()> {
    let target = Target::start().await?;
    let mut wire = Wire::connect(target.broker).await?;
    let supported = advertised(&wire.call(&versions_request(), 4).await?);
    let mut sample = calls::Sample::create(target.broker).await?;
    let mut failures = Vec::new();
    for (key, (min, max)) in supported {
        for version in min..=max {
            // Kafka has APIs that Tidelog does not support.
            if !target.is_tidelog && !table::is_documented(key, version) {
                continue;
            }
            let result = match ApiKey::try_from(key) {
                _ if streams_groups::is_streams_api(key) => {
                    streams_groups::call(&mut wire, key, version).await
                }
                Ok(api) => sample.call(&mut wire, api, version).await,
                Err(()) => bail!("key {key} is advertised"),
            };
            if let Err(error) = result {
                failures.push(format!("{key} v{version}: {error:#}"));
                // The broker may have closed the previous connection.
                wire = Wire::connect(target.broker).await?;
            }
        }
    }
    ensure!(
        failures.is_empty(),
        "{} failed:\n{}",
        failures.len(),
        failures.join("\n")
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn api_versions_handshake_matches_kafka() -> Result<()> {
    let target = Target::start().await?;
    let mut wire = Wire::connect(target.broker).await?;
    let mut tables = Vec::new();
    for version in 0..=5 {
        let response = wire.call(&versions_request(), version).await?;
        ensure!(response.error_code == 0, "v{version}: {response:?}");
        tables.push(advertised(&response));
    }
    ensure!(
        tables.windows(2).all(|pair| pair[0] == pair[1]),
        "tables differ by version"
    );

    // For an unknown version the broker cannot parse the body. It responds in version 0 with the
    // supported versions of this API (KIP-511), and keeps the connection open.
    for version in [6_i16, 99, i16::MAX] {
        let mut body = Vec::new();
        body.extend(18_i16.to_be_bytes());
        body.extend(version.to_be_bytes());
        body.extend(77_i32.to_be_bytes());
        // Null client ID, no tagged fields.
        body.extend([0xff, 0xff, 0]);
        body.extend([0xff; 9]);
        wire.send_frame(&body).await?;
        let mut frame = wire.receive_frame().await?.context("no response")?;
        let response = Wire::decode::<ApiVersionsRequest>(&mut frame, 0, 77)?;
        ensure!(response.error_code == ResponseError::UnsupportedVersion.code());
        ensure!(advertised(&response) == Advertised::from([(18, tables[0][&18])]));
    }

    // A client software name that Kafka rejects.
    let invalid_name = ApiVersionsRequest {
        client_software_name: StrBytes::from_static_str("-x y-"),
        ..versions_request()
    };
    for version in 3..=5 {
        let response = wire.call(&invalid_name, version).await?;
        ensure!(response.error_code == ResponseError::InvalidRequest.code());
        ensure!(
            response.api_keys.is_empty(),
            "an error response must list no APIs"
        );
    }

    // The client names its intended broker (KIP-1242): this broker, another broker, a broker of
    // another cluster, and only one of the two fields.
    let own = DescribeClusterRequest::default().with_endpoint_type(1);
    let own = wire.call(&own, 1).await?.cluster_id;
    let other = StrBytes::from_static_str("another");
    let misrouted = ResponseError::RebootstrapRequired.code();
    let incomplete = ResponseError::InvalidRequest.code();
    for (cluster_id, node_id, expected) in [
        (Some(&own), 1, 0),
        (Some(&own), 2, misrouted),
        (Some(&other), 1, misrouted),
        (Some(&own), -1, incomplete),
        (None, 1, incomplete),
    ] {
        let request = ApiVersionsRequest {
            cluster_id: cluster_id.cloned(),
            node_id,
            ..versions_request()
        };
        let response = wire.call(&request, 5).await?;
        ensure!(response.error_code == expected, "{request:?} {response:?}");
        ensure!(response.api_keys.is_empty() == (expected != 0));
    }

    if target.is_tidelog {
        table::check_document(&tables[0])?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn pipelined_responses_keep_request_order() -> Result<()> {
    const ROUNDS: usize = 100;
    let target = Target::start().await?;
    let sample = calls::Sample::create(target.broker).await?;
    let mut wire = Wire::connect(target.broker).await?;
    let mut sent = Vec::new();
    for round in 0..ROUNDS {
        // A fetch that waits until its timeout precedes requests that complete immediately.
        if round % 10 == 0 {
            let (id, body) = wire.encode(&sample.waiting_fetch(200, &[1]), 12)?;
            wire.send_frame(&body).await?;
            sent.push((id, 1));
        }
        let (id, body) = wire.encode(&MetadataRequest::default().with_topics(None), 12)?;
        wire.send_frame(&body).await?;
        sent.push((id, 3));
        let (id, body) =
            wire.encode(&DescribeClusterRequest::default().with_endpoint_type(1), 1)?;
        wire.send_frame(&body).await?;
        sent.push((id, 60));
    }
    for (id, key) in sent {
        let mut frame = wire.receive_frame().await?.context("no response")?;
        match key {
            1 => drop(Wire::decode::<kafka_protocol::messages::FetchRequest>(
                &mut frame, 12, id,
            )?),
            3 => drop(Wire::decode::<MetadataRequest>(&mut frame, 12, id)?),
            _ => drop(Wire::decode::<DescribeClusterRequest>(&mut frame, 1, id)?),
        }
    }
    Ok(())
}
