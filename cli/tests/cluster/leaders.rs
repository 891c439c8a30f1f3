//! Preferred leader elections and the leaders that brokers report.

use anyhow::{Context, Result, ensure};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::ElectLeadersRequest;
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use tidelog_tests::broker::BrokerId;
use tidelog_tests::load::Load;
use tidelog_tests::read::topic_name;
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, ClusterOptions, topics, wait};

use super::{RECOVERY_TIMEOUT, verify_topic_history};

const TOPIC: &str = "preferred";
const PARTITIONS: i32 = 6;

/// Requests a preferred leader election and returns each partition's error code. `None` selects all
/// partitions.
async fn elect(cluster: &Cluster, via: BrokerId, partitions: Option<Vec<i32>>) -> Result<Vec<i16>> {
    let topic = |partitions| {
        let topic = TopicPartitions::default().with_topic(topic_name(TOPIC));
        vec![topic.with_partitions(partitions)]
    };
    let request = ElectLeadersRequest::default()
        .with_timeout_ms(30_000)
        .with_topic_partitions(partitions.map(topic));
    let broker = cluster.broker(via).kafka;
    let response = Wire::connect(broker).await?.call(&request, 2).await?;
    ensure!(response.error_code == 0, "{response:?}");
    let results = response.replica_election_results.into_iter();
    Ok(results
        .flat_map(|topic| topic.partition_result)
        .map(|partition| partition.error_code)
        .collect())
}

/// With `auto.leader.rebalance.enable=false`, a restarted broker regains its preferred partitions
/// only after an ElectLeaders request. This works under load and through any broker.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn preferred_leaders_are_elected_on_request() -> Result<()> {
    let mut cluster = Cluster::start_with(ClusterOptions {
        settings: vec![(
            "auto.leader.rebalance.enable".to_owned(),
            "false".to_owned(),
        )],
        ..ClusterOptions::default()
    })
    .await?;
    topics::create(&cluster, TOPIC, PARTITIONS, 3).await?;
    let load = Load::start(&cluster.bootstrap(), TOPIC, PARTITIONS).await?;
    load.wait_for_acks(300, RECOVERY_TIMEOUT).await?;
    let restarted = topics::leader_of(&cluster, TOPIC, 0).await?;
    let via = 1 + restarted % 3;
    cluster.broker_mut(restarted).kill()?;
    load.wait_for_acks(300, RECOVERY_TIMEOUT).await?;
    // If the broker returned before other leaders were elected, it could legitimately win the
    // elections.
    wait::until("other leaders", RECOVERY_TIMEOUT, async || {
        let led = topics::leaders(&cluster, via, TOPIC).await?;
        let others = led.values().filter(|leader| **leader != restarted);
        Ok((others.count() == PARTITIONS as usize).then_some(()))
    })
    .await?;

    let unavailable = wait::until(
        "PREFERRED_LEADER_NOT_AVAILABLE",
        RECOVERY_TIMEOUT,
        async || {
            let codes = elect(&cluster, via, Some(vec![0])).await?;
            let unavailable = ResponseError::PreferredLeaderNotAvailable.code();
            Ok((codes == [unavailable]).then_some(()))
        },
    );
    unavailable.await?;

    cluster.restart(restarted).await?;
    let preferred: Vec<i32> = preferred_leaders(&cluster, via).await?;
    let led: Vec<i32> = topics::leaders(&cluster, via, TOPIC)
        .await?
        .into_values()
        .collect();
    // On a busy machine, a leader that is suspected dead may lose a partition to the preferred
    // broker, but not all partitions.
    ensure!(
        led != preferred,
        "leadership returned without an election request: {led:?}"
    );
    wait::until("elections", RECOVERY_TIMEOUT, async || {
        let codes = elect(&cluster, via, None).await?;
        Ok(codes.iter().all(|code| *code == 0).then_some(()))
    })
    .await?;
    let led: Vec<i32> = topics::leaders(&cluster, via, TOPIC)
        .await?
        .into_values()
        .collect();
    ensure!(
        led == preferred,
        "{led:?} lead, {preferred:?} are preferred"
    );
    ensure!(led.contains(&restarted));
    // Each leader announces itself to every broker.
    wait::until(
        "the restarted broker knows the new leaders",
        RECOVERY_TIMEOUT,
        async || {
            let known = topics::leaders(&cluster, restarted, TOPIC).await?;
            Ok(known
                .into_values()
                .eq(preferred.iter().copied())
                .then_some(()))
        },
    )
    .await?;
    let codes = elect(&cluster, restarted, Some((0..PARTITIONS).collect())).await?;
    ensure!(codes == vec![ResponseError::ElectionNotNeeded.code(); PARTITIONS as usize]);

    load.wait_for_acks(300, RECOVERY_TIMEOUT).await?;
    let written = load.finish().await?;
    verify_topic_history(&cluster, TOPIC, PARTITIONS, written.history).await?;
    Ok(())
}

/// The first replica of each partition.
async fn preferred_leaders(cluster: &Cluster, broker: BrokerId) -> Result<Vec<i32>> {
    let response = topics::metadata(cluster, broker, TOPIC).await?;
    let topic = response.topics.into_iter().next().context("the topic")?;
    let mut partitions = topic.partitions;
    partitions.sort_by_key(|partition| partition.partition_index);
    Ok(partitions
        .iter()
        .filter_map(|partition| partition.replica_nodes.first().map(|node| node.0))
        .collect())
}

/// Otherwise clients would alternate between the old leader and its successor, depending on which
/// broker they query.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_leader_is_not_reported_until_it_is_elected() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    // Without one of its two replicas the partition has no leader, while the cluster keeps running.
    topics::create(&cluster, TOPIC, 1, 2).await?;
    let described = topics::metadata(&cluster, 1, TOPIC).await?;
    let replicas = &described.topics[0].partitions[0].replica_nodes;
    let (first, second) = (replicas[0].0, replicas[1].0);
    let via = 1 + 2 + 3 - first - second;
    let until_reported = async |cluster: &Cluster, leaders: &[BrokerId]| {
        let what = format!("one of {leaders:?} as the leader");
        wait::until(&what, RECOVERY_TIMEOUT, async || {
            let metadata = topics::metadata(cluster, via, TOPIC).await?;
            let is_live = metadata
                .brokers
                .iter()
                .any(|broker| broker.node_id == first);
            let reported = metadata.topics[0].partitions[0].leader_id.0;
            Ok((is_live && leaders.contains(&reported)).then_some(()))
        })
        .await
    };
    until_reported(&cluster, &[first]).await?;
    cluster.broker_mut(second).kill()?;
    cluster.broker_mut(first).kill()?;
    cluster.restart(first).await?;
    until_reported(&cluster, &[-1]).await?;
    cluster.restart(second).await?;
    until_reported(&cluster, &[first, second]).await
}
