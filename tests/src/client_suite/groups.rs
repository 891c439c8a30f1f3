//! Consumer groups.

use super::ground::{Seen, create, fresh, member, read_until, static_member, topic, write};
use anyhow::{Result, ensure};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tidelog_client::{
    Assignor, Committer, Consumer, GroupConfig, RebalanceHook, StartPosition, TopicPartition,
};

fn assigned(consumer: &Consumer) -> BTreeSet<TopicPartition> {
    consumer.assignment().into_iter().collect()
}

/// Two members together read each record of a topic once. A later member of the same group reads
/// none of them again.
pub async fn a_group_reads_each_record_once(bootstrap: &str) -> Result<()> {
    let topic = topic(bootstrap, "group", 4).await?;
    write(bootstrap, &topic, 4, 0..400).await?;
    let group = || GroupConfig::new(&topic);
    let mut a = member(bootstrap, group()).await?;
    let mut b = member(bootstrap, group()).await?;
    a.subscribe([topic.as_str()]).await?;
    b.subscribe([topic.as_str()]).await?;
    let mut seen = Seen::new();
    read_until(&mut [&mut a, &mut b], &mut seen, |seen, m| {
        seen.len() == 400 && m.iter().all(|m| m.assignment().len() == 2)
    })
    .await?;
    ensure!(a.lag().values().all(|&lag| lag == 0), "{:?}", a.lag());
    a.close().await?;
    b.close().await?;
    ensure!(
        seen.values().all(|&times| times == 1),
        "read twice: {seen:?}"
    );

    write(bootstrap, &topic, 4, 400..410).await?;
    let mut c = member(bootstrap, group()).await?;
    c.subscribe([topic.as_str()]).await?;
    let mut later = Seen::new();
    read_until(&mut [&mut c], &mut later, |seen, _| seen.len() >= 10).await?;
    ensure!(
        later.keys().eq((400..410).collect::<Vec<_>>().iter()),
        "{later:?}"
    );
    c.close().await?;
    Ok(())
}

/// A second member takes over half of the partitions while the first keeps reading. The partitions
/// return to the first when the second leaves.
pub async fn a_joining_member_takes_over_partitions(bootstrap: &str) -> Result<()> {
    join_and_leave(bootstrap, |id| GroupConfig::new(id)).await
}

async fn join_and_leave(bootstrap: &str, group: impl Fn(&str) -> GroupConfig) -> Result<()> {
    let topic = topic(bootstrap, "come", 6).await?;
    write(bootstrap, &topic, 6, 0..60).await?;
    let mut a = member(bootstrap, group(&topic)).await?;
    a.subscribe([topic.as_str()]).await?;
    let mut seen = Seen::new();
    read_until(&mut [&mut a], &mut seen, |seen, _| seen.len() == 60).await?;
    ensure!(a.assignment().len() == 6);
    let mut b = member(bootstrap, group(&topic)).await?;
    b.subscribe([topic.as_str()]).await?;
    read_until(&mut [&mut a, &mut b], &mut seen, |_, m| {
        m.iter().all(|m| m.assignment().len() == 3)
    })
    .await?;
    ensure!(assigned(&a).is_disjoint(&assigned(&b)));
    write(bootstrap, &topic, 6, 60..120).await?;
    read_until(&mut [&mut a, &mut b], &mut seen, |seen, _| {
        seen.len() == 120
    })
    .await?;
    ensure!(
        seen.values().all(|&times| times == 1),
        "read twice: {seen:?}"
    );
    b.close().await?;
    read_until(&mut [&mut a], &mut seen, |_, m| {
        m[0].assignment().len() == 6
    })
    .await?;
    a.close().await?;
    Ok(())
}

