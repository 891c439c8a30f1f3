//! With several listeners, every response contains only the addresses of the listener that the
//! client connected to.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{
    DescribeClusterRequest, FindCoordinatorRequest, MetadataRequest, ProduceResponse,
};
use kafka_protocol::protocol::StrBytes;
use tidelog_tests::broker::{Broker, BrokerId};
use tidelog_tests::load::Load;
use tidelog_tests::produce::{PRODUCE_VERSION, batch, request};
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, dev, topics, wait};

use super::{RECOVERY_TIMEOUT, verify_topic_history};

const TOPIC: &str = "by-listener";
/// Addresses by broker.
pub(super) type Addresses = BTreeMap<BrokerId, SocketAddr>;

/// Adds an EXTERNAL listener at the broker's next start, on another loopback address and on a port
/// that another broker uses on 127.0.0.1. The existing listener is renamed to `first`.
pub(super) fn add_listener(broker: &Broker, first: &str, port: u16) -> Result<SocketAddr> {
    let external = SocketAddr::from(([127, 0, 0, 2], port));
    let file = fs::read_to_string(&broker.config_path)?;
    let before = format!("listeners = \"{}\"\n", broker.kafka);
    ensure!(file.contains(&before), "{file}");
    let after = format!(
        "listeners = '{first}://{},EXTERNAL://{external}'\n\
         listener.security.protocol.map = '{first}:PLAINTEXT,EXTERNAL:PLAINTEXT'\n\
         listener.name.external.max.connections = 50\n",
        broker.kafka
    );
    fs::write(&broker.config_path, file.replace(&before, &after))?;
    Ok(external)
}

fn address(host: &StrBytes, port: i32) -> Result<SocketAddr> {
    let address = format!("{host}:{port}");
    address.parse().with_context(|| address.clone())
}

/// The broker addresses that Metadata and DescribeCluster return to a client that connects to
/// `endpoint`.
async fn advertised_addresses(endpoint: SocketAddr) -> Result<Vec<Addresses>> {
    let mut wire = Wire::connect(endpoint).await?;
    let metadata = wire.call(&MetadataRequest::default(), 12).await?;
    let brokers = metadata.brokers.iter();
    let brokers = brokers.map(|b| Ok((b.node_id.0, address(&b.host, b.port)?)));
    let mut all = vec![brokers.collect::<Result<Addresses>>()?];

    let request = DescribeClusterRequest::default().with_endpoint_type(1);
    let cluster = wire.call(&request, 1).await?;
    let brokers = cluster.brokers.iter();
    let brokers = brokers.map(|b| Ok((b.broker_id.0, address(&b.host, b.port)?)));
    all.push(brokers.collect::<Result<_>>()?);
    Ok(all)
}

/// Waits until the listener at `endpoint` advertises exactly these brokers.
pub(super) async fn wait_until_advertised(
    endpoint: SocketAddr,
    expected: &Addresses,
) -> Result<()> {
    wait::until(
        &format!("{endpoint} advertises {expected:?}"),
        RECOVERY_TIMEOUT,
        async || {
            let reported = advertised_addresses(endpoint).await?;
            Ok(reported
                .iter()
                .all(|reported| reported == expected)
                .then_some(()))
        },
    )
    .await
}

/// Waits until each of these brokers advertises all of them.
async fn wait_until_all_advertise(expected: &Addresses) -> Result<()> {
    for endpoint in expected.values() {
        wait_until_advertised(*endpoint, expected).await?;
    }
    Ok(())
}

async fn coordinator_is_among(expected: &Addresses) -> Result<()> {
    let keys = ["a", "b", "c"].map(StrBytes::from_static_str);
    let request = FindCoordinatorRequest::default().with_coordinator_keys(keys.to_vec());
    let endpoint = expected.values().next().context("a broker")?;
    wait::until("the coordinators", RECOVERY_TIMEOUT, async || {
        let mut wire = Wire::connect(*endpoint).await?;
        for found in wire.call(&request, 4).await?.coordinators {
            if found.error_code != 0 {
                return Ok(None);
            }
            let reported = address(&found.host, found.port)?;
            ensure!(
                expected.get(&found.node_id.0) == Some(&reported),
                "{found:?}"
            );
        }
        Ok(Some(()))
    })
    .await
}

