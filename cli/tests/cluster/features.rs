//! Feature levels are cluster-wide, persist across restarts and are enforced.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::{
    ApiVersionsRequest, ConsumerGroupHeartbeatRequest, GroupId, UpdateFeaturesRequest,
};
use kafka_protocol::protocol::StrBytes;
use tidelog_tests::broker::BrokerId;
use tidelog_tests::cluster::binary;
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, dev, group, wait};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::RECOVERY_TIMEOUT;

pub(super) const GROUP: &str = "group.version";
pub(super) const METADATA: &str = "metadata.version";
/// The lowest `metadata.version` at which the build under test serves.
pub(super) const FLOOR: u32 = 10;
/// The highest `metadata.version` of the build under test.
pub(super) const NEWEST: u32 = 11;

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// A feature's finalized level and the features epoch, from one broker's ApiVersions response.
pub(super) async fn level(cluster: &Cluster, via: BrokerId, name: &str) -> Result<(i16, i64)> {
    let request = ApiVersionsRequest::default()
        .with_client_software_name(text("test"))
        .with_client_software_version(text("1"));
    let mut wire = Wire::connect(cluster.broker(via).kafka).await?;
    let response = wire.call(&request, 4).await?;
    let known = response.supported_features.iter();
    ensure!(known.clone().any(|feature| feature.name.as_str() == name));
    let used = response.finalized_features.iter();
    let used = used.clone().find(|feature| feature.name.as_str() == name);
    let level = used.map_or(0, |feature| feature.max_version_level);
    Ok((level, response.finalized_features_epoch))
}

/// Updates a feature and returns the error code. Uses an API version with per-feature results.
pub(super) async fn update(
    cluster: &Cluster,
    name: &str,
    level: i16,
    kind: i8,
    validate_only: bool,
) -> Result<i16> {
    let update = FeatureUpdateKey::default()
        .with_feature(text(name))
        .with_max_version_level(level)
        .with_upgrade_type(kind);
    let request = UpdateFeaturesRequest::default()
        .with_timeout_ms(10_000)
        .with_feature_updates(vec![update])
        .with_validate_only(validate_only);
    let mut wire = Wire::connect(cluster.broker(2).kafka).await?;
    Ok(wire.call(&request, 1).await?.error_code)
}

