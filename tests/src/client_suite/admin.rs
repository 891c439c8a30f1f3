//! Admin operations other than topic management: config resources, leader elections, removing group
//! members and aborting transactions.

use super::ground::{client, fresh, static_member, topic, write};
use anyhow::{Context, Result, ensure};
use std::time::{Duration, Instant};
use tidelog_client::{
    Admin, ConfigChange, ConfigResource, Consumer, ConsumerConfig, Election, Error, ErrorCode,
    Isolation, NewTopic, PartitionProducer, Producer, ProducerConfig, Record, StartPosition,
    TopicPartition,
};

/// Paces retries until a deadline, because metadata takes a moment to reach every broker.
struct RetryDeadline(Instant);

impl RetryDeadline {
    fn new() -> RetryDeadline {
        RetryDeadline(Instant::now())
    }

    async fn wait(&self, message: &str) -> Result<()> {
        ensure!(self.0.elapsed() < Duration::from_secs(15), "{message}");
        tokio::time::sleep(Duration::from_millis(20)).await;
        Ok(())
    }
}

/// Lists topics, brokers, and the groups that have config overrides.
pub async fn config_resources_are_listed(bootstrap: &str) -> Result<()> {
    let topic = topic(bootstrap, "listed", 1).await?;
    let admin = Admin::new(client(bootstrap)).await?;
    let broker = admin.describe_cluster().await?.brokers[0].id;
    let group = ConfigResource::Group(fresh("listed-group"));
    let set = ConfigChange::Set(
        "consumer.heartbeat.interval.ms".to_owned(),
        "6000".to_owned(),
    );
    admin.alter_configs(&group, &[set], false).await?;
    let expected = [
        ConfigResource::Topic(topic),
        ConfigResource::Broker(broker),
        group.clone(),
    ];
    let deadline = RetryDeadline::new();
    loop {
        let listed = admin.list_config_resources().await?;
        ensure!(listed.is_sorted(), "{listed:?}");
        if expected.iter().all(|resource| listed.contains(resource)) {
            break;
        }
        deadline
            .wait("a topic, broker or group is not listed")
            .await?;
    }
    let entries = admin.describe_configs(&group).await?;
    let interval = entries
        .iter()
        .find(|e| e.name == "consumer.heartbeat.interval.ms");
    let value = interval.and_then(|entry| entry.value.as_deref());
    ensure!(value == Some("6000"), "{entries:?}");
    Ok(())
}

/// A new topic is already led by its preferred leader, which is reported per partition. Unknown
/// partitions are reported too.
pub async fn leader_election_reports_a_result_per_partition(bootstrap: &str) -> Result<()> {
    let topic = topic(bootstrap, "elect", 1).await?;
    let admin = Admin::new(client(bootstrap)).await?;
    let topic_partition = TopicPartition::new(topic.as_str(), 0);
    let missing = TopicPartition::new(topic.as_str(), 7);
    let request = [topic_partition.clone(), missing.clone()];
    let deadline = RetryDeadline::new();
    loop {
        let outcomes = admin.elect_leaders(Election::Preferred, Some(&request));
        let outcomes = outcomes.await?;
        let code = |topic_partition| match outcomes.get(topic_partition) {
            Some(Err(error)) => error.code(),
            _ => None,
        };
        let unknown = code(&missing);
        ensure!(
            unknown == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
            "{outcomes:?}"
        );
        if code(&topic_partition) == Some(ErrorCode::ELECTION_NOT_NEEDED) {
            break;
        }
        deadline
            .wait("the preferred leader was not elected")
            .await?;
    }
    let info = admin.describe_topic(&topic).await?;
    let partition = &info.partitions[0];
    ensure!(partition.leader == partition.replicas.first().copied());
    Ok(())
}

