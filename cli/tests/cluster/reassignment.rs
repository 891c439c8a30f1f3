//! Partition reassignment under load and with broker failures.

use anyhow::{Context, Result, ensure};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerId as NodeId, CreateTopicsRequest,
    DescribeQuorumRequest, ListPartitionReassignmentsRequest, UnregisterBrokerRequest,
};
use std::collections::BTreeMap;
use tidelog_jepsen::{History, check};
use tidelog_tests::broker::BrokerId;
use tidelog_tests::load::Load;
use tidelog_tests::read::{self, topic_name};
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, ClusterOptions, topics, wait};

use super::{RECOVERY_TIMEOUT, placement};

pub const TOPIC: &str = "moving";
pub const PARTITIONS: i32 = 4;

/// Starts three brokers with automatic balancing disabled, so brokers that join get no replicas.
pub async fn start() -> Result<Cluster> {
    let options = ClusterOptions {
        settings: vec![("balance.enable".to_owned(), "false".to_owned())],
        ..ClusterOptions::default()
    };
    Cluster::start_with(options).await
}

async fn reassign(
    cluster: &Cluster,
    queried: BrokerId,
    targets: &[(i32, Option<Vec<i32>>)],
) -> Result<Vec<i16>> {
    reassign_topic(cluster, queried, TOPIC, targets).await
}

/// Reassigns partitions of `topic`, and returns the error code of each. A target of `None` cancels
/// the reassignment.
pub async fn reassign_topic(
    cluster: &Cluster,
    queried: BrokerId,
    topic: &str,
    targets: &[(i32, Option<Vec<i32>>)],
) -> Result<Vec<i16>> {
    let partitions = targets.iter().map(|(partition, target)| {
        let nodes = target
            .as_ref()
            .map(|t| t.iter().copied().map(NodeId).collect());
        ReassignablePartition::default()
            .with_partition_index(*partition)
            .with_replicas(nodes)
    });
    let topic = ReassignableTopic::default()
        .with_name(topic_name(topic))
        .with_partitions(partitions.collect());
    let request = AlterPartitionReassignmentsRequest::default()
        .with_timeout_ms(30_000)
        .with_allow_replication_factor_change(true)
        .with_topics(vec![topic]);
    let response = Wire::connect(cluster.broker(queried).kafka)
        .await?
        .call(&request, 1)
        .await?;
    ensure!(response.error_code == 0, "{response:?}");
    let results = response.responses.into_iter().flat_map(|t| t.partitions);
    Ok(results.map(|p| p.error_code).collect())
}

/// Returns the adding and removing replicas of each reassignment in progress.
pub async fn list_reassignments(
    cluster: &Cluster,
    queried: BrokerId,
) -> Result<BTreeMap<i32, (Vec<i32>, Vec<i32>)>> {
    let request = ListPartitionReassignmentsRequest::default().with_timeout_ms(30_000);
    let response = Wire::connect(cluster.broker(queried).kafka)
        .await?
        .call(&request, 0)
        .await?;
    ensure!(response.error_code == 0, "{response:?}");
    let ids = |nodes: Vec<NodeId>| nodes.into_iter().map(|n| n.0).collect();
    Ok(response
        .topics
        .into_iter()
        .flat_map(|t| t.partitions)
        .map(|p| {
            (
                p.partition_index,
                (ids(p.adding_replicas), ids(p.removing_replicas)),
            )
        })
        .collect())
}

pub async fn unregister(cluster: &Cluster, queried: BrokerId, id: BrokerId) -> Result<i16> {
    let request = UnregisterBrokerRequest::default().with_broker_id(NodeId(id));
    let mut wire = Wire::connect(cluster.broker(queried).kafka).await?;
    Ok(wire.call(&request, 0).await?.error_code)
}

