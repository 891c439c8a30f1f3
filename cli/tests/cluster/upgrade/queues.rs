//! Upgrade from the last build without share groups. Share group requests are rejected until the
//! feature level is raised, and until then a rollback is possible.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{GroupId, ShareGroupHeartbeatRequest};
use kafka_protocol::protocol::StrBytes;
use tidelog_client::{Admin, ClientConfig};
use tidelog_jepsen::history::{Settled, Taken};
use tidelog_jepsen::run::share_session::{Appetite, Opening, Said, ShareSession};
use tidelog_proto_kafka::{ShareAcknowledgeRequest, ShareFetchRequest};
use tidelog_tests::broker::Broker;
use tidelog_tests::cluster::{binary, previous_binary};
use tidelog_tests::load::Load;
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, ClusterOptions, read, topics, wait};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{UPGRADE, change, raise, release_is_refused};
use crate::features::{level, update};
use crate::tool_requests::{SET, alter};
use crate::{RECOVERY_LIMIT, judge};

/// The newest `metadata.version` of the older build.
const BEFORE: u32 = 5;
const SHARE: &str = "share.version";
const TOPIC: &str = "jobs";
const PARTITIONS: i32 = 3;
const GROUP: &str = "workers";
/// A member retries if it gets no response within this time.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);
/// Kafka's config resource type for groups.
const GROUP_RESOURCE: i8 = 32;

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Checks that members are rejected as by Apache Kafka with the feature disabled, and that the
/// feature cannot be enabled.
async fn nothing_new_is_written(cluster: &Cluster, broker: &Broker) -> Result<()> {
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
    wait::until("the group config to be set", RECOVERY_LIMIT, async || {
        let earliest = [("share.auto.offset.reset", SET, Some("earliest"))];
        let (code, _) = alter(&mut wire, GROUP_RESOURCE, GROUP, &earliest).await?;
        Ok((code == 0).then_some(()))
    })
    .await?;
    let refused = update(cluster, SHARE, 1, UPGRADE, false).await?;
    ensure!(refused != 0, "{SHARE} was enabled");
    Ok(())
}

/// Opens a share session for one partition on that partition's leader.
async fn member(cluster: &Cluster, name: &str, partition: i32) -> Result<ShareSession> {
    let leader = topics::leader_of(cluster, TOPIC, partition).await?;
    let stream = TcpStream::connect(cluster.broker(leader).kafka).await?;
    let admin = Admin::new(ClientConfig::new(&cluster.bootstrap())).await?;
    Ok(ShareSession::new(Opening {
        stream: Box::new(stream),
        group: GROUP.to_owned(),
        member: name.to_owned(),
        topic: admin.describe_topic(TOPIC).await?.id,
        partitions: vec![partition],
    }))
}

/// Waits until a member acquires records of a partition, accepts them and returns them.
async fn work(cluster: &Cluster, name: &str, partition: i32) -> Result<Vec<Taken>> {
    let appetite = Appetite {
        records: 50,
        strictly: true,
        wait_ms: 500,
    };
    wait::until("records for a member", RECOVERY_LIMIT, async || {
        // The partition's leader may just have changed.
        let attempt = async {
            let mut session = member(cluster, name, partition).await?;
            let answer = session.fetch(appetite, &Said::new()).await?;
            let taken = answer
                .taken()?
                .remove(&partition)
                .context("no records yet")?;
            let accepted = taken.iter().map(|one| (one.offset, Settled::Accept));
            let said = BTreeMap::from([(partition, accepted.collect())]);
            let told = session.close(&said).await?.told;
            let is_taken = told.get(&partition).is_some_and(|code| code.0 == 0);
            ensure!(is_taken, "{told:?}");
            anyhow::Ok(taken)
        };
        let done = timeout(ANSWER_LIMIT, attempt).await;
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
                let taken = work(cluster, name, partition).await?;
                for one in taken {
                    let place = (partition, one.offset);
                    ensure!(done.insert(place), "{place:?} was delivered twice");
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
#[ignore = "needs an older release: `.ci/full upgrades` runs it"]
async fn share_groups_wait_until_no_older_build_can_come_back() -> Result<()> {
    let mut cluster = Cluster::start_with(ClusterOptions {
        previous: Some(BEFORE),
        ..ClusterOptions::default()
    })
    .await?;
    topics::create(&cluster, TOPIC, PARTITIONS, 3).await?;
    let load = Load::start(&cluster.bootstrap(), TOPIC, PARTITIONS).await?;
    cluster.use_binary(binary()?);
    for id in 1..=3 {
        change(&mut cluster, id).await?;
        load.progress(100, RECOVERY_LIMIT).await?;
        nothing_new_is_written(&cluster, cluster.broker(id)).await?;
    }
    // Roll back one broker, which must be able to read everything that the others have written.
    for old in [true, false] {
        let binary = if old {
            previous_binary(BEFORE)?
        } else {
            binary()?.to_owned()
        };
        cluster.use_binary(&binary);
        change(&mut cluster, 1).await?;
        load.progress(100, RECOVERY_LIMIT).await?;
    }

    raise(&cluster).await?;
    ensure!(
        level(&cluster, 1, SHARE).await?.0 == 0,
        "share groups were enabled automatically"
    );
    wait::until("share groups to be enabled", RECOVERY_LIMIT, async || {
        // This succeeds once all brokers have reported their supported features.
        let code = update(&cluster, SHARE, 2, UPGRADE, false).await?;
        Ok((code == 0).then_some(()))
    })
    .await?;
    share_groups_work(&mut cluster).await?;
    release_is_refused(&mut cluster, 3, BEFORE).await?;

    load.progress(100, RECOVERY_LIMIT).await?;
    let written = load.finish().await?;
    judge(&cluster, TOPIC, PARTITIONS, written.history).await?;
    Ok(())
}
