//! Guarantees that must survive a cancelled call, a rebalance or a recreated topic.

use super::ground::{
    Seen, client, create, fresh, member, read_committed, read_until, topic, value, write,
};
use anyhow::{Result, ensure};
use futures_util::FutureExt;
use std::time::Duration;
use tidelog_client::{
    Admin, Consumer, Error, GroupConfig, Producer, ProducerConfig, Record, TopicPartition,
};

async fn transactional(bootstrap: &str) -> Result<Producer> {
    let config = ProducerConfig::default().with_transactional_id(fresh("interrupted"));
    Ok(Producer::new(client(bootstrap), config).await?)
}

/// The calls are dropped after their first poll, while their request is in flight.
pub async fn the_transaction_after_a_cancelled_end_commits_only_its_own_records(
    bootstrap: &str,
) -> Result<()> {
    let topic = topic(bootstrap, "cancelled", 1).await?;
    let producer = transactional(bootstrap).await?;
    for text in ["aborted", "second", "unknown", "last"] {
        let transaction = producer.begin().await?;
        transaction.send(Record::new(&*topic, text)).await?.await?;
        match text {
            "aborted" => ensure!(transaction.abort().now_or_never().is_none()),
            "unknown" => ensure!(transaction.commit().now_or_never().is_none()),
            _ => transaction.commit().await?,
        }
    }
    let mut count = 2;
    let read = loop {
        let read: Vec<_> = read_committed(bootstrap, &topic, count)
            .await?
            .iter()
            .map(value)
            .collect();
        if read.iter().any(|text| text == "last") {
            break read;
        }
        count = read.len() + 1;
    };
    ensure!(
        read == ["second", "last"] || read == ["second", "unknown", "last"],
        "{read:?}"
    );
    Ok(())
}

pub async fn a_rebalance_fails_the_open_transaction(bootstrap: &str) -> Result<()> {
    rebalance_in_a_transaction(bootstrap, |id| GroupConfig::new(id)).await
}

pub async fn a_rebalance_by_the_broker_fails_the_open_transaction(bootstrap: &str) -> Result<()> {
    rebalance_in_a_transaction(bootstrap, |id| GroupConfig::new(id).assigned_by_broker()).await
}

async fn rebalance_in_a_transaction(bootstrap: &str, group: fn(&str) -> GroupConfig) -> Result<()> {
    let topic = topic(bootstrap, "rebalanced", 2).await?;
    write(bootstrap, &topic, 2, 0..10).await?;
    let join = async || -> Result<Consumer> {
        let mut consumer = member(bootstrap, group(&topic).with_auto_commit(None)).await?;
        consumer.subscribe([topic.as_str()]).await?;
        Ok(consumer)
    };
    let producer = transactional(bootstrap).await?;
    let transaction = producer.begin().await?;
    let (mut first, mut seen) = (join().await?, Seen::new());
    read_until(&mut [&mut first], &mut seen, |seen, _| seen.len() == 10).await?;
    let mut second = join().await?;
    let is_shared = |_: &Seen, members: &[&mut Consumer]| {
        members.iter().all(|member| member.assignment().len() == 1)
    };
    read_until(&mut [&mut first, &mut second], &mut seen, is_shared).await?;
    let sent = transaction
        .send_offsets(&first.committer()?, &first.positions())
        .await;
    ensure!(matches!(sent, Err(Error::Rebalanced { .. })), "{sent:?}");
    ensure!(
        transaction.commit().await.is_err(),
        "the transaction has committed"
    );

    first.rewind().await?;
    let mut again = Seen::new();
    read_until(&mut [&mut first], &mut again, |seen, _| seen.len() == 5).await?;
    let transaction = producer.begin().await?;
    transaction
        .send_offsets(&first.committer()?, &first.positions())
        .await?;
    transaction.commit().await?;
    let committed = first.committed(&first.assignment()).await?;
    ensure!(
        committed.values().map(|c| c.offset).eq([5]),
        "{committed:?}"
    );
    Ok(())
}

pub async fn a_group_reads_a_recreated_topic_from_its_start(bootstrap: &str) -> Result<()> {
    read_recreated_topic(bootstrap, |id| GroupConfig::new(id)).await
}

pub async fn the_broker_assigns_a_recreated_topic(bootstrap: &str) -> Result<()> {
    read_recreated_topic(bootstrap, |id| GroupConfig::new(id).assigned_by_broker()).await
}

/// The member does not poll while the topic is replaced.
async fn read_recreated_topic(bootstrap: &str, group: fn(&str) -> GroupConfig) -> Result<()> {
    let topic = topic(bootstrap, "replaced", 1).await?;
    write(bootstrap, &topic, 1, 0..5).await?;
    let mut consumer = member(bootstrap, group(&topic).with_auto_commit(None)).await?;
    consumer.subscribe([topic.as_str()]).await?;
    let mut seen = Seen::new();
    read_until(&mut [&mut consumer], &mut seen, |seen, _| seen.len() == 5).await?;

    let admin = Admin::new(client(bootstrap)).await?;
    let old_id = admin.describe_topic(&topic).await?.id;
    admin.delete_topic_by_id(old_id).await?;
    // A broker may still have the deleted topic in its metadata. The check's timeout ends the waits.
    while create(bootstrap, &topic, 1).await.is_err() {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    write(bootstrap, &topic, 1, 10..18).await?;
    let committed = consumer.commit().await;
    ensure!(committed.is_err(), "the old position was committed");

    read_until(&mut [&mut consumer], &mut seen, |seen, _| {
        seen.contains_key(&17)
    })
    .await?;
    ensure!(seen.keys().copied().eq((0..5).chain(10..18)), "{seen:?}");
    let partition = [TopicPartition::new(topic.as_str(), 0)];
    let offsets = consumer.committed(&partition).await?;
    ensure!(offsets.is_empty(), "{offsets:?}");
    Ok(())
}