/// Returns the voters of the metadata Raft group, in order.
pub async fn metadata_voters(cluster: &Cluster, queried: BrokerId) -> Result<Vec<i32>> {
    let partition = vec![PartitionData::default()];
    let topic = TopicData::default().with_topic_name(topic_name("__cluster_metadata"));
    let request =
        DescribeQuorumRequest::default().with_topics(vec![topic.with_partitions(partition)]);
    let mut wire = Wire::connect(cluster.broker(queried).kafka).await?;
    let response = wire.call(&request, 2).await?;
    let mut partitions = response.topics.into_iter().flat_map(|t| t.partitions);
    let described = partitions.find(|p| p.error_code == 0);
    let voters = described.context("there is no controller")?.current_voters;
    Ok(voters.iter().map(|v| v.replica_id.0).collect())
}

pub async fn wait_for_reassignments(cluster: &Cluster, queried: BrokerId) -> Result<()> {
    wait::until("all reassignments complete", RECOVERY_TIMEOUT, async || {
        Ok(list_reassignments(cluster, queried)
            .await?
            .is_empty()
            .then_some(()))
    })
    .await
}

pub async fn replicas(cluster: &Cluster, queried: BrokerId) -> Result<BTreeMap<i32, Vec<i32>>> {
    let response = topics::metadata(cluster, queried, TOPIC).await?;
    let topic = response
        .topics
        .into_iter()
        .next()
        .context("topic missing from the response")?;
    Ok(topic
        .partitions
        .into_iter()
        .map(|p| {
            (
                p.partition_index,
                p.replica_nodes.into_iter().map(|n| n.0).collect(),
            )
        })
        .collect())
}

pub fn has_partition_dir(cluster: &Cluster, broker: BrokerId, partition: i32) -> bool {
    let partitions = cluster.broker(broker).data_dir.join("partitions");
    partitions.join(format!("{TOPIC}-{partition}")).exists()
}

/// Reads the topic through a client and from each replica, and checks the whole history.
pub async fn check_history(
    cluster: &Cluster,
    queried: BrokerId,
    mut history: History,
) -> Result<()> {
    let assignment = replicas(cluster, queried).await?;
    let seen = read::read_by_client(
        &cluster.broker(queried).kafka.to_string(),
        TOPIC,
        PARTITIONS,
    )
    .await?;
    for (partition, records) in (0..).zip(seen) {
        let key = tidelog_tests::load::key_of(TOPIC, partition);
        let end = records.last().map_or(0, |(offset, _)| offset + 1);
        history.assign(1_000, &[&key]);
        history.poll_ok(1_000, &key, records);
        for broker in &assignment[&partition] {
            let reader = 1_000 + broker.cast_unsigned();
            let address = cluster.broker(*broker).kafka;
            history.assign(reader, &[&key]);
            history.poll_ok(
                reader,
                &key,
                read::read_replica(address, TOPIC, partition, end).await?,
            );
        }
    }
    let report = check::all(&history);
    ensure!(report.is_valid(), "{report}");
    Ok(())
}