/// A partition is reassigned from one broker to two others, if available, and is then no longer
/// listed. Invalid reassignments and unregistering an unknown broker return errors.
pub async fn partitions_are_reassigned(bootstrap: &str) -> Result<()> {
    let admin = Admin::new(client(bootstrap)).await?;
    let brokers = admin.describe_cluster().await?.brokers;
    let ids: Vec<i32> = brokers.iter().map(|broker| broker.id).collect();
    let topic = fresh("moved");
    let new = NewTopic {
        name: topic.clone(),
        assignments: vec![vec![ids[0]]],
        ..NewTopic::default()
    };
    admin.create_topic(&new, false).await?;
    write(bootstrap, &topic, 1, 0..100).await?;
    let topic_partition = TopicPartition::new(topic.as_str(), 0);
    let topic_partitions = [topic_partition.clone()];

    // A single-broker cluster has no other target, but returns the same errors.
    let target: Vec<i32> = ids.iter().rev().take(2).copied().collect();
    let missing = TopicPartition::new(fresh("missing").as_str(), 0);
    let request = [
        (topic_partition.clone(), Some(target.clone())),
        (missing.clone(), Some(target.clone())),
    ];
    let outcomes = admin.alter_reassignments(&request.into()).await?;
    ensure!(
        matches!(outcomes.get(&topic_partition), Some(Ok(()))),
        "{outcomes:?}"
    );
    let code = |outcome: Option<&Result<(), Error>>| outcome?.as_ref().err()?.code();
    let error_code = code(outcomes.get(&missing));
    ensure!(
        error_code == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        "{error_code:?}"
    );
    let deadline = RetryDeadline::new();
    loop {
        let moving = admin.list_reassignments(Some(&topic_partitions)).await?;
        for one in &moving {
            ensure!(
                one.partition == topic_partition && one.to() == target,
                "{one:?}"
            );
        }
        let all = admin.list_reassignments(None).await?;
        let listed = all.iter().any(|one| one.partition == topic_partition);
        let replicas = admin.describe_topic(&topic).await?.partitions[0]
            .replicas
            .clone();
        if moving.is_empty() && !listed && replicas == target {
            break;
        }
        deadline.wait("the reassignment did not complete").await?;
    }
    let config = ConsumerConfig::default().with_wait_max(Duration::from_millis(100));
    let mut consumer = Consumer::new(client(bootstrap), config).await?;
    let start = [(topic.as_str(), 0, StartPosition::Earliest)];
    consumer.assign(start).await?;
    for number in 0..100 {
        let record = consumer.next_record().await?;
        ensure!(record.offset == number, "{record:?}");
    }

    let cases = [
        (Some(vec![9_999]), ErrorCode::INVALID_REPLICA_ASSIGNMENT),
        (None, ErrorCode::NO_REASSIGNMENT_IN_PROGRESS),
    ];
    for (target, expected) in cases {
        let request = [(topic_partition.clone(), target.clone())].into();
        let outcomes = admin.alter_reassignments(&request).await?;
        let error_code = code(outcomes.get(&topic_partition));
        ensure!(error_code == Some(expected), "{target:?}: {outcomes:?}");
    }
    let unknown = admin.unregister_broker(9_999).await;
    let error_code = unknown.as_ref().err().and_then(Error::code);
    ensure!(
        error_code == Some(ErrorCode::BROKER_ID_NOT_REGISTERED),
        "{unknown:?}"
    );
    Ok(())
}

/// Removed members, including static ones, leave the group immediately and are then reported as
/// unknown.
pub async fn members_are_removed_from_a_group(bootstrap: &str) -> Result<()> {
    let topic = topic(bootstrap, "taken-out", 2).await?;
    write(bootstrap, &topic, 2, 0..2).await?;
    let admin = Admin::new(client(bootstrap)).await?;
    let mut reader = static_member(bootstrap, &topic, "first").await?;
    reader.subscribe([topic.as_str()]).await?;
    reader.next_record().await?;
    let members = admin.describe_group(&topic).await?.members;
    ensure!(members.len() == 1 && members[0].instance_id.as_deref() == Some("first"));
    // The consumer stops polling. A static member sends no LeaveGroup, so its session stays alive.
    drop(reader);
    let before = admin.describe_group(&topic).await?.members;
    ensure!(
        before.len() == 1,
        "a static member left without being removed"
    );
    let removal = admin.remove_group_members(&topic, &members, "moved");
    removal.await?;
    let after = admin.describe_group(&topic).await?;
    ensure!(
        after.members.is_empty() && after.state == "Empty",
        "{after:?}"
    );
    let again = admin.remove_group_members(&topic, &members, "moved").await;
    let code = again.err().context("the member was removed twice")?.code();
    ensure!(code == Some(ErrorCode::UNKNOWN_MEMBER_ID), "{code:?}");
    Ok(())
}

