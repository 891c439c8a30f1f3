//! Upgrade from the last build without share groups. Share group requests are rejected until the
//! feature level is raised, and until then a rollback is possible.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{GroupId, ShareGroupHeartbeatRequest};
use kafka_protocol::protocol::StrBytes;
use tidelog_client::{Admin, ClientConfig};
use tidelog_jepsen::history::{AckType, AcquiredRecord};
use tidelog_jepsen::run::share_session::{
    Acknowledgements, FetchLimits, SessionParams, ShareSession,
};
use tidelog_proto_kafka::{ShareAcknowledgeRequest, ShareFetchRequest};
use tidelog_tests::broker::Broker;
use tidelog_tests::cluster::{binary, previous_binary};
use tidelog_tests::load::Load;
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, ClusterOptions, read, topics, wait};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{UPGRADE, ensure_release_rejected, raise_metadata_version, rolling_restart};
use crate::features::{level, update};
use crate::tool_requests::{SET, alter};
use crate::{RECOVERY_TIMEOUT, verify_topic_history};

/// The newest `metadata.version` of the older build.
const PREVIOUS_VERSION: u32 = 5;
const SHARE: &str = "share.version";
const TOPIC: &str = "jobs";
const PARTITIONS: i32 = 3;
const GROUP: &str = "workers";
/// A member retries if it gets no response within this time.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Kafka's config resource type for groups.
const GROUP_RESOURCE: i8 = 32;

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Checks that members are rejected as by Apache Kafka with the feature disabled, and that the
/// feature cannot be enabled.
async fn ensure_share_groups_disabled(cluster: &Cluster, broker: &Broker) -> Result<()> {
    let mut wire = Wire::connect(broker.kafka).await?;
    let join = ShareGroupHeartbeatRequest::default()
        .with_group_id(GroupId(text(GROUP)))
        .with_member_id(text("early"))
        .with_subscribed_topic_names(Some(vec![read::topic_name(TOPIC)]));
    let fetch = ShareFetchRequest {
        group_id: Some(text(GROUP)),
        member_id: Some(text("early")),
        ..ShareFetchRequest::default()
    };
    let acknowledge = ShareAcknowledgeRequest {
        group_id: Some(text(GROUP)),
        member_id: Some(text("early")),
        ..ShareAcknowledgeRequest::default()
    };
    let codes = [
        wire.call(&join, 1).await?.error_code,
        wire.call(&fetch, 2).await?.error_code,
        wire.call(&acknowledge, 2).await?.error_code,
    ];
    ensure!(
        codes == [ResponseError::UnsupportedVersion.code(); 3],
        "{codes:?}"
    );
    // Older builds do not know this config, but preserve it. Retry, because metadata leadership may
    // be changing.
    wait::until("the group config to be set", RECOVERY_TIMEOUT, async || {
        let earliest = [("share.auto.offset.reset", SET, Some("earliest"))];
        let (code, _) = alter(&mut wire, GROUP_RESOURCE, GROUP, &earliest).await?;
        Ok((code == 0).then_some(()))
    })
    .await?;
    let error_code = update(cluster, SHARE, 1, UPGRADE, false).await?;
    ensure!(error_code != 0, "{SHARE} was enabled");
    Ok(())
}

/// Opens a share session for one partition on that partition's leader.
async fn member(cluster: &Cluster, name: &str, partition: i32) -> Result<ShareSession> {
    let leader = topics::leader_of(cluster, TOPIC, partition).await?;
    let stream = TcpStream::connect(cluster.broker(leader).kafka).await?;
    let admin = Admin::new(ClientConfig::new(&cluster.bootstrap())).await?;
    Ok(ShareSession::new(SessionParams {
        stream: Box::new(stream),
        group: GROUP.to_owned(),
        member: name.to_owned(),
        topic: admin.describe_topic(TOPIC).await?.id,
        partitions: vec![partition],
    }))
}