/// Two brokers join a cluster of three. All partitions are reassigned to them and one original
/// broker, the vacated brokers delete their partition directories, and producers are unaffected.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn partitions_are_reassigned_to_new_brokers_under_load() -> Result<()> {
    let mut cluster = start().await?;
    topics::create(&cluster, TOPIC, PARTITIONS, 3).await?;
    let load = Load::start(&cluster.bootstrap(), TOPIC, PARTITIONS).await?;
    load.wait_for_acks(300, RECOVERY_TIMEOUT).await?;
    cluster.join(4).await?;
    cluster.join(5).await?;
    load.wait_for_acks(100, RECOVERY_TIMEOUT).await?;

    let target = vec![5, 4, 3];
    let all: Vec<_> = (0..PARTITIONS).map(|p| (p, Some(target.clone()))).collect();
    ensure!(reassign(&cluster, 4, &all).await? == [0; PARTITIONS as usize]);
    wait_for_reassignments(&cluster, 4).await?;
    load.wait_for_acks(300, RECOVERY_TIMEOUT).await?;
    for (partition, replicas) in replicas(&cluster, 4).await? {
        ensure!(replicas == target, "{partition}: {replicas:?}");
    }
    for (broker, partition) in [(1, 0), (2, 0), (1, 3), (2, 3)] {
        let what = format!("removal of {TOPIC}-{partition} at broker {broker}");
        wait::until(&what, RECOVERY_TIMEOUT, async || {
            Ok((!has_partition_dir(&cluster, broker, partition)).then_some(()))
        })
        .await?;
    }
    // The vacated brokers are no longer needed. One is unregistered while running, and exits. The
    // other is unregistered after it is killed.
    let in_use = unregister(&cluster, 4, 3).await?;
    ensure!(in_use == ResponseError::InvalidRequest.code(), "{in_use}");
    ensure!(unregister(&cluster, 4, 1).await? == 0);
    let what = "the unregistered broker exits";
    wait::until(what, RECOVERY_TIMEOUT, async || {
        cluster.broker_mut(1).take_exit_status()
    })
    .await?;
    // Broker 2 may be the controller, and a command that is forwarded to it is not retried.
    placement::kill(&mut cluster, 2).await?;
    ensure!(unregister(&cluster, 5, 2).await? == 0);
    wait::until("three metadata voters", RECOVERY_TIMEOUT, async || {
        Ok((metadata_voters(&cluster, 4).await? == [3, 4, 5]).then_some(()))
    })
    .await?;
    // Neither broker can rejoin with its old ID.
    for id in [1, 2] {
        cluster.start_one(id)?;
        let what = format!("unregistered broker {id} exits");
        wait::until(&what, RECOVERY_TIMEOUT, async || {
            cluster.broker_mut(id).take_exit_status()
        })
        .await?;
    }
    load.wait_for_acks(300, RECOVERY_TIMEOUT).await?;
    let written = load.finish().await?;
    check_history(&cluster, 4, written.history).await
}

/// A reassignment completes although the leader and the new replica are killed during it. A
/// cancelled reassignment restores the original replicas.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn reassignments_survive_crashes_and_can_be_cancelled() -> Result<()> {
    let mut cluster = start().await?;
    topics::create(&cluster, TOPIC, PARTITIONS, 3).await?;
    cluster.join(4).await?;
    let load = Load::start(&cluster.bootstrap(), TOPIC, PARTITIONS).await?;
    load.wait_for_acks(300, RECOVERY_TIMEOUT).await?;
    let before = replicas(&cluster, 4).await?;

    // The new broker is dead: the reassignments stall, and the other replicas keep serving.
    cluster.broker_mut(4).kill()?;
    let rejected = reassign(&cluster, 1, &[(0, Some(vec![9, 2, 3])), (7, None)]).await?;
    let invalid = ResponseError::InvalidReplicaAssignment.code();
    ensure!(rejected == [invalid, ResponseError::UnknownTopicOrPartition.code()]);
    let queried = [(0, Some(vec![4, 2, 3])), (1, Some(vec![2, 3, 4]))];
    ensure!(reassign(&cluster, 1, &queried).await? == [0, 0]);
    ensure!(list_reassignments(&cluster, 1).await?[&0] == (vec![4], vec![1]));
    load.wait_for_acks(300, RECOVERY_TIMEOUT).await?;
    // Broker 2 may apply the reassignments later than broker 1.
    let what = "both reassignments to the dead broker to be in progress";
    wait::until(what, RECOVERY_TIMEOUT, async || {
        Ok((list_reassignments(&cluster, 2).await?.len() == 2).then_some(()))
    })
    .await?;
    ensure!(reassign(&cluster, 1, &[(0, None)]).await? == [0]);
    // The response has waited for the end of the cancellation.
    ensure!(list_reassignments(&cluster, 1).await?.into_keys().eq([1]));
    ensure!(replicas(&cluster, 1).await?[&0] == before[&0]);
    let none = ResponseError::NoReassignmentInProgress.code();
    ensure!(reassign(&cluster, 1, &[(0, None)]).await? == [none]);

    // The new broker restarts, and the leader is killed.
    cluster.restart(4).await?;
    let leader = topics::leader_of(&cluster, TOPIC, 1).await?;
    cluster.broker_mut(leader).kill()?;
    load.wait_for_acks(100, RECOVERY_TIMEOUT).await?;
    cluster.restart(leader).await?;
    wait_for_reassignments(&cluster, 4).await?;
    ensure!(replicas(&cluster, 4).await?[&1] == [2, 3, 4]);
    // Change the replication factor to four, then one, then two.
    for target in [vec![1, 2, 3, 4], vec![2], vec![3, 1]] {
        wait::until(
            "the reassignment is accepted",
            RECOVERY_TIMEOUT,
            async || {
                let response = reassign(&cluster, 2, &[(2, Some(target.clone()))]).await?;
                // A broker may still be deleting its previous replica of the partition.
                ensure!(response == [0] || response == [invalid], "{response:?}");
                Ok((response == [0]).then_some(()))
            },
        )
        .await?;
        wait_for_reassignments(&cluster, 2).await?;
        load.wait_for_acks(100, RECOVERY_TIMEOUT).await?;
        ensure!(replicas(&cluster, 2).await?[&2] == target);
    }
    let written = load.finish().await?;
    check_history(&cluster, 2, written.history).await
}

