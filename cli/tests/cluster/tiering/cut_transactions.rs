//! A recovery ends the transactions whose markers were never uploaded.

use serde_json::json;
use tidelog_tests::txn::{TxnProducer, read_committed};

use super::*;
use crate::lost_disk::take_disk;
use crate::lost_majority::recover_alone;

const TOPIC: &str = "events";
const PRODUCERS: [&str; 3] = ["whole", "aborted", "committed"];
const FEW_PARTITIONS: (&str, &str) = ("transaction.state.log.num.partitions", "1");
/// The end of the only object of [`write_cut_transactions`].
const END: i64 = 11;

/// Waits until no transaction is open, and a `read_committed` consumer gets exactly these values.
async fn wait_for_committed(broker: &Broker, expected: &[i64]) -> Result<()> {
    let expected: Vec<String> = expected.iter().map(|n| format!("record-{n}")).collect();
    wait::until("the committed records", RECOVERY_TIMEOUT, async || {
        let read = read_committed(broker, TOPIC, 0).await?;
        let found: Vec<&str> = read.values.iter().map(|value| value.trim_end()).collect();
        let (stable, end) = (read.last_stable_offset, read.high_watermark);
        ensure!(
            found == expected && stable == end,
            "{found:?}, stable up to {stable} of {end}"
        );
        Ok(Some(()))
    })
    .await
}

async fn write(cluster: &Cluster, producer: &mut TxnProducer, values: Range<i64>) -> Result<()> {
    for n in values {
        ensure!(
            producer
                .produce(cluster, TOPIC, 0, &[&value_of(n)])
                .await?
                .0
                == 0
        );
    }
    Ok(())
}

/// Uploads a whole transaction at offset 0, and the beginnings of an aborted one at 2 and of a
/// committed one at 6. Returns the producer ids of the last two.
async fn write_cut_transactions(tiered: &Tiered) -> Result<[i64; 2]> {
    let cluster = &tiered.cluster;
    let init =
        async |index: usize| TxnProducer::init(cluster, PRODUCERS[index], 600_000, false).await;
    let (mut whole, mut aborted, mut committed) = (init(0).await?, init(1).await?, init(2).await?);
    write(cluster, &mut whole, 0..1).await?;
    ensure!(whole.end(cluster, true).await? == 0);
    wait_for_committed(tiered.leader(TOPIC).await?, &[0]).await?;
    write(cluster, &mut aborted, 2..6).await?;
    write(cluster, &mut committed, 6..END + 2).await?;
    ensure!(aborted.end(cluster, false).await? == 0 && committed.end(cluster, true).await? == 0);
    tiered
        .wait_for_offset(TOPIC, LATEST_TIERED, END - 1)
        .await?;
    Ok([aborted.producer_id, committed.producer_id])
}

/// Lets the producers commit the values from `first`. A new cluster gives them the former ids.
async fn commit_one_each(cluster: &Cluster, first: i64) -> Result<()> {
    for (id, n) in PRODUCERS.into_iter().zip(first..) {
        let mut producer = TxnProducer::init(cluster, id, 600_000, false).await?;
        write(cluster, &mut producer, n..n + 1).await?;
        ensure!(producer.end(cluster, true).await? == 0);
    }
    Ok(())
}

/// The store of a cluster that was killed after [`write_cut_transactions`].
async fn abandoned_store() -> Result<(Store, [i64; 2])> {
    let old = Tiered::start_with(1, &[FEW_PARTITIONS]).await?;
    old.create(TOPIC, 1).await?;
    let producer_ids = write_cut_transactions(&old).await?;
    Ok((old.into_store(), producer_ids))
}

/// Starts a cluster with `options`, and another one that can mirror it.
async fn start_with_standby(options: ClusterOptions) -> Result<[Cluster; 2]> {
    let standby = ClusterOptions {
        brokers: 1,
        settings: vec![("offsets.topic.num.partitions".into(), "1".into())],
        ..ClusterOptions::default()
    };
    Cluster::start_linked([options, standby]).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn cut_transactions_are_aborted_for_consumers_mirrors_and_later_recoveries() -> Result<()> {
    let (store, [aborted, committed]) = abandoned_store().await?;
    let options = Tiered::options(&store, 1, &[FEW_PARTITIONS, SHORT_TAKEOVER_WAIT]);
    let [cluster, standby] = start_with_standby(options).await?;
    let mut tiered = Tiered { cluster, store };
    let report = json_of(&tiered.cluster, "topic recover events --take-over")?;
    let expected = json!([
        {"producer_id": aborted, "first_offset": 2, "was_committed": false, "is_committed": false},
        {"producer_id": committed, "first_offset": 6, "was_committed": true, "is_committed": false},
    ]);
    ensure!(
        report["partitions"][0]["cut_transactions"] == expected,
        "{report}"
    );
    ensure!(tiered.try_list_offset(TOPIC, -1).await? == (0, END + 2));
    tiered.cluster.broker_mut(1).kill()?;
    tiered.cluster.restart(1).await?;
    commit_one_each(&tiered.cluster, 100).await?;
    command(&standby, "link create standby --source c0 --topics events")?;
    for cluster in [&tiered.cluster, &standby] {
        wait_for_committed(cluster.broker(1), &[0, 100, 101, 102]).await?;
    }

    // The first object does not know that the committed transaction was aborted.
    let end = tiered.list_offset(TOPIC, -1).await?;
    tiered.set(TOPIC, &[("local.retention.ms", "1")]).await?;
    tiered
        .wait_for_offset(TOPIC, LATEST_TIERED, end - 1)
        .await?;
    drop(standby);
    let third = tiered.replace_cluster(1).await?;
    let report = json_of(&third.cluster, "topic recover events --read-only")?;
    ensure!(
        report["partitions"][0]["cut_transactions"] == json!([]),
        "{report}"
    );
    wait_for_committed(third.cluster.broker(1), &[0, 100, 101, 102]).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_forced_recovery_without_a_survivor_ends_cut_transactions() -> Result<()> {
    let mut tiered = Tiered::start_with(3, &[FEW_PARTITIONS]).await?;
    tiered.create(TOPIC, 2).await?;
    command(&tiered.cluster, "topic move events --to 2,3 --wait 60")?;
    write_cut_transactions(&tiered).await?;
    tiered.cluster.broker_mut(1).stop().await?;
    take_disk(&mut tiered.cluster, 2)?;
    take_disk(&mut tiered.cluster, 3)?;
    recover_alone(&mut tiered.cluster, 1, "2,3").await?;
    ensure!(tiered.list_offset(TOPIC, -1).await? == END + 2);
    wait_for_committed(tiered.cluster.broker(1), &[0]).await
}
