//! Administration of share groups, across a coordinator failover.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{
    DeleteGroupsRequest, GroupId, ListGroupsRequest, ShareGroupHeartbeatResponse,
};
use kafka_protocol::protocol::StrBytes;
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, group, topics, wait};

use super::RECOVERY_TIMEOUT;
use super::features::{level, update};
use super::protocol::share_groups::{all_offsets_request, codes, member, reset_request};

const GROUP: &str = "workers";
const TOPIC: &str = "jobs";
const PARTITIONS: [i32; 6] = [0, 1, 2, 3, 4, 5];
const VERSION: i16 = 1;
const DOWNGRADE: i8 = 2;

fn assigned(reply: &ShareGroupHeartbeatResponse) -> usize {
    let topics = reply.assignment.iter().flat_map(|a| &a.topic_partitions);
    topics.map(|topic| topic.partitions.len()).sum()
}

/// Returns the group's start offset in each partition, as reported by its coordinator.
async fn start_offsets(cluster: &Cluster) -> Result<BTreeMap<i32, i64>> {
    let mut wire = Wire::connect(group::coordinator(cluster, GROUP).await?.kafka).await?;
    let response = wire.call(&all_offsets_request(GROUP), 1).await?;
    let described = response
        .groups
        .first()
        .context("group missing from the response")?;
    ensure!(described.error_code == 0, "{described:?}");
    let partitions = described.topics.iter().flat_map(|topic| &topic.partitions);
    let partitions = partitions.map(|p| {
        ensure!(p.error_code == 0, "{p:?}");
        Ok((p.partition_index, p.start_offset))
    });
    partitions.collect()
}

async fn list_share_groups(wire: &mut Wire) -> Result<Vec<(String, String)>> {
    let request =
        ListGroupsRequest::default().with_types_filter(vec![StrBytes::from_static_str("Share")]);
    let listed = group::list(wire, &request, 5).await?.into_iter();
    let listed = listed.map(|g| (g.group_id.to_string(), g.group_state.to_string()));
    Ok(listed.collect())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_share_group_is_reset_and_deleted_across_a_coordinator_failover() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    topics::create(&cluster, TOPIC, 6, 3).await?;
    let coordinator = group::coordinator(&cluster, GROUP).await?;
    let mut wire = Wire::connect(coordinator.kafka).await?;
    let joined = wire.call(&member(GROUP, "a", 0, TOPIC), VERSION).await?;
    ensure!(
        joined.error_code == 0 && assigned(&joined) == 6,
        "{joined:?}"
    );
    let stable = (GROUP.to_owned(), "Stable".to_owned());
    ensure!(list_share_groups(&mut wire).await? == [stable]);
    let uninitialized = PARTITIONS.map(|partition| (partition, -1)).into();
    ensure!(start_offsets(&cluster).await? == uninitialized);

    // Only an empty group can be reset. The reset reaches all partition leaders.
    let to_start = reset_request(GROUP, TOPIC, &PARTITIONS, 0);
    let rejected = wire.call(&to_start, 0).await?;
    ensure!(rejected.error_code == ResponseError::NonEmptyGroup.code());
    let left = wire.call(&member(GROUP, "a", -1, ""), VERSION).await?;
    ensure!(left.error_code == 0 && left.member_epoch == -1, "{left:?}");
    let reset = wire.call(&to_start, 0).await?;
    ensure!(codes(&reset).all(|code| code == 0), "{reset:?}");
    let at_start: BTreeMap<i32, i64> = PARTITIONS.map(|partition| (partition, 0)).into();
    ensure!(start_offsets(&cluster).await? == at_start);

    // The new coordinator reports the same offsets.
    let id = group::coordinator(&cluster, GROUP).await?.id;
    cluster.broker_mut(id).kill()?;
    wait::until("the next coordinator", RECOVERY_TIMEOUT, async || {
        // Partition leaders may be changing too.
        Ok((start_offsets(&cluster).await.ok().as_ref() == Some(&at_start)).then_some(()))
    })
    .await?;
    let coordinator = group::coordinator(&cluster, GROUP).await?;
    let mut wire = Wire::connect(coordinator.kafka).await?;
    let delete = DeleteGroupsRequest::default()
        .with_groups_names(vec![GroupId(StrBytes::from_static_str(GROUP))]);
    let deleted = wire.call(&delete, 2).await?;
    ensure!(deleted.results[0].error_code == 0, "{deleted:?}");
    ensure!(
        start_offsets(&cluster).await?.is_empty() && list_share_groups(&mut wire).await?.is_empty()
    );
    // The partitions keep no state either: a new member starts with uninitialized offsets.
    let joined = wire.call(&member(GROUP, "b", 0, TOPIC), VERSION).await?;
    ensure!(joined.error_code == 0, "{joined:?}");
    ensure!(start_offsets(&cluster).await? == uninitialized);
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn share_groups_are_unsupported_without_the_feature() -> Result<()> {
    let cluster = Cluster::start().await?;
    let feature = "share.version";
    ensure!(level(&cluster, 1, feature).await?.0 == 2);
    ensure!(update(&cluster, feature, 0, DOWNGRADE, false).await? == 0);
    let broker = group::coordinator(&cluster, GROUP).await?;
    wait::until("the feature level is 0", RECOVERY_TIMEOUT, async || {
        Ok((level(&cluster, broker.id, feature).await?.0 == 0).then_some(()))
    })
    .await?;
    let mut wire = Wire::connect(broker.kafka).await?;
    let unsupported = ResponseError::UnsupportedVersion.code();
    let joined = wire.call(&member(GROUP, "a", 0, TOPIC), VERSION).await?;
    ensure!(joined.error_code == unsupported, "{joined:?}");
    let reset = wire.call(&reset_request(GROUP, TOPIC, &[0], 0), 0).await?;
    ensure!(reset.error_code == unsupported, "{reset:?}");
    let described = wire.call(&all_offsets_request(GROUP), 1).await?;
    ensure!(
        described.groups[0].error_code == unsupported,
        "{described:?}"
    );
    ensure!(list_share_groups(&mut wire).await?.is_empty());
    Ok(())
}