/// A broker that is not the leader returns the leader's ID and address.
async fn leader_is_among(cluster: &Cluster, expected: &Addresses) -> Result<()> {
    let records = batch([bytes::Bytes::from_static(b"to the wrong one")])?;
    let request = request(TOPIC, 0, records);
    wait::until(
        "a broker that names the leader",
        RECOVERY_TIMEOUT,
        async || {
            let leader = topics::leader_of(cluster, TOPIC, 0).await?;
            let other = expected.iter().find(|(id, _)| **id != leader);
            let (_, endpoint) = other.context("another broker")?;
            let response: ProduceResponse = Wire::connect(*endpoint)
                .await?
                .call(&request, PRODUCE_VERSION)
                .await?;
            let code = response.responses[0].partition_responses[0].error_code;
            let Some(named) = response.node_endpoints.first() else {
                return Ok(None);
            };
            ensure!(code == ResponseError::NotLeaderOrFollower.code(), "{code}");
            let reported = address(&named.host, named.port)?;
            ensure!(
                expected.get(&named.node_id.0) == Some(&reported),
                "{named:?}"
            );
            Ok(Some(()))
        },
    )
    .await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn clients_get_the_addresses_of_their_own_listener() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    topics::create(&cluster, TOPIC, 3, 3).await?;
    let ports: Vec<u16> = cluster.brokers.iter().map(|b| b.kafka.port()).collect();
    let (mut internal, mut external) = (Addresses::new(), Addresses::new());
    for (broker, port) in cluster.brokers.iter_mut().zip(ports.iter().cycle().skip(1)) {
        broker.kill()?;
        external.insert(broker.id, add_listener(broker, "INTERNAL", *port)?);
        internal.insert(broker.id, broker.kafka);
    }
    cluster.start_all().await?;
    for listener in [&internal, &external] {
        wait_until_all_advertise(listener).await?;
        coordinator_is_among(listener).await?;
        leader_is_among(&cluster, listener).await?;
    }

    let bootstrap: Vec<String> = external.values().map(ToString::to_string).collect();
    let load = Load::start(&bootstrap.join(","), TOPIC, 3).await?;
    load.wait_for_acks(100, RECOVERY_TIMEOUT).await?;
    cluster.broker_mut(3).kill()?;
    for listener in [&mut internal, &mut external] {
        listener.remove(&3);
        wait_until_all_advertise(listener).await?;
        coordinator_is_among(listener).await?;
    }
    load.wait_for_acks(100, RECOVERY_TIMEOUT).await?;
    cluster.restart(3).await?;
    let written = load.finish().await?;
    verify_topic_history(&cluster, TOPIC, 3, written.history).await?;
    Ok(())
}

/// On a listener that the other brokers lack, clients cannot reach the partitions that those
/// brokers lead.
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_without_the_listener_is_hidden_from_its_clients() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    topics::create(&cluster, TOPIC, 3, 3).await?;
    cluster.broker_mut(1).stop().await?;
    let port = cluster.broker(2).kafka.port();
    let external = add_listener(cluster.broker(1), "PLAINTEXT", port)?;
    cluster.restart(1).await?;
    wait_until_advertised(external, &Addresses::from([(1, external)])).await?;

    let no_listener = ResponseError::ListenerNotFound.code();
    let no_leader = ResponseError::LeaderNotAvailable.code();
    for (version, expected) in [(5, no_leader), (6, no_listener)] {
        wait::until(
            "errors for partitions led by other brokers",
            RECOVERY_TIMEOUT,
            async || {
                let mut wire = Wire::connect(external).await?;
                let request = MetadataRequest::default().with_topics(None);
                let response = wire.call(&request, version).await?;
                let partitions = response.topics.iter().flat_map(|t| &t.partitions);
                let elsewhere: Vec<_> = partitions.filter(|p| p.leader_id.0 != 1).collect();
                let all_have_error = |code: i16| elsewhere.iter().all(|p| p.error_code == code);
                let is_controller = response.controller_id.0 == 1;
                Ok(
                    (is_controller && !elsewhere.is_empty() && all_have_error(expected))
                        .then_some(()),
                )
            },
        )
        .await?;
    }
    Ok(())
}

/// Invalid listener settings are reported with a remedy.
#[test]
fn invalid_listeners_prevent_startup() -> Result<()> {
    for (set, expected) in [
        (
            "listeners=SASL_SSL://127.0.0.1:1",
            "SASL_SSL uses TLS: specify the file",
        ),
        (
            "listeners=SSL://127.0.0.1:1",
            "SSL uses TLS: specify the file",
        ),
        (
            "listeners=INTERNAL://127.0.0.1:1",
            "write INTERNAL:PLAINTEXT",
        ),
        (
            "listener.name.plaintext.max.conections=1",
            "did you mean \"listener.name.plaintext.max.connections\"?",
        ),
        (
            "security.inter.broker.protocol=SSL",
            "peer.listener uses TLS: specify the file",
        ),
    ] {
        let output = dev::run(&["config", "show", "--set", set])?;
        let reported = String::from_utf8(output.stderr)?;
        ensure!(
            !output.status.success() && reported.contains(expected),
            "{reported}"
        );
    }
    Ok(())
}