/// Sends a consumer group's first heartbeat and returns the error code.
async fn join(cluster: &Cluster, via: BrokerId) -> Result<i16> {
    let request = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GroupId(text("members")))
        .with_member_id(text("Z2VuZXJhdGVkLWhlcmUtMQ"))
        .with_member_epoch(0)
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(Vec::new()))
        .with_topic_partitions(Some(Vec::new()));
    let mut wire = Wire::connect(cluster.broker(via).kafka).await?;
    Ok(wire.call(&request, 0).await?.error_code)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_level_applies_to_every_broker_and_survives_restarts() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    ensure!(level(&cluster, 1, GROUP).await? == (1, 0));
    let rejected = ResponseError::InvalidUpdateVersion.code();
    for (name, to, kind) in [
        (GROUP, 2, 1),
        (GROUP, 0, 1),
        (GROUP, 1, 9),
        ("no.such.feature", 1, 1),
        ("transaction.version", 3, 1),
    ] {
        let code = update(&cluster, name, to, kind, false).await?;
        ensure!(code == rejected, "{name} {to} {kind}: {code}");
    }
    ensure!(update(&cluster, GROUP, 0, 2, true).await? == 0);
    ensure!(level(&cluster, 2, GROUP).await? == (1, 0));
    ensure!(update(&cluster, GROUP, 0, 2, false).await? == 0);
    for id in 1..=3 {
        wait::until("the level on every broker", RECOVERY_TIMEOUT, async || {
            Ok((level(&cluster, id, GROUP).await? == (0, 1)).then_some(()))
        })
        .await?;
        let code = join(&cluster, id).await?;
        ensure!(code == ResponseError::UnsupportedVersion.code(), "{code}");
    }
    for id in 1..=3 {
        cluster.broker_mut(id).kill()?;
    }
    cluster.start_all().await?;
    wait::until("the level after a restart", RECOVERY_TIMEOUT, async || {
        Ok((level(&cluster, 1, GROUP).await? == (0, 1)).then_some(()))
    })
    .await?;

    let bootstrap = cluster.bootstrap();
    let args = [
        "cluster",
        "feature",
        "set",
        GROUP,
        "1",
        "--bootstrap",
        &bootstrap,
    ];
    let output = dev::run(&args)?;
    ensure!(output.status.success(), "{output:?}");
    let args = ["cluster", "feature", "list", "--bootstrap", &bootstrap];
    let listed = String::from_utf8(dev::run(&args)?.stdout)?;
    let line = listed.lines().find(|line| line.starts_with(GROUP));
    let words: Vec<&str> = line.context("the feature")?.split_whitespace().collect();
    ensure!(words == [GROUP, "1", "0-1"], "{listed}");
    // The coordinator lookup creates the offsets topic.
    let coordinator = group::coordinator(&cluster, "members").await?.id;
    wait::until("a member", RECOVERY_TIMEOUT, async || {
        Ok((join(&cluster, coordinator).await? == 0).then_some(()))
    })
    .await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_has_the_newest_metadata_version() -> Result<()> {
    let cluster = Cluster::start().await?;
    let newest = i16::try_from(NEWEST)?;
    ensure!(level(&cluster, 1, METADATA).await? == (newest, 0));
    let rejected = ResponseError::InvalidUpdateVersion.code();
    for (to, kind) in [
        (newest + 1, 1),
        (newest - 1, 1),
        (newest - 1, 2),
        (newest - 1, 3),
    ] {
        let code = update(&cluster, METADATA, to, kind, false).await?;
        ensure!(code == rejected, "{to} {kind}: {code}");
    }
    ensure!(level(&cluster, 2, METADATA).await? == (newest, 0));
    for broker in &cluster.brokers {
        let identity = std::fs::read_to_string(broker.data_dir.join("broker.json"))?;
        let identity: serde_json::Value = serde_json::from_str(&identity)?;
        ensure!(identity["format_version"] == NEWEST, "{identity}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_dir_of_a_newer_build_is_not_modified() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    cluster.broker_mut(3).stop().await?;
    let file = cluster.broker(3).data_dir.join("broker.json");
    let text = std::fs::read_to_string(&file)?;
    // With the old checksum, the file would be corrupt instead of newer.
    let newer = text.replace("checksum", "unknown").replace(
        &format!("\"format_version\": {NEWEST}"),
        &format!("\"format_version\": {}", NEWEST + 1),
    );
    std::fs::write(&file, &newer)?;
    cluster.start_one(3)?;
    let log = cluster.broker_mut(3).wait_for_failed_exit().await?;
    ensure!(
        log.contains("start this broker with the build of the other brokers"),
        "{log}"
    );
    ensure!(std::fs::read_to_string(&file)? == newer);
    Ok(())
}

/// Encodes a length-delimited protobuf field of fewer than 128 bytes.
pub(super) fn field(number: u8, bytes: &[u8]) -> Vec<u8> {
    let length = u8::try_from(bytes.len()).expect("a short field");
    [&[number << 3 | 2, length], bytes].concat()
}

/// Encodes an inter-broker frame with one message.
fn frame(message: &[u8]) -> Vec<u8> {
    let envelope = field(1, message);
    let length = u32::try_from(envelope.len()).expect("a short frame");
    [&length.to_le_bytes()[..], &[0; 4], &envelope].concat()
}

/// Encodes a metadata command of a future version, as a newer build would send it to the
/// controller.
fn future_command() -> Vec<u8> {
    const VERSION: u8 = 99;
    let varint = |number: u8, value: u8| vec![number << 3, value];
    let hello = [
        varint(1, 77),
        field(2, &[7; 16]),
        varint(4, 1),
        varint(7, VERSION),
    ]
    .concat();
    let propose = [field(1, &varint(1, VERSION)), varint(2, 1)].concat();
    let request = [varint(2, 1), field(14, &propose)].concat();
    [
        b"TIDEBLK1".to_vec(),
        frame(&field(3, &hello)),
        frame(&request),
    ]
    .concat()
}

/// A broker that skipped the command would diverge from the brokers that understand it.
#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn brokers_stop_at_an_unknown_metadata_command() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let reason = format!(
        "the cluster's metadata.version is 99, but this build supports 1 to {NEWEST}: start this \
         broker with the build of the other brokers"
    );
    // Only the controller accepts the command, and it can change. A connection fails if its broker
    // has already applied the command and stopped.
    let mut connections = BTreeMap::new();
    wait::until("the command to be applied", RECOVERY_TIMEOUT, async || {
        let mut logs = cluster.brokers.iter().flat_map(|broker| broker.log());
        if logs.any(|log| log.contains(&reason)) {
            return Ok(Some(()));
        }
        for broker in &cluster.brokers {
            let mut stream = TcpStream::connect(broker.peer).await?;
            stream.write_all(&future_command()).await?;
            connections.insert(broker.id, stream);
        }
        Ok(None)
    })
    .await?;
    // After a restart they exit again. The third broker learns the commit index only while another
    // one is running.
    for _ in 0..2 {
        let mut stopped = BTreeSet::new();
        wait::until("two brokers to stop", RECOVERY_TIMEOUT, async || {
            for broker in cluster.brokers.iter_mut().filter(|b| b.is_started()) {
                if let Some(status) = broker.take_exit_status()? {
                    ensure!(!status.success(), "broker {}: {status}", broker.id);
                    stopped.insert(broker.id);
                }
            }
            Ok((stopped.len() >= 2).then_some(()))
        })
        .await?;
        for broker in &mut cluster.brokers {
            if stopped.contains(&broker.id) {
                let log = broker.log()?;
                ensure!(log.contains(&reason), "broker {}:\n{log}", broker.id);
                broker.start(binary()?)?;
            }
        }
    }
    Ok(())
}