/// Two members with each assignor.
pub async fn every_assignor_works(bootstrap: &str) -> Result<()> {
    let topic = topic(bootstrap, "assignors", 4).await?;
    write(bootstrap, &topic, 4, 0..40).await?;
    for assignor in Assignor::ALL {
        let group = fresh(assignor.name());
        let config = || GroupConfig::new(&group).with_assignors([assignor]);
        let mut a = member(bootstrap, config()).await?;
        let mut b = member(bootstrap, config()).await?;
        a.subscribe([topic.as_str()]).await?;
        b.subscribe([topic.as_str()]).await?;
        let mut seen = Seen::new();
        read_until(&mut [&mut a, &mut b], &mut seen, |seen, m| {
            seen.len() == 40 && m.iter().all(|m| m.assignment().len() == 2)
        })
        .await?;
        a.close().await?;
        b.close().await?;
    }
    Ok(())
}

/// A manual commit covers exactly the delivered records. Auto-commit excludes the last delivered
/// record, which may still be in processing when the consumer is dropped.
pub async fn commits_cover_only_processed_records(bootstrap: &str) -> Result<()> {
    let topic = topic(bootstrap, "commits", 1).await?;
    write(bootstrap, &topic, 1, 0..20).await?;
    let topic_partition = TopicPartition::new(topic.as_str(), 0);
    let committed = async |consumer: &mut Consumer| -> Result<Option<i64>> {
        let committed = consumer
            .committed(std::slice::from_ref(&topic_partition))
            .await?;
        Ok(committed.get(&topic_partition).map(|c| c.offset))
    };

    let manual = GroupConfig::new(&topic).with_auto_commit(None);
    let mut consumer = member(bootstrap, manual.clone()).await?;
    consumer.subscribe([topic.as_str()]).await?;
    for _ in 0..7 {
        consumer.next_record().await?;
    }
    ensure!(
        committed(&mut consumer).await?.is_none(),
        "offsets were committed with auto-commit disabled"
    );
    consumer.commit().await?;
    ensure!(committed(&mut consumer).await? == Some(7));
    consumer.next_record().await?;
    consumer.close().await?;

    let mut again = member(bootstrap, manual).await?;
    again.subscribe([topic.as_str()]).await?;
    ensure!(again.next_record().await?.offset == 7);
    again.close().await?;

    let every = Some(Duration::from_millis(20));
    let automatic = GroupConfig::new(fresh("automatic")).with_auto_commit(every);
    let mut consumer = member(bootstrap, automatic.clone()).await?;
    consumer.subscribe([topic.as_str()]).await?;
    let committer = consumer.committer()?;
    let queried = std::slice::from_ref(&topic_partition);
    let mut offset = 0;
    // A commit is skipped while the previous one is in flight, so commits may need more than five
    // records to catch up.
    for processing in 0..20 {
        consumer.next_record().await?;
        let started = Instant::now();
        // Only one commit is in flight at a time, and a commit starts only when the application
        // polls.
        while offset < processing - 1 && started.elapsed() < Duration::from_secs(10) {
            let found = committer.committed(queried).await?;
            offset = found.get(&topic_partition).map_or(0, |found| found.offset);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        ensure!(
            offset <= processing,
            "committed {offset} while processing record {processing}"
        );
        if processing >= 4 && offset >= processing - 1 {
            return Ok(());
        }
        // The next commit becomes due.
        tokio::time::sleep(Duration::from_millis(40)).await;
    }
    anyhow::bail!("committed only {offset} of 20 records")
}

/// A restarted static member keeps its partitions and offsets, and the other members see no
/// rebalance.
pub async fn a_static_member_rejoins_without_a_rebalance(bootstrap: &str) -> Result<()> {
    let topic = topic(bootstrap, "static", 4).await?;
    write(bootstrap, &topic, 4, 0..40).await?;
    let mut a = static_member(bootstrap, &topic, "a").await?;
    let mut b = static_member(bootstrap, &topic, "b").await?;
    a.subscribe([topic.as_str()]).await?;
    b.subscribe([topic.as_str()]).await?;
    let mut seen = Seen::new();
    read_until(&mut [&mut a, &mut b], &mut seen, |seen, m| {
        seen.len() == 40 && m.iter().all(|m| m.assignment().len() == 2)
    })
    .await?;
    let before = (assigned(&a), assigned(&b));
    let calls = HookCalls::default();
    b.set_rebalance_hook(calls.clone());
    a.close().await?;
    let mut a = static_member(bootstrap, &topic, "a").await?;
    a.subscribe([topic.as_str()]).await?;
    read_until(&mut [&mut a, &mut b], &mut seen, |_, m| {
        m.iter().all(|m| m.assignment().len() == 2)
    })
    .await?;
    write(bootstrap, &topic, 4, 40..80).await?;
    read_until(&mut [&mut a, &mut b], &mut seen, |seen, _| seen.len() == 80).await?;
    ensure!((assigned(&a), assigned(&b)) == before, "partitions moved");
    ensure!(
        calls.all().is_empty(),
        "unexpected rebalance: {:?}",
        calls.all()
    );
    ensure!(
        seen.values().all(|&times| times == 1),
        "read twice: {seen:?}"
    );
    Ok(())
}

/// After the maximum poll interval another member gets the partitions. The first member rejoins
/// when it polls again.
pub async fn a_member_that_stops_polling_loses_its_partitions(bootstrap: &str) -> Result<()> {
    let topic = topic(bootstrap, "idle", 2).await?;
    write(bootstrap, &topic, 2, 0..20).await?;
    let config = || {
        let mut group = GroupConfig::new(&topic).with_max_poll_interval(Duration::from_secs(5));
        group.heartbeat_interval = Duration::from_millis(300);
        group
    };
    let mut idle = member(bootstrap, config()).await?;
    let calls = HookCalls::default();
    idle.set_rebalance_hook(calls.clone());
    idle.subscribe([topic.as_str()]).await?;
    let mut seen = Seen::new();
    read_until(&mut [&mut idle], &mut seen, |seen, _| seen.len() == 20).await?;
    idle.commit().await?;
    let mut busy = member(bootstrap, config()).await?;
    busy.subscribe([topic.as_str()]).await?;
    read_until(&mut [&mut busy], &mut seen, |_, m| {
        m[0].assignment().len() == 2
    })
    .await?;
    // The hook has not been notified of the loss yet, because the member has not polled.
    ensure!(calls.all().len() == 1, "{:?}", calls.all());
    read_until(&mut [&mut busy, &mut idle], &mut seen, |_, m| {
        m.iter().all(|m| m.assignment().len() == 1)
    })
    .await?;
    ensure!(
        seen.values().all(|&times| times == 1),
        "read twice: {seen:?}"
    );
    let lost = calls.all().iter().any(|event| event.starts_with("lost"));
    ensure!(lost, "{:?}", calls.all());
    Ok(())
}

/// Records the calls to a rebalance hook.
#[derive(Clone, Default)]
struct HookCalls(Arc<Mutex<Vec<String>>>);

impl HookCalls {
    fn all(&self) -> Vec<String> {
        self.0.lock().map(|calls| calls.clone()).unwrap_or_default()
    }

    fn record(&self, event: &str, topic_partitions: &[TopicPartition]) {
        let topic_partitions: Vec<_> = topic_partitions
            .iter()
            .map(|p| p.partition.to_string())
            .collect();
        if let Ok(mut calls) = self.0.lock() {
            calls.push(format!("{event} {}", topic_partitions.join(",")));
        }
    }
}

impl RebalanceHook for HookCalls {
    fn assigned(&mut self, partitions: &[TopicPartition]) {
        self.record("assigned", partitions);
    }

    fn revoked<'a>(
        &'a mut self,
        partitions: &'a [TopicPartition],
        committer: &'a Committer,
    ) -> futures_util::future::BoxFuture<'a, ()> {
        Box::pin(async move {
            let offsets = partitions.iter().map(|p| (p.clone(), 1)).collect();
            let done = committer.commit(&offsets).await;
            self.record(if done.is_ok() { "revoked" } else { "fenced" }, partitions);
        })
    }

    fn lost(&mut self, partitions: &[TopicPartition]) {
        self.record("lost", partitions);
    }
}