async fn open_transaction(bootstrap: &str, topic: &str) -> Result<Producer> {
    let config = ProducerConfig::default().with_transactional_id(topic);
    Ok(Producer::new(client(bootstrap), config).await?)
}

/// A fenced producer's transaction is aborted and its further operations fail. The next producer
/// gets a higher epoch.
pub async fn a_producer_is_fenced_by_an_operator(bootstrap: &str) -> Result<()> {
    let topic = topic(bootstrap, "fenced", 1).await?;
    let producer = open_transaction(bootstrap, &topic).await?;
    let transaction = producer.begin().await?;
    let written = transaction.send(Record::new(topic.as_str(), "v")).await?;
    producer.flush().await?;
    written.await?;
    let admin = Admin::new(client(bootstrap)).await?;
    let before = admin.describe_transaction(&topic).await?;
    ensure!(before.state == "Ongoing", "{before:?}");
    admin.fence_producer(&topic).await?;
    let after = admin.describe_transaction(&topic).await?;
    ensure!(after.state != "Ongoing", "{after:?}");
    ensure!(after.producer_epoch > before.producer_epoch, "{after:?}");
    let error = transaction
        .commit()
        .await
        .err()
        .context("the fenced producer committed")?;
    ensure!(matches!(error, Error::Fenced { .. }), "{error}");
    Ok(())
}

/// Returns the producer that has an open transaction in the partition.
async fn open_transaction_producer(
    admin: &Admin,
    topic_partition: &TopicPartition,
) -> Result<Option<PartitionProducer>> {
    let producers = admin.describe_producers(topic_partition).await?;
    let mut open = producers
        .into_iter()
        .filter(|p| p.transaction_start.is_some());
    Ok(open.next())
}

/// A transaction that an operator aborts in a partition stays hidden, and the records after it
/// become visible.
pub async fn a_hanging_transaction_is_aborted(bootstrap: &str) -> Result<()> {
    let topic = topic(bootstrap, "hanging", 1).await?;
    let topic_partition = TopicPartition::new(topic.as_str(), 0);
    let producer = open_transaction(bootstrap, &topic).await?;
    let transaction = producer.begin().await?;
    let hidden = Record::new(topic.as_str(), "hidden");
    let written = transaction.send(hidden).await?;
    producer.flush().await?;
    written.await?;
    write(bootstrap, &topic, 1, 5..6).await?;
    let admin = Admin::new(client(bootstrap)).await?;
    let hanging = open_transaction_producer(&admin, &topic_partition)
        .await?
        .context("a transaction is open")?;
    ensure!(hanging.transaction_start == Some(0), "{hanging:?}");
    let config = ConsumerConfig::default()
        .with_isolation(Isolation::ReadCommitted)
        .with_wait_max(Duration::from_millis(100));
    let mut consumer = Consumer::new(client(bootstrap), config).await?;
    let start = [(topic.as_str(), 0, StartPosition::Earliest)];
    consumer.assign(start).await?;
    let early = tokio::time::timeout(Duration::from_millis(300), consumer.next_record()).await;
    ensure!(
        early.is_err(),
        "{early:?} is visible before the transaction has ended"
    );
    let aborted = admin.abort_hanging(&topic_partition, 0).await?;
    ensure!(aborted == hanging.producer_id, "{aborted}");
    let again = admin.abort_hanging(&topic_partition, 0).await;
    ensure!(matches!(again, Err(Error::Config { .. })), "{again:?}");
    ensure!(
        open_transaction_producer(&admin, &topic_partition)
            .await?
            .is_none(),
        "the transaction is still open"
    );
    let first = consumer.next_record().await?;
    ensure!(first.value.as_deref() == Some(b"5"), "{first:?}");
    Ok(())
}
