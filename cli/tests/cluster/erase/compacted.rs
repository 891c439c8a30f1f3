//! Compacted topics, whose replicas differ, and brokers that miss an erasure.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tidelog_client::Record;
use tidelog_tests::batch::Batch;
use tidelog_tests::read::fetch;
use tidelog_tests::txn::TxnProducer;
use tidelog_tests::wire::Wire;

use super::*;
use crate::cluster_check::findings;

/// Starts a cluster whose topic `people` is not compacted until a test lowers its lag.
async fn start() -> Result<Cluster> {
    let cluster = Cluster::start_with(options(3, &[("log.cleaner.backoff.ms", "100")])).await?;
    run(
        &cluster,
        "topic create people -p 1 -c cleanup.policy=compact -c min.compaction.lag.ms=1h",
    )?;
    Ok(cluster)
}

fn value(state: &str) -> String {
    json!({"state": state}).to_string()
}

async fn write(cluster: &Cluster, states: &[(&'static str, &str)]) -> Result<()> {
    let record =
        |&(key, state): &(&'static str, &str)| Record::new("people", value(state)).with_key(key);
    topic_copy::write(cluster, states.iter().map(record)).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn only_a_committed_value_takes_the_earlier_values_of_its_key_with_it() -> Result<()> {
    let cluster = start().await?;
    let states = [
        ("c7", "secret-older"),
        ("c8", "secret-older"),
        ("c1", "kept"),
        ("c7", "secret-latest"),
        ("c8", "secret-latest"),
        ("c8", "later"),
    ];
    write(&cluster, &states).await?;
    wait_until_stored(&cluster, "secret-latest").await?;
    let output = erase(&cluster, "people", "--where state=secret-latest", "secret-").await?;
    assert_has(
        &output,
        "2 records in 1 partition of people, and 2 earlier values",
    );

    let mut producer = TxnProducer::init(&cluster, "writer", 600_000, false).await?;
    let aborted = value("secret-aborted");
    let batch = Batch::keyed(&[(Some(b"c1"), aborted.as_bytes())]);
    assert_eq!(
        producer
            .produce_batch(&cluster, "people", 0, batch)
            .await?
            .0,
        0
    );
    assert_eq!(producer.end(&cluster, false).await?, 0);
    erase(
        &cluster,
        "people",
        "--where state=secret-aborted",
        "secret-",
    )
    .await?;
    assert_eq!(run(&cluster, "consume people --format %k,")?, "c1,c8,");

    let open = Batch::keyed(&[(Some(b"c2"), b"{}")]);
    assert_eq!(
        producer.produce_batch(&cluster, "people", 0, open).await?.0,
        0
    );
    write(&cluster, &[("c1", "secret-behind")]).await?;
    let line = "topic erase people --where state=secret-behind --execute";
    assert_fails(&cluster, line, "a transaction is open in partition 0")?;
    assert_eq!(producer.end(&cluster, true).await?, 0);
    run(&cluster, line)?;
    assert_eq!(run(&cluster, "consume people --format %k,")?, "c8,c2,");
    Ok(())
}

/// The batches that one broker serves from the start of `people`, as text. An error code serves none.
async fn served(broker: SocketAddr) -> Result<String> {
    let data = fetch(&mut Wire::connect(broker).await?, "people", 0, 0).await?;
    Ok(String::from_utf8_lossy(&data.records.unwrap_or_default()).into_owned())
}

/// Leaves broker 3 stopped with values that the others have compacted: it has both values of `c7`, and
/// only the older one of `c8`.
async fn compact_without_broker_3(cluster: &mut Cluster) -> Result<()> {
    let states = [
        ("c7", "secret-older"),
        ("c8", "secret-older"),
        ("c1", "kept-early"),
        ("c7", "secret-latest"),
    ];
    write(cluster, &states).await?;
    assert_rows(cluster, "people", &rows(cluster, "people").await?).await?;
    wait_until_stored(cluster, "secret-latest").await?;
    cluster.broker_mut(3).kill()?;
    write(cluster, &[("c8", "secret-latest"), ("c2", "kept-late")]).await?;
    run(
        cluster,
        "topic alter people -c min.compaction.lag.ms=0 -c max.compaction.lag.ms=100",
    )?;
    for broker in running(cluster) {
        wait::until("the compaction", RECOVERY_TIMEOUT, async || {
            let values = read_committed(broker, "people", 0).await?.values;
            ensure!(
                values.len() == 4 && !values.contains(&value("secret-older")),
                "{values:?}"
            );
            Ok(Some(()))
        })
        .await?;
    }
    // Otherwise the compaction of broker 3 could hide an incomplete erasure.
    run(
        cluster,
        "topic alter people -c max.compaction.lag.ms=2h -c min.compaction.lag.ms=1h",
    )?;
    ensure!(!files_with(cluster.broker(3), "secret-older")?.is_empty());
    Ok(())
}

/// Starts broker 3 alone and then the others, and fetches from broker 3 until the erasure is finished.
async fn return_alone(cluster: &mut Cluster) -> Result<()> {
    for id in [1, 2] {
        cluster.broker_mut(id).kill()?;
    }
    cluster.start_one(3)?;
    let (address, is_finished) = (cluster.broker(3).kafka, Arc::new(AtomicBool::new(false)));
    let first = wait::until("a response", RECOVERY_TIMEOUT, async || {
        served(address).await.map(Some)
    });
    assert_eq!(first.await?, "");
    ensure!(!files_with(cluster.broker(3), "secret-latest")?.is_empty());
    let watch = {
        let is_finished = is_finished.clone();
        async move {
            while !is_finished.load(Ordering::Relaxed) {
                let batches = served(address).await?;
                ensure!(
                    !batches.contains("secret-"),
                    "broker 3 has served {batches:?}"
                );
            }
            Ok(())
        }
    };
    let watch = tokio::spawn(watch);
    cluster.start_all().await?;
    run(cluster, "topic erase people --status --wait 60")?;
    assert_gone(cluster, "secret-")?;
    is_finished.store(true, Ordering::Relaxed);
    watch.await?
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn an_absent_broker_is_named_and_erases_its_older_values_before_it_serves() -> Result<()> {
    let mut cluster = start().await?;
    compact_without_broker_3(&mut cluster).await?;
    let expected = without(rows(&cluster, "people").await?, "secret-");
    let has_finding = |cluster: &Cluster| {
        anyhow::Ok(
            findings(cluster)?
                .iter()
                .any(|it| it["check"] == "erasures"),
        )
    };

    let line = "topic erase people --where state=secret-latest --execute --wait 1";
    assert_fails(&cluster, line, "broker 3 does not respond")?;
    wait_until_only(&cluster, "people", "broker 3").await?;
    assert_gone(&cluster, "secret-")?;
    assert_rows(&cluster, "people", &expected).await?;
    assert_fails(&cluster, line, "an earlier erasure is unfinished")?;
    ensure!(has_finding(&cluster)?);

    return_alone(&mut cluster).await?;
    assert_rows(&cluster, "people", &expected).await?;
    wait::until("the end of the finding", RECOVERY_TIMEOUT, async || {
        Ok((!has_finding(&cluster)?).then_some(()))
    })
    .await?;

    cluster.join(4).await?;
    run(&cluster, "topic move people --to 4,3,2 --wait 60")?;
    assert_rows(&cluster, "people", &expected).await?;
    ensure!(!files_with(cluster.broker(4), "kept-early")?.is_empty());
    assert_gone(&cluster, "secret-")
}
