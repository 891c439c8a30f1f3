//! DescribeQuorum: every broker reports the state of the metadata Raft group.

use anyhow::{Context, Result, ensure};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::describe_quorum_response::PartitionData as Described;
use kafka_protocol::messages::{DescribeQuorumRequest, DescribeQuorumResponse};
use serde_json::Value;
use std::time::{SystemTime, UNIX_EPOCH};
use tidelog_tests::broker::BrokerId;
use tidelog_tests::read::topic_name;
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, dev, topics, wait};

use super::{RECOVERY_TIMEOUT, placement};

/// Maximum age of the timestamps of a caught-up replica.
const FRESH_MS: i64 = 15_000;

async fn describe_quorum(
    cluster: &Cluster,
    broker_id: BrokerId,
    topic: &str,
    version: i16,
) -> Result<DescribeQuorumResponse> {
    let topic = TopicData::default()
        .with_topic_name(topic_name(topic))
        .with_partitions(vec![PartitionData::default().with_partition_index(0)]);
    let request = DescribeQuorumRequest::default().with_topics(vec![topic]);
    let broker = cluster.broker(broker_id).kafka;
    Wire::connect(broker).await?.call(&request, version).await
}

/// Returns the partition of a successful response, or `None` while there is no leader.
fn quorum_partition(response: DescribeQuorumResponse) -> Result<Option<Described>> {
    ensure!(response.error_code == 0, "{response:?}");
    let topic = response
        .topics
        .into_iter()
        .next()
        .context("topic missing from the response")?;
    let partition = topic.partitions.into_iter().next().context("partition 0")?;
    if partition.error_code == ResponseError::NotLeaderOrFollower.code() {
        return Ok(None);
    }
    ensure!(partition.error_code == 0, "{partition:?}");
    Ok(Some(partition))
}

async fn quorum(cluster: &Cluster, broker_id: BrokerId) -> Result<Described> {
    wait::until("the quorum", RECOVERY_TIMEOUT, async || {
        quorum_partition(describe_quorum(cluster, broker_id, "__cluster_metadata", 1).await?)
    })
    .await
}

fn now_ms() -> Result<i64> {
    Ok(SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis() as i64)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn every_broker_reports_metadata_voter_progress() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let before = quorum(&cluster, 1).await?;
    topics::create(&cluster, "one", 1, 3).await?;
    for broker_id in 1..=3 {
        let state = wait::until("voters that are caught up", RECOVERY_TIMEOUT, async || {
            let state = quorum(&cluster, broker_id).await?;
            let ends = state
                .current_voters
                .iter()
                .map(|voter| voter.log_end_offset);
            let caught_up = ends.clone().all(|end| end == state.high_watermark);
            Ok(caught_up.then_some(state))
        })
        .await?;
        let voters: Vec<i32> = state
            .current_voters
            .iter()
            .map(|v| v.replica_id.0)
            .collect();
        ensure!(voters == [1, 2, 3], "{state:?}");
        ensure!(voters.contains(&state.leader_id.0) && state.leader_epoch > 0);
        ensure!(state.observers.is_empty(), "{state:?}");
        ensure!(state.high_watermark > before.high_watermark, "{state:?}");
        let now_ms = now_ms()?;
        for voter in &state.current_voters {
            for at in [voter.last_fetch_timestamp, voter.last_caught_up_timestamp] {
                ensure!(
                    at <= now_ms && at > now_ms - FRESH_MS,
                    "{now_ms}: {voter:?}"
                );
            }
        }
    }

    let newest = describe_quorum(&cluster, 2, "__cluster_metadata", 2).await?;
    for node in &newest.nodes {
        let peer = cluster.broker(node.node_id.0).peer.port();
        let ports: Vec<u16> = node.listeners.iter().map(|l| l.port).collect();
        ensure!(ports == [peer], "{node:?}");
    }
    ensure!(newest.nodes.len() == 3, "{newest:?}");
    let newest = quorum_partition(newest)?.context("no leader")?;
    let known = newest.current_voters.iter();
    ensure!(known.clone().all(|v| !v.replica_directory_id.is_nil()));
    let rejected = describe_quorum(&cluster, 1, "one", 0).await?;
    let code = rejected.topics[0].partitions[0].error_code;
    ensure!(code == ResponseError::UnknownTopicOrPartition.code());

    // An unreachable voter falls behind, and its last caught-up timestamp stops advancing.
    let killed = 1 + newest.leader_id.0 % 3;
    let broker_id = 1 + killed % 3;
    // The leader may read the voter's last response after the process has exited.
    placement::kill(&mut cluster, killed).await?;
    let killed_ms = now_ms()?;
    topics::create(&cluster, "two", 1, 3).await?;
    let state = wait::until(
        "a commit without the killed voter",
        RECOVERY_TIMEOUT,
        async || {
            let state = quorum(&cluster, broker_id).await?;
            Ok((state.high_watermark > newest.high_watermark).then_some(state))
        },
    )
    .await?;
    let voters = state.current_voters.iter();
    let (killed_voter, others): (Vec<_>, Vec<_>) = voters.partition(|v| v.replica_id.0 == killed);
    let killed_voter = killed_voter
        .first()
        .context("the killed voter is not listed")?;
    ensure!(
        killed_voter.log_end_offset < state.high_watermark,
        "{state:?}"
    );
    ensure!(
        killed_voter.last_caught_up_timestamp <= killed_ms,
        "{state:?}"
    );
    let reached = others
        .iter()
        .filter(|v| v.log_end_offset >= state.high_watermark);
    ensure!(reached.count() == 2, "{state:?}");

    let bootstrap = cluster.broker(broker_id).kafka.to_string();
    let output = dev::run(&[
        "cluster",
        "quorum",
        "--output",
        "json",
        "--bootstrap",
        &bootstrap,
    ])?;
    ensure!(output.status.success(), "{output:?}");
    let printed: Value = serde_json::from_slice(&output.stdout)?;
    ensure!(printed["leader"] == state.leader_id.0, "{printed}");
    let replicas = printed["replicas"].as_array().context("replicas")?;
    let lag = |id: i32| {
        let replica = replicas.iter().find(|r| r["broker"] == id)?;
        replica["lag"].as_i64()
    };
    ensure!(
        lag(state.leader_id.0) == Some(0) && lag(killed) > Some(0),
        "{printed}"
    );
    Ok(())
}
