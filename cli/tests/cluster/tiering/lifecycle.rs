//! Objects are deleted with their records or their topic, and settings are checked as in Kafka.

use super::*;

const TOPIC: &str = "events";
const INVALID_CONFIG: i16 = 40;
const BROKER_RESOURCE: i8 = 4;
const DELETE: i8 = 1;

/// Waits until the store has objects with exactly these offsets.
async fn wait_for_objects(tiered: &Tiered, expected: &[Range<i64>]) -> Result<()> {
    wait::until("the expected objects", RECOVERY_TIMEOUT, async || {
        let objects = tiered.objects().await?;
        let found = objects.iter().map(|object| offsets_of(object));
        let found = found.collect::<Result<Vec<_>>>()?;
        ensure!(found == expected, "{found:?}");
        Ok(Some(()))
    })
    .await
}

/// Writes records 0 to `end`, and waits for an object after every ten.
async fn write_objects(tiered: &Tiered, end: i64) -> Result<()> {
    tiered.write(TOPIC, 0..1).await?;
    for end in (10..=end).step_by(10) {
        tiered.write(TOPIC, end - 9..end + 1).await?;
        tiered
            .wait_for_offset(TOPIC, LATEST_TIERED, end - 1)
            .await?;
    }
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn retention_counts_remote_and_local_bytes_once() -> Result<()> {
    let tiered = Tiered::start(1).await?;
    tiered.create(TOPIC, 1).await?;
    tiered
        .set(TOPIC, &[("local.retention.bytes", "2000000")])
        .await?;
    write_objects(&tiered, 50).await?;
    tiered.wait_until_dropped(TOPIC, 30).await?;
    tiered.set(TOPIC, &[("retention.bytes", "3000000")]).await?;
    wait_for_objects(&tiered, &[20..30, 30..40, 40..50]).await?;
    ensure!(tiered.list_offset(TOPIC, EARLIEST).await? == 20);
    verify(tiered.cluster.broker(1), TOPIC, 20..51).await?;
    // The records are years old.
    tiered.set(TOPIC, &[("retention.ms", "86400000")]).await?;
    wait_for_objects(&tiered, &[]).await?;
    tiered.wait_for_offset(TOPIC, EARLIEST, 51).await?;
    tiered.set(TOPIC, &[("retention.ms", "-1")]).await?;
    tiered.write(TOPIC, 51..62).await?;
    wait_for_objects(&tiered, std::slice::from_ref(&(51..61))).await
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_topic_is_purged_although_its_brokers_restart() -> Result<()> {
    let mut tiered = Tiered::start(1).await?;
    tiered.create(TOPIC, 1).await?;
    write_objects(&tiered, 10).await?;
    tiered.store.set_down(true)?;
    topics::delete(&tiered.cluster, 1, TOPIC).await?;
    tiered.cluster.broker_mut(1).kill()?;
    tiered.store.set_down(false)?;
    tiered.cluster.restart(1).await?;
    wait::until("only cluster.json remains", RECOVERY_TIMEOUT, async || {
        Ok((tiered.store.keys().await? == ["cluster.json"]).then_some(()))
    })
    .await
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_sweep_deletes_only_orphans() -> Result<()> {
    let tiered = Tiered::start_with(1, &[("remote.storage.sweep.interval.ms", "1000")]).await?;
    tiered.create(TOPIC, 1).await?;
    write_objects(&tiered, 10).await?;
    let listed = tiered.objects().await?.remove(0);
    let (prefix, _) = listed.rsplit_once('/').context("a prefix")?;
    let orphan = format!("{prefix}/{:020}-{:020}-1-{:016x}.seg", 0, 5, 7);
    let foreign = format!("{prefix}/notes.txt");
    for key in [&foreign, &orphan] {
        tiered.store.write(key, "left behind").await?;
    }
    wait_for_objects(&tiered, std::slice::from_ref(&(0..10))).await?;
    let keys = tiered.store.keys().await?;
    ensure!(keys.contains(&listed) && keys.contains(&foreign));
    // The sweep also notices a lost object that nobody reads.
    tiered.wait_until_dropped(TOPIC, 10).await?;
    tiered.store.remove(&listed).await?;
    let broker = tiered.cluster.broker(1);
    wait_for_metric(broker, "remote_lost_object_errors_total", |count| count > 0).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn turning_tiering_off_keeps_what_every_replica_has() -> Result<()> {
    let tiered = Tiered::start(3).await?;
    tiered.create(TOPIC, 3).await?;
    tiered
        .set(TOPIC, &[("local.retention.bytes", "1000000")])
        .await?;
    write_objects(&tiered, 30).await?;
    tiered.wait_until_dropped(TOPIC, 20).await?;
    let off = [
        ("remote.storage.enable", "false"),
        ("remote.log.delete.on.disable", "true"),
    ];
    tiered.set(TOPIC, &off).await?;
    wait_for_objects(&tiered, &[]).await?;
    ensure!(tiered.list_offset(TOPIC, EARLIEST).await? == 20);
    ensure!(tiered.list_offset(TOPIC, LATEST_TIERED).await? == -1);
    for broker in &tiered.cluster.brokers {
        verify(broker, TOPIC, 20..31).await?;
    }
    tiered
        .set(TOPIC, &[("remote.storage.enable", "true")])
        .await?;
    wait_for_objects(&tiered, std::slice::from_ref(&(20..30))).await
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn an_idle_partition_is_uploaded_after_its_local_retention() -> Result<()> {
    let tiered = Tiered::start(1).await?;
    tiered.create(TOPIC, 1).await?;
    tiered.write(TOPIC, 0..2).await?;
    tiered.set(TOPIC, &[("local.retention.ms", "1")]).await?;
    tiered.wait_until_dropped(TOPIC, 2).await?;
    tiered.write(TOPIC, 2..3).await?;
    verify(tiered.cluster.broker(1), TOPIC, 0..3).await
}

#[tokio::test(flavor = "multi_thread")]
async fn conflicting_settings_are_rejected() -> Result<()> {
    let tiered = Tiered::start(1).await?;
    tiered.create(TOPIC, 1).await?;
    topics::create(&tiered.cluster, "table", 1, 1).await?;
    tiered
        .set("table", &[("cleanup.policy", "compact")])
        .await?;
    let enable = ("remote.storage.enable", "true");
    let cases: [(&str, &[_], &str); 7] = [
        (
            TOPIC,
            &[("cleanup.policy", "compact,delete")],
            "compacted topics",
        ),
        ("table", &[enable], "compacted topics"),
        (
            "table",
            &[enable, ("cleanup.policy", "delete")],
            "change cleanup.policy first",
        ),
        (
            TOPIC,
            &[("remote.storage.enable", "false")],
            "remote.log.delete.on.disable",
        ),
        (
            TOPIC,
            &[("retention.ms", "5"), ("local.retention.ms", "6")],
            "must not exceed",
        ),
        (
            TOPIC,
            &[("retention.bytes", "5"), ("local.retention.bytes", "-1")],
            "must not exceed",
        ),
        (TOPIC, &[("remote.log.copy.disable", "true")], "must be -2"),
    ];
    for (topic, settings, reason) in cases {
        let (error, message) = tiered.try_set(topic, settings).await?;
        ensure!(
            error == INVALID_CONFIG && message.contains(reason),
            "{settings:?}: {message}"
        );
    }
    let read_only = [
        ("remote.log.copy.disable", "true"),
        ("local.retention.bytes", "-2"),
    ];
    tiered.set(TOPIC, &read_only).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_spans_no_more_than_a_segment_may() -> Result<()> {
    const DAY_MS: i64 = 86_400_000;
    let tiered = Tiered::start(1).await?;
    topics::create(&tiered.cluster, TOPIC, 1, 1).await?;
    let two_days = (2 * DAY_MS).to_string();
    tiered
        .set(TOPIC, &[("retention.ms", "-1"), ("segment.ms", &two_days)])
        .await?;
    // Each day has one record, which fills a segment.
    let mut wire = tiered.leader_wire(TOPIC).await?;
    for day in 0..7 {
        let timestamp = timestamp_of(0) + day * DAY_MS;
        let batch = Batch {
            base_timestamp: timestamp,
            max_timestamp: timestamp,
            ..Batch::of(&[&vec![b'a'; 6 * RECORD_BYTES]])
        };
        ensure!(
            produce(&mut wire, TOPIC, 0, batch.encode())
                .await?
                .base_offset
                == day
        );
    }
    tiered
        .set(TOPIC, &[("remote.storage.enable", "true")])
        .await?;
    wait_for_objects(&tiered, &[0..3, 3..6]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_default_of_the_brokers_cannot_compact_a_tiered_topic() -> Result<()> {
    let tiered = Tiered::start(2).await?;
    tiered.create(TOPIC, 1).await?;
    let wire = &mut tiered.leader_wire(TOPIC).await?;
    let compact = [("log.cleanup.policy", SET, Some("compact"))];
    let other = (3 - tiered.leader(TOPIC).await?.id).to_string();
    for broker in ["", &other] {
        let (error, message) = alter(wire, BROKER_RESOURCE, broker, &compact).await?;
        ensure!(
            error == INVALID_CONFIG && message.contains(TOPIC),
            "{message}"
        );
    }
    tiered.set(TOPIC, &[("cleanup.policy", "delete")]).await?;
    ensure!(alter(wire, BROKER_RESOURCE, &other, &compact).await?.0 == 0);
    let inherit = [("cleanup.policy", DELETE, None)];
    let (error, message) = alter(wire, TOPIC_RESOURCE, TOPIC, &inherit).await?;
    ensure!(
        error == INVALID_CONFIG && message.contains("of broker"),
        "{message}"
    );

    // A default may fall below a topic's local retention. Other settings can still be changed.
    tiered
        .set(TOPIC, &[("local.retention.bytes", "10")])
        .await?;
    let retention = [("log.retention.bytes", SET, Some("5"))];
    ensure!(alter(wire, BROKER_RESOURCE, "", &retention).await?.0 == 0);
    tiered.set(TOPIC, &[("segment.ms", "60000")]).await
}
