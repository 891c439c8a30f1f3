//! Routing, retained messages and shared subscriptions.

use super::client::*;
use super::{run, scenarios};
use crate::RECOVERY_TIMEOUT;
use anyhow::Result;
use std::collections::BTreeSet;
use tidelog_mqtt::codec::{AckKind, Connect, Packet, Publish, Reason, Version, id};
use tidelog_tests::{Cluster, wait};

pub async fn all(cluster: &Cluster) -> Result<()> {
    scenarios!(cluster;
        overlapping_filters_yield_one_delivery,
        kafka_clients_share_the_records,
        retained_messages_are_paged_replaced_and_deleted,
        a_new_subscription_continues_its_retained_message,
        a_slow_subscriber_reads_the_log,
        a_group_shares_messages_and_gets_those_of_a_lost_member,
        a_member_that_leaves_returns_what_it_was_not_sent,
        a_group_ends_with_its_last_member,
        a_retained_message_follows_the_backlog,
    )
}

async fn overlapping_filters_yield_one_delivery(cluster: &Cluster) -> Result<()> {
    let mut publisher = connect(cluster, 1, clean("")).await?;
    publisher.publish(message("o/a", "early", 1)).await?;
    let mut reader = subscriber(
        cluster,
        2,
        Connect {
            version: Version::V311,
            ..clean("")
        },
        "o/#",
        0,
    )
    .await?;
    reader.subscribe("o/+", 1).await?;
    for (topic, qos, delivered_qos) in [("o/a", 0, 0), ("o/b", 1, 1), ("o", 1, 0), ("o/c", 2, 1)] {
        publisher.publish(message(topic, "x", qos)).await?;
        let delivery = reader.delivery().await?;
        assert_eq!((&*delivery.topic, delivery.qos), (topic, delivered_qos));
    }
    // The repetition of an unreleased message is not delivered.
    publisher.publish(message("o/c", "x", 2)).await?;
    publisher.release(1).await?;
    reader
        .send(&[Packet::Unsubscribe(2, vec!["o/#".into()])])
        .await?;
    assert_eq!(reader.receive().await?, Packet::UnsubAck(2, Vec::new()));
    publisher
        .publish_all(
            ["o", "o/d"]
                .map(|topic| message(topic, topic, 1))
                .into_iter(),
        )
        .await?;
    assert_eq!(reader.payloads(1).await?, ["o/d"]);
    Ok(())
}

async fn kafka_clients_share_the_records(cluster: &Cluster) -> Result<()> {
    let mut reader = subscriber(cluster, 1, clean(""), "wide/#", 2).await?;
    let mut direct = subscriber(cluster, 2, clean(""), "$kafka/wide/#", 1).await?;
    run(cluster, "topic alter wide --partitions 4")?;
    for key in ["not/in/route", "wide/k"] {
        run(
            cluster,
            &format!("produce wide value --partition 3 --key {key}"),
        )?;
        assert_eq!(direct.delivery().await?.topic, format!("$kafka/wide/{key}"));
    }
    let delivery = reader.delivery().await?;
    assert_eq!((&*delivery.topic, delivery.qos), ("wide/k", 1));
    let (mut publisher, all) = (connect(cluster, 1, clean("")).await?, numbers(0..20));
    publisher
        .publish_all(
            all.iter()
                .map(|n| message(&format!("wide/device/{n}"), n, 1)),
        )
        .await?;
    assert_eq!(reader.payloads(20).await?, all);
    publisher
        .publish(message("$kafka/wide/any", "direct", 1))
        .await?;
    let records = run(cluster, r"consume wide --format %p:%k=%v\n")?;
    assert!(
        records.contains(":any=direct\n") && records.contains(":wide/device/7=7\n"),
        "{records}"
    );
    let partitions: BTreeSet<_> = records
        .lines()
        .filter_map(|line| Some(line.split_once(":wide/device")?.0))
        .collect();
    assert_eq!(partitions.len(), 1);
    Ok(())
}