/// Cooperative assignors revoke only the partitions that move; eager assignors revoke all. In both
/// cases the hook can still commit the final offsets.
pub async fn rebalance_hooks_are_called(bootstrap: &str) -> Result<()> {
    let topic = topic(bootstrap, "hooks", 2).await?;
    for (assignor, expected) in [
        (
            Assignor::CooperativeSticky,
            vec!["assigned 0,1", "revoked 1"],
        ),
        (
            Assignor::Range,
            vec!["assigned 0,1", "revoked 0,1", "assigned"],
        ),
    ] {
        let group = fresh(assignor.name());
        let config = || {
            let group = GroupConfig::new(&group).with_assignors([assignor]);
            group.with_auto_commit(None)
        };
        let calls = HookCalls::default();
        let mut a = member(bootstrap, config()).await?;
        a.set_rebalance_hook(calls.clone());
        a.subscribe([topic.as_str()]).await?;
        let mut seen = Seen::new();
        read_until(&mut [&mut a], &mut seen, |_, m| {
            m[0].assignment().len() == 2
        })
        .await?;
        let mut b = member(bootstrap, config()).await?;
        b.subscribe([topic.as_str()]).await?;
        read_until(&mut [&mut a, &mut b], &mut seen, |_, m| {
            m.iter().all(|m| m.assignment().len() == 1)
        })
        .await?;
        let calls = calls.all();
        let matching = calls
            .iter()
            .zip(&expected)
            .filter(|(h, e)| h.starts_with(*e));
        ensure!(
            calls.len() == expected.len() && matching.count() == expected.len(),
            "{assignor}: {calls:?}"
        );
        let all = [0, 1].map(|p| TopicPartition::new(topic.as_str(), p));
        let moved = a.committed(&all).await?;
        ensure!(
            !moved.is_empty(),
            "the offsets committed in the hook are missing"
        );
    }
    Ok(())
}