/// Waits until a member acquires records of a partition, accepts them and returns them.
async fn work(cluster: &Cluster, name: &str, partition: i32) -> Result<Vec<AcquiredRecord>> {
    let limits = FetchLimits {
        records: 50,
        is_strict: true,
        wait_ms: 500,
    };
    wait::until("records for a member", RECOVERY_TIMEOUT, async || {
        // The partition's leader may just have changed.
        let attempt = async {
            let mut session = member(cluster, name, partition).await?;
            let response = session.fetch(limits, &Acknowledgements::new()).await?;
            let acquired = response
                .acquired_records()?
                .remove(&partition)
                .context("no records yet")?;
            let accepted = acquired
                .iter()
                .map(|record| (record.offset, AckType::Accept));
            let acks = BTreeMap::from([(partition, accepted.collect())]);
            let ack_results = session.close(&acks).await?.ack_results;
            let is_accepted = ack_results.get(&partition).is_some_and(|code| code.0 == 0);
            ensure!(is_accepted, "{ack_results:?}");
            anyhow::Ok(acquired)
        };
        let done = timeout(RESPONSE_TIMEOUT, attempt).await;
        let done = done.context("response timed out").flatten();
        Ok(done.inspect_err(|error| println!("{name}: {error:#}")).ok())
    })
    .await
}

/// Checks that members share the records of each partition across leader changes.
async fn share_groups_work(cluster: &mut Cluster) -> Result<()> {
    // Contact the coordinator first, as a joining member would. These members only fetch.
    let admin = Admin::new(ClientConfig::new(&cluster.bootstrap())).await?;
    admin.group_offsets(GROUP).await?;
    let mut done: BTreeSet<(i32, i64)> = BTreeSet::new();
    for killed in [None, Some(1)] {
        if let Some(id) = killed {
            cluster.broker_mut(id).kill()?;
        }
        for partition in 0..PARTITIONS {
            for name in ["ann", "ben"] {
                let acquired = work(cluster, name, partition).await?;
                for record in acquired {
                    let position = (partition, record.offset);
                    ensure!(done.insert(position), "{position:?} was delivered twice");
                }
            }
        }
        if let Some(id) = killed {
            cluster.restart(id).await?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an older release; run by .ci/full upgrades"]
async fn share_groups_stay_disabled_while_rollback_is_possible() -> Result<()> {
    let mut cluster = Cluster::start_with(ClusterOptions {
        previous: Some(PREVIOUS_VERSION),
        ..ClusterOptions::default()
    })
    .await?;
    topics::create(&cluster, TOPIC, PARTITIONS, 3).await?;
    let load = Load::start(&cluster.bootstrap(), TOPIC, PARTITIONS).await?;
    cluster.use_binary(binary()?);
    for id in 1..=3 {
        rolling_restart(&mut cluster, id).await?;
        load.wait_for_acks(100, RECOVERY_TIMEOUT).await?;
        ensure_share_groups_disabled(&cluster, cluster.broker(id)).await?;
    }
    // Roll back one broker, which must be able to read everything that the others have written.
    for old in [true, false] {
        let binary = if old {
            previous_binary(PREVIOUS_VERSION)?
        } else {
            binary()?.to_owned()
        };
        cluster.use_binary(&binary);
        rolling_restart(&mut cluster, 1).await?;
        load.wait_for_acks(100, RECOVERY_TIMEOUT).await?;
    }

    raise_metadata_version(&cluster).await?;
    ensure!(
        level(&cluster, 1, SHARE).await?.0 == 0,
        "share groups were enabled automatically"
    );
    wait::until("share groups to be enabled", RECOVERY_TIMEOUT, async || {
        // This succeeds once all brokers have reported their supported features.
        let code = update(&cluster, SHARE, 2, UPGRADE, false).await?;
        Ok((code == 0).then_some(()))
    })
    .await?;
    share_groups_work(&mut cluster).await?;
    ensure_release_rejected(&mut cluster, 3, PREVIOUS_VERSION).await?;

    load.wait_for_acks(100, RECOVERY_TIMEOUT).await?;
    let written = load.finish().await?;
    verify_topic_history(&cluster, TOPIC, PARTITIONS, written.history).await?;
    Ok(())
}