async fn retained_messages_are_paged_replaced_and_deleted(cluster: &Cluster) -> Result<()> {
    let (mut publisher, large) = (connect(cluster, 1, clean("")).await?, "x".repeat(2000));
    publisher
        .publish_all((100..300).map(|n| retained(&format!("r/{n}"), &large)))
        .await?;
    publisher
        .publish_all(
            [
                retained("r/100", ""),
                retained("r/101", "new"),
                retained("r/101/deep", "x"),
            ]
            .into_iter(),
        )
        .await?;
    let mut reader = subscriber(cluster, 2, persistent("retained"), "r/+", 0).await?;
    assert_eq!(
        reader.delivery().await?,
        Publish {
            id: 0,
            qos: 0,
            ..retained("r/101", "new")
        }
    );
    assert_eq!(reader.payloads(198).await?, vec![large; 198]);
    // The SUBACK follows a save, for which a takeover waits only briefly.
    reader.subscribe("r/none", 0).await?;
    let mut reader = connect(cluster, 3, persistent("retained")).await?;
    publisher.publish(retained("r/101", "live")).await?;
    assert_eq!(
        reader.delivery().await?,
        Publish {
            id: 0,
            ..message("r/101", "live", 0)
        }
    );
    Ok(())
}

async fn a_new_subscription_continues_its_retained_message(cluster: &Cluster) -> Result<()> {
    let mut publisher = connect(cluster, 1, clean("")).await?;
    let publishing = async {
        for number in numbers(0..40) {
            publisher.publish(retained("counter", &number)).await?;
        }
        anyhow::Ok(())
    };
    let subscribing = async {
        let mut readers = Vec::new();
        for broker in (1..=3).cycle().take(15) {
            readers.push(subscriber(cluster, broker, clean(""), "counter", 1).await?);
        }
        Ok(readers)
    };
    for mut reader in tokio::try_join!(publishing, subscribing)?.1 {
        let rest = numbers(reader.payloads(1).await?[0].parse::<u32>()? + 1..40);
        assert_eq!(reader.payloads(rest.len()).await?, rest);
    }
    Ok(())
}

async fn a_slow_subscriber_reads_the_log(cluster: &Cluster) -> Result<()> {
    let mut reader = subscriber(cluster, 2, clean(""), "slow", 1).await?;
    let all: Vec<_> = (0..250)
        .map(|number| format!("{number}{}", " ".repeat(30_000)))
        .collect();
    let mut publisher = connect(cluster, 1, clean("")).await?;
    publisher
        .publish_all(all.iter().map(|payload| message("slow", payload, 1)))
        .await?;
    assert!(reader.payloads(all.len()).await? == all);
    Ok(())
}

async fn a_group_shares_messages_and_gets_those_of_a_lost_member(cluster: &Cluster) -> Result<()> {
    let filter = "$share/workers/jobs/+";
    let mut lost = subscriber(cluster, 1, clean(""), filter, 1).await?;
    let mut other_group = subscriber(cluster, 3, clean(""), "$share/audit/jobs/+", 1).await?;
    let mut member = connect(cluster, 2, clean("")).await?;
    assert_eq!(member.subscribe(filter, 2).await?, 1);
    let (mut publisher, all) = (connect(cluster, 3, clean("")).await?, numbers(100..300));
    publisher
        .publish(message("jobs/a/b", "too deep", 1))
        .await?;
    publisher
        .publish_all(all.iter().map(|number| message("jobs/a", number, 1)))
        .await?;
    lost.delivery().await?;
    let mut received = member.payloads(100).await?;
    drop(lost);
    received.extend(member.payloads(100).await?);
    received.sort();
    assert_eq!(received, all);
    assert_eq!(other_group.payloads(200).await?, all);
    member
        .send(&[Packet::Unsubscribe(2, vec![filter.into(); 2])])
        .await?;
    assert_eq!(
        member.receive().await?,
        Packet::UnsubAck(2, vec![Reason::SUCCESS, Reason::NO_SUBSCRIPTION])
    );
    Ok(())
}