/// The other partitions continue, and the paused partition resumes at its position.
pub async fn a_paused_partition_waits(bootstrap: &str) -> Result<()> {
    let topic = topic(bootstrap, "pause", 2).await?;
    write(bootstrap, &topic, 2, 0..100).await?;
    let mut consumer = member(bootstrap, GroupConfig::new(&topic)).await?;
    consumer.subscribe([topic.as_str()]).await?;
    let first = consumer.next_record().await?;
    let paused = TopicPartition::new(topic.as_str(), first.partition);
    consumer.pause([&paused]);
    let mut seen = Seen::new();
    read_until(&mut [&mut consumer], &mut seen, |seen, _| seen.len() >= 50).await?;
    let parity = first.partition as u32;
    ensure!(
        seen.keys().all(|n| n % 2 != parity),
        "read while paused: {seen:?}"
    );
    ensure!(consumer.position(&paused) == Some(1));
    consumer.resume([&paused]);
    read_until(&mut [&mut consumer], &mut seen, |seen, _| seen.len() == 99).await?;
    ensure!(
        seen.values().all(|&times| times == 1),
        "read twice: {seen:?}"
    );
    consumer.close().await?;
    Ok(())
}

/// Seeks to an offset, a timestamp, the start and the end.
pub async fn seeking_by_offset_and_time(bootstrap: &str) -> Result<()> {
    let topic = topic(bootstrap, "seek", 1).await?;
    write(bootstrap, &topic, 1, 0..20).await?;
    let mut consumer = member(bootstrap, GroupConfig::new(&topic)).await?;
    consumer
        .assign([(topic.as_str(), 0, StartPosition::Earliest)])
        .await?;
    let topic_partition = TopicPartition::new(topic.as_str(), 0);
    let tenth = async |consumer: &mut Consumer| -> Result<i64> {
        loop {
            let record = consumer.next_record().await?;
            if record.offset >= 10 {
                return Ok(record.timestamp_ms);
            }
        }
    };
    let time = tenth(&mut consumer).await?;
    consumer.seek(&topic_partition, StartPosition::Offset(3))?;
    ensure!(consumer.next_record().await?.offset == 3);
    consumer.seek(&topic_partition, StartPosition::Earliest)?;
    ensure!(consumer.next_record().await?.offset == 0);
    consumer.seek(&topic_partition, StartPosition::Timestamp(time))?;
    let found = consumer.next_record().await?;
    ensure!(
        found.timestamp_ms >= time && found.offset <= 10,
        "{found:?}"
    );
    consumer.seek(&topic_partition, StartPosition::Latest)?;
    // The consumer looks up the end while it is polled, and must find it before the next write.
    while consumer.position(&topic_partition).is_none() {
        let waiting = tokio::time::timeout(Duration::from_millis(500), consumer.next_record());
        ensure!(waiting.await.is_err(), "a record after the end");
    }
    write(bootstrap, &topic, 1, 20..21).await?;
    ensure!(consumer.next_record().await?.offset == 20);
    let other = TopicPartition::new(topic.as_str(), 1);
    ensure!(consumer.seek(&other, StartPosition::Earliest).is_err());
    Ok(())
}