/// Found by `tidelog-jepsen run --seed 11 --faults move,...`. If a reassignment starts before any
/// original replica is up, those replicas must still bootstrap the Raft group, although a new
/// replica is now the preferred leader.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_partition_reassigned_before_bootstrap_still_bootstraps() -> Result<()> {
    let options = ClusterOptions {
        brokers: 5,
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::start_with(options).await?;
    cluster.broker_mut(2).kill()?;
    cluster.broker_mut(3).kill()?;
    let first = CreatableReplicaAssignment::default()
        .with_partition_index(0)
        .with_broker_ids(vec![NodeId(2), NodeId(3)]);
    let topic = CreatableTopic::default()
        .with_name(topic_name(TOPIC))
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_assignments(vec![first]);
    let request = CreateTopicsRequest::default()
        .with_timeout_ms(1_000)
        .with_topics(vec![topic]);
    let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
    let created = wire.call(&request, 5).await?;
    ensure!(created.topics[0].error_code == 0, "{created:?}");
    ensure!(reassign(&cluster, 1, &[(0, Some(vec![1, 4, 5]))]).await? == [0]);
    cluster.restart(2).await?;
    cluster.restart(3).await?;
    wait_for_reassignments(&cluster, 1).await?;
    ensure!(replicas(&cluster, 1).await?[&0] == [1, 4, 5]);
    let load = Load::start(&cluster.bootstrap(), TOPIC, 1).await?;
    load.wait_for_acks(100, RECOVERY_TIMEOUT).await?;
    load.finish().await?;
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_opens_its_replicas_before_it_removes_the_reassigned_ones() -> Result<()> {
    const MOVED: usize = 40;
    let mut cluster = crate::lost_disk::start(3).await?;
    topics::create(&cluster, "kept", 1, 3).await?;
    topics::create(&cluster, "moved", MOVED as i32, 3).await?;
    cluster.broker_mut(3).kill()?;
    let command = "topic move moved --to 1,2 --replication-factor 2 --wait 60";
    cluster.command(&Vec::from_iter(command.split(' ')))?;
    cluster.restart(3).await?;
    let has_all = |log: &str| log.matches("removed replica moved-").count() == MOVED;
    let logged = cluster
        .broker(3)
        .wait_until_log("all removals", RECOVERY_TIMEOUT, has_all)
        .await?;
    let opened = logged.find("the broker has opened").context("a log line")?;
    ensure!(Some(opened) < logged.rfind("removed replica"), "{logged}");
    Ok(())
}
