//! Clients get the same results from remote records as from local ones.

use futures_util::future::try_join_all;
use tidelog_tests::txn::{TxnProducer, read_committed};

use super::super::reassignment::{reassign_topic, wait_for_reassignments};
use super::*;

const TOPIC: &str = "events";

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn every_replica_serves_remote_records_also_after_a_crash() -> Result<()> {
    let mut tiered = Tiered::start(3).await?;
    tiered.create(TOPIC, 3).await?;
    ensure!(tiered.list_offset(TOPIC, LATEST_TIERED).await? == -1);
    ensure!(tiered.list_offset(TOPIC, EARLIEST_PENDING_UPLOAD).await? == 0);
    tiered.write(TOPIC, 0..35).await?;
    tiered.wait_until_dropped(TOPIC, 30).await?;
    for id in 1..=3 {
        tiered.cluster.broker_mut(id).kill()?;
    }
    tiered.cluster.start_all().await?;
    for broker in &tiered.cluster.brokers {
        verify(broker, TOPIC, 0..35).await?;
        ensure!(metric(broker, "remote_downloads_total").await? > 0);
    }
    for (timestamp, expected) in [
        (EARLIEST, 0),
        (EARLIEST_LOCAL, 30),
        (LATEST_TIERED, 29),
        (EARLIEST_PENDING_UPLOAD, 30),
        (MAX_TIMESTAMP, 34),
        (0, 0),
        (timestamp_of(34) + 1, -1),
    ] {
        let found = tiered.list_offset(TOPIC, timestamp).await?;
        ensure!(found == expected, "{timestamp}: {found}");
    }
    for offset in 0..35 {
        for timestamp in [timestamp_of(offset) - 1, timestamp_of(offset)] {
            ensure!(tiered.list_offset(TOPIC, timestamp).await? == offset);
        }
    }
    // The log start may lie inside an object.
    let delete = ["topic", "delete-records", TOPIC, "--before", "13"];
    tiered.cluster.command(&delete)?;
    ensure!(tiered.list_offset(TOPIC, 0).await? == 13);
    verify(tiered.leader(TOPIC).await?, TOPIC, 13..35).await?;
    let data = fetch(&mut tiered.leader_wire(TOPIC).await?, TOPIC, 0, 12).await?;
    ensure!(data.error_code == OFFSET_OUT_OF_RANGE, "{data:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_largest_timestamp_is_found_in_remote_storage() -> Result<()> {
    let tiered = Tiered::start(1).await?;
    tiered.create(TOPIC, 1).await?;
    let mut wire = tiered.leader_wire(TOPIC).await?;
    for offset in 0..25 {
        let timestamp = timestamp_of(
            [(2, 900), (5, 800), (15, 700)]
                .iter()
                .find(|t| t.0 == offset)
                .map_or(offset, |t| t.1),
        );
        let batch = Batch {
            base_timestamp: timestamp,
            max_timestamp: timestamp,
            ..Batch::of(&[value_of(offset).as_bytes()])
        };
        ensure!(
            produce(&mut wire, TOPIC, 0, batch.encode())
                .await?
                .base_offset
                == offset
        );
    }
    tiered.wait_until_dropped(TOPIC, 20).await?;
    for (start, expected) in [("1", 2), ("3", 5), ("6", 15), ("16", 24)] {
        let delete = ["topic", "delete-records", TOPIC, "--before", start];
        tiered.cluster.command(&delete)?;
        let found = tiered.list_offset(TOPIC, MAX_TIMESTAMP).await?;
        ensure!(found == expected, "from {start}: {found}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn aborted_records_stay_hidden_across_every_boundary() -> Result<()> {
    let tiered = Tiered::start(1).await?;
    tiered.create(TOPIC, 1).await?;
    let cluster = &tiered.cluster;
    let mut long = TxnProducer::init(cluster, "long", 600_000, false).await?;
    let mut short = TxnProducer::init(cluster, "short", 600_000, false).await?;
    let mut committed = Vec::new();
    for n in 0..22 {
        // Each long transaction spans a segment boundary, and the last one ends in the local log.
        ensure!(long.produce(cluster, TOPIC, 0, &[&value_of(-n)]).await?.0 == 0);
        ensure!(short.produce(cluster, TOPIC, 0, &[&value_of(n)]).await?.0 == 0);
        ensure!(short.end(cluster, n % 3 != 0).await? == 0);
        committed.extend((n % 3 != 0).then(|| value_of(n)));
        if n == 6 {
            ensure!(
                tiered.objects().await?.is_empty(),
                "unstable records were uploaded"
            );
        }
        if n % 7 == 6 || n == 21 {
            ensure!(long.end(cluster, false).await? == 0);
        }
    }
    // A segment holds ten records and five markers or more.
    tiered.wait_until_dropped(TOPIC, 60).await?;
    let read = wait::until(
        "all transactions have ended",
        RECOVERY_TIMEOUT,
        async || {
            let read = read_committed(cluster.broker(1), TOPIC, 0).await?;
            Ok((read.last_stable_offset == read.high_watermark).then_some(read))
        },
    );
    ensure!(read.await?.values == committed);
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn concurrent_readers_share_each_download() -> Result<()> {
    let tiered = Tiered::start(1).await?;
    tiered.create(TOPIC, 1).await?;
    // Ten segments become one object of two chunks.
    tiered.store.set_down(true)?;
    tiered.write(TOPIC, 0..101).await?;
    tiered.store.set_down(false)?;
    tiered.wait_until_dropped(TOPIC, 100).await?;
    let broker = tiered.cluster.broker(1);
    try_join_all((0..8).map(|_| verify(broker, TOPIC, 0..101))).await?;
    let contents = tiered.store.contents().await?;
    let objects = contents.iter().filter(|(key, ..)| key.ends_with(".seg"));
    let chunks: u64 = objects.map(|(_, bytes, _)| bytes.div_ceil(8 << 20)).sum();
    ensure!(metric(broker, "remote_downloads_total").await? == chunks);
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_new_replica_copies_only_local_records() -> Result<()> {
    let tiered = Tiered::start(3).await?;
    tiered.create(TOPIC, 1).await?;
    tiered
        .set(TOPIC, &[("local.retention.bytes", "2000000")])
        .await?;
    tiered.write(TOPIC, 0..55).await?;
    tiered.wait_until_dropped(TOPIC, 30).await?;
    tiered.wait_for_offset(TOPIC, LATEST_TIERED, 49).await?;
    // Once the Raft log is purged, a new replica needs a snapshot.
    let leader = tiered.leader(TOPIC).await?;
    wait_for_metric(leader, "raft_log_bytes", |bytes| {
        bytes < RECORD_BYTES as u64
    })
    .await?;
    let first = leader.id;
    let (second, third) = (first % 3 + 1, (first + 1) % 3 + 1);
    for (target, expected) in [(second, 30), (third, 50)] {
        if target == third {
            let mut wire = Wire::connect(tiered.cluster.broker(third).kafka).await?;
            let change = [(
                "follower.fetch.last.tiered.offset.enable",
                SET,
                Some("true"),
            )];
            ensure!(alter(&mut wire, 4, "", &change).await?.0 == 0);
        }
        let targets = [(0, Some(vec![target]))];
        ensure!(reassign_topic(&tiered.cluster, target, TOPIC, &targets).await? == [0]);
        wait_for_reassignments(&tiered.cluster, target).await?;
        let broker = tiered.cluster.broker(target);
        verify(broker, TOPIC, 0..55).await?;
        let base = first_segment(broker, TOPIC)?;
        ensure!(base == Some(expected), "broker {target}: {base:?}");
        let log = broker.log()?;
        ensure!(log.contains(&format!("from={expected} to=55")), "{log}");
    }
    // The last replica continues the list of objects.
    tiered.write(TOPIC, 55..65).await?;
    tiered.wait_for_offset(TOPIC, LATEST_TIERED, 59).await
}