/// A topic that did not exist at the time of the subscription.
pub async fn a_new_topic_is_found(bootstrap: &str) -> Result<()> {
    let topic = fresh("later");
    let mut consumer = member(bootstrap, GroupConfig::new(&topic)).await?;
    consumer.subscribe([topic.as_str()]).await?;
    let waiting = tokio::time::timeout(Duration::from_millis(500), consumer.next());
    ensure!(
        waiting.await.is_err(),
        "records of a topic that does not exist"
    );
    create(bootstrap, &topic, 2).await?;
    write(bootstrap, &topic, 2, 0..10).await?;
    let mut seen = Seen::new();
    read_until(&mut [&mut consumer], &mut seen, |seen, _| seen.len() == 10).await?;
    consumer.close().await?;
    Ok(())
}

/// Deleting the committed offset of one partition keeps the others.
pub async fn committed_offsets_are_deleted(bootstrap: &str) -> Result<()> {
    let name = topic(bootstrap, "forgotten", 2).await?;
    let admin = tidelog_client::Admin::new(super::ground::client(bootstrap)).await?;
    let topic_partitions = [0, 1].map(|p| TopicPartition::new(name.as_str(), p));
    let offsets = topic_partitions
        .iter()
        .map(|topic_partition| (topic_partition.clone(), 0))
        .collect();
    admin.alter_group_offsets(&name, &offsets).await?;
    admin
        .delete_group_offsets(&name, &topic_partitions[..1])
        .await?;
    let left = admin.group_offsets(&name).await?;
    ensure!(left.keys().eq(&topic_partitions[1..]), "{left:?}");
    Ok(())
}

pub async fn the_broker_assigns_partitions(bootstrap: &str) -> Result<()> {
    let topic = topic(bootstrap, "next", 4).await?;
    write(bootstrap, &topic, 4, 0..400).await?;
    let config = || GroupConfig::new(&topic).assigned_by_broker();
    let mut a = member(bootstrap, config()).await?;
    let mut b = member(bootstrap, config()).await?;
    a.subscribe([topic.as_str()]).await?;
    b.subscribe([topic.as_str()]).await?;
    let mut seen = Seen::new();
    read_until(&mut [&mut a, &mut b], &mut seen, |seen, m| {
        seen.len() == 400 && m.iter().all(|m| m.assignment().len() == 2)
    })
    .await?;
    ensure!(
        seen.values().all(|&times| times == 1),
        "read twice: {seen:?}"
    );
    a.close().await?;
    b.close().await?;
    write(bootstrap, &topic, 4, 400..410).await?;
    let mut c = member(bootstrap, config()).await?;
    c.subscribe([topic.as_str()]).await?;
    let mut later = Seen::new();
    read_until(&mut [&mut c], &mut later, |seen, _| seen.len() >= 10).await?;
    ensure!(
        later.keys().eq((400..410).collect::<Vec<_>>().iter()),
        "{later:?}"
    );
    c.close().await?;
    Ok(())
}

/// Like [`a_joining_member_takes_over_partitions`], with KIP-848.
pub async fn the_broker_moves_partitions_to_a_joining_member(bootstrap: &str) -> Result<()> {
    join_and_leave(bootstrap, |id| GroupConfig::new(id).assigned_by_broker()).await
}