async fn a_member_that_leaves_returns_what_it_was_not_sent(cluster: &Cluster) -> Result<()> {
    let filter = "$share/leavers/task";
    // This member has no connection, and keeps the group.
    subscriber(cluster, 1, persistent("absent"), filter, 1)
        .await?
        .disconnect()
        .await?;
    let mut hello = clean("");
    hello.properties.add_number(id::RECEIVE_MAXIMUM, 1);
    let mut leaver = subscriber(cluster, 1, hello, filter, 1).await?;
    leaver.subscribe("fills/window", 1).await?;
    let mut publisher = connect(cluster, 1, clean("")).await?;
    publisher.publish(message("fills/window", "", 1)).await?;
    leaver.delivery().await?;
    // Another group's delivery shows that the leader has begun to distribute the record.
    let mut witness = subscriber(cluster, 1, clean(""), "$share/witness/task", 1).await?;
    publisher.publish(message("task", "waiting", 1)).await?;
    witness.payloads(1).await?;
    leaver
        .send(&[Packet::Unsubscribe(2, vec![filter.into()])])
        .await?;
    assert_eq!(
        leaver.receive().await?,
        Packet::UnsubAck(2, vec![Reason::SUCCESS])
    );
    let mut member = subscriber(cluster, 2, clean(""), filter, 1).await?;
    assert_eq!(member.payloads(1).await?, ["waiting"]);
    Ok(())
}

async fn a_group_ends_with_its_last_member(cluster: &Cluster) -> Result<()> {
    let filter = "$share/ending/cmd/#";
    let mut publisher = connect(cluster, 3, clean("")).await?;
    for ending in [
        "unsubscribe",
        "clean start",
        "expiry",
        "deletion",
        "disconnect",
    ] {
        let hello = match ending {
            "disconnect" => clean("last"),
            _ => persistent("last"),
        };
        let mut member = subscriber(cluster, 1, hello, filter, 1).await?;
        assert!(run(cluster, "queue list")?.contains("mqtt-share.ending."));
        match ending {
            "unsubscribe" => {
                member
                    .send(&[Packet::Unsubscribe(2, vec![filter.into()])])
                    .await?;
                assert_eq!(
                    member.receive().await?,
                    Packet::UnsubAck(2, vec![Reason::SUCCESS])
                );
            }
            "clean start" => drop(connect(cluster, 2, clean("last")).await?),
            "expiry" => {
                let brief = property(id::SESSION_EXPIRY, 1);
                member
                    .send(&[Packet::Disconnect(Reason::SUCCESS, brief)])
                    .await?;
            }
            "deletion" => drop(run(cluster, "mqtt delete-session last")?),
            _ => member.disconnect().await?,
        }
        // An idle queue would last a minute.
        wait::until(ending, RECOVERY_TIMEOUT / 2, async || {
            let queues = run(cluster, "queue list")?;
            Ok((!queues.contains("mqtt-share.ending.")).then_some(()))
        })
        .await?;
    }
    publisher.publish(message("cmd/a", "for nobody", 1)).await?;
    let mut newcomer = subscriber(cluster, 2, clean(""), filter, 1).await?;
    publisher.publish(message("cmd/a", "new", 1)).await?;
    assert_eq!(newcomer.payloads(1).await?, ["new"]);
    Ok(())
}

async fn a_retained_message_follows_the_backlog(cluster: &Cluster) -> Result<()> {
    let mut hello = clean("");
    hello.properties.add_number(id::RECEIVE_MAXIMUM, 1);
    let mut reader = subscriber(cluster, 1, hello, "level", 1).await?;
    let mut publisher = connect(cluster, 2, clean("")).await?;
    publisher
        .publish_all(numbers(0..4).iter().map(|number| retained("level", number)))
        .await?;
    // The other values wait for the acknowledgement of the first.
    let first = reader.delivery().await?;
    reader.subscribe("level", 1).await?;
    publisher.publish(message("level", "4", 1)).await?;
    reader.ack(AckKind::PubAck, first.id).await?;
    assert_eq!(reader.payloads(5).await?, ["1", "2", "3", "3", "4"]);
    Ok(())
}
