//! A redrive returns exactly the failed jobs, and harms no other record.

use super::RECOVERY_TIMEOUT;
use super::operator_commands::json;
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tidelog_client::{Producer, ProducerConfig, Record};
use tidelog_tests::browser::Browser;
use tidelog_tests::client_suite::ground::client;
use tidelog_tests::{Cluster, ClusterOptions, wait};

const REDRIVE: [&str; 3] = ["queue", "redrive", "workers"];

/// One broker, with the queue `workers`, which copies its dead letters to `dlq.jobs`.
async fn start() -> Result<Cluster> {
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        settings: vec![("log.cleaner.backoff.ms".into(), "100".into())],
        ..ClusterOptions::default()
    })
    .await?;
    let enable = "errors.deadletterqueue.group.enable=true";
    cluster.command(&["topic", "create", "dlq.jobs", "--config", enable])?;
    for setting in [
        "share.auto.offset.reset=earliest",
        "errors.deadletterqueue.topic.name=dlq.jobs",
        "errors.deadletterqueue.copy.record.enable=true",
    ] {
        cluster.command(&["group", "alter", "workers", "--config", setting])?;
    }
    Ok(cluster)
}

fn job(value: &str) -> Record {
    Record::new("jobs", value.to_owned()).with_partition(0)
}

async fn produce(cluster: &Cluster, records: impl IntoIterator<Item = Record>) -> Result<()> {
    let producer = Producer::new(client(&cluster.bootstrap()), ProducerConfig::default()).await?;
    for record in records {
        producer.send(record).await?.await?;
    }
    Ok(producer.close().await?)
}

/// Takes `count` jobs from the queue.
fn take(cluster: &Cluster, count: usize, flags: &[&str]) -> Result<Vec<Value>> {
    let count = count.to_string();
    let take = ["queue", "take", "workers", "--topic", "jobs", "-n", &count];
    json(&cluster.bootstrap(), &[&take, flags].concat())
}

/// Rejects `count` jobs, and waits for their dead letters.
async fn reject(cluster: &Cluster, count: usize) -> Result<()> {
    let before = values(cluster, "dlq.jobs")?.len();
    ensure!(take(cluster, count, &["--reject"])?.len() == count);
    wait::until("the dead letters", RECOVERY_TIMEOUT, async || {
        Ok((values(cluster, "dlq.jobs")?.len() == before + count).then_some(()))
    })
    .await
}

fn values(cluster: &Cluster, topic: &str) -> Result<Vec<String>> {
    let printed = cluster.command(&["consume", topic])?;
    Ok(printed.lines().map(str::to_owned).collect())
}

/// Runs a redrive, and returns the counts of redelivered, copied and missing records.
fn redrive(cluster: &Cluster, flags: &[&str]) -> Result<[u64; 3]> {
    let rows = json(&cluster.bootstrap(), &[&REDRIVE, flags].concat())?;
    let sum = |field| rows.iter().filter_map(|row| row[field].as_u64()).sum();
    Ok(["redelivered", "copied", "deleted"].map(sum))
}

fn recreate(cluster: &Cluster) -> Result<()> {
    cluster.command(&["topic", "delete", "jobs"])?;
    cluster.command(&["topic", "create", "jobs"]).map(drop)
}

fn values_of(jobs: &[Value]) -> Vec<&str> {
    jobs.iter()
        .filter_map(|job| job["value"].as_str())
        .collect()
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_replaces_no_newer_record_in_a_compacted_topic() -> Result<()> {
    let cluster = start().await?;
    let mut create = vec!["topic", "create", "jobs"];
    for setting in [
        "cleanup.policy=compact",
        "segment.ms=100",
        "min.cleanable.dirty.ratio=0.01",
    ] {
        create.extend(["--config", setting]);
    }
    cluster.command(&create)?;
    produce(&cluster, [job("10").with_key("tea")]).await?;
    reject(&cluster, 1).await?;
    ensure!(redrive(&cluster, &[])? == [1, 0, 0]);
    produce(&cluster, [job("12").with_key("tea")]).await?;
    let has_old_price = || anyhow::Ok(values(&cluster, "jobs")?.iter().any(|v| v == "10"));
    wait::until("compaction", RECOVERY_TIMEOUT, async || {
        produce(&cluster, [job("filler").with_key("other")]).await?;
        Ok((!has_old_price()?).then_some(()))
    })
    .await?;

    ensure!(redrive(&cluster, &[])? == [0, 0, 0]);
    let error = cluster.failing_command(&[&REDRIVE[..], &["--execute"]].concat())?;
    ensure!(error.contains("topic jobs is compacted"), "{error}");
    let mut browser = Browser::new(cluster.broker(1).http);
    let path = "/ui/queues/workers/letters/back";
    let plan = browser.get(&format!("{path}?all=yes")).await?;
    plan.has(&["Nothing to redrive", "topic jobs is compacted"])?;
    let result = browser.confirm(&plan, "").await?;
    result.has(&["Skipped 1 dead letter."])?;
    ensure!(!has_old_price()?);

    // The skipped dead letter is still there.
    ensure!(redrive(&cluster, &["--force"])? == [0, 1, 0]);
    ensure!(redrive(&cluster, &["--force", "--execute"])? == [0, 1, 0]);
    ensure!(has_old_price()?);
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_failed_jobs_return_after_their_topic_is_recreated() -> Result<()> {
    let cluster = start().await?;
    cluster.command(&["topic", "create", "jobs"])?;
    produce(&cluster, ["a", "b", "c"].map(job)).await?;
    reject(&cluster, 3).await?;
    recreate(&cluster)?;
    // Offset 0 fails in both topics.
    produce(&cluster, ["d", "1", "2", "3", "4", "5"].map(job)).await?;
    reject(&cluster, 1).await?;
    ensure!(take(&cluster, 5, &[])?.len() == 5);

    ensure!(redrive(&cluster, &[])? == [1, 3, 0]);
    ensure!(redrive(&cluster, &["--execute"])? == [1, 3, 0]);
    let jobs = take(&cluster, 4, &[])?;
    ensure!(values_of(&jobs) == ["d", "a", "b", "c"], "{jobs:?}");
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_without_a_topic_id_are_compared_with_the_original() -> Result<()> {
    let cluster = start().await?;
    cluster.command(&["topic", "create", "jobs"])?;
    produce(&cluster, ["same", "other"].map(job)).await?;
    ensure!(take(&cluster, 2, &[])?.len() == 2);
    let dead_letters = [("0", "same"), ("1", "failed")].map(|(offset, value)| {
        Record::new("dlq.jobs", value)
            .with_header("__dlq.errors.topic", "jobs")
            .with_header("__dlq.errors.partition", "0")
            .with_header("__dlq.errors.offset", offset)
            .with_header("__dlq.errors.group", "workers")
    });
    produce(&cluster, dead_letters).await?;

    // No broker has signed them, so the copy may be forged.
    ensure!(redrive(&cluster, &[])? == [1, 0, 0]);
    ensure!(redrive(&cluster, &["--force", "--execute"])? == [1, 1, 0]);
    let jobs = take(&cluster, 2, &[])?;
    ensure!(values_of(&jobs) == ["same", "failed"], "{jobs:?}");
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_redriven_copy_has_the_headers_of_the_job() -> Result<()> {
    let cluster = start().await?;
    cluster.command(&["topic", "create", "jobs"])?;
    produce(&cluster, [job("to ann").with_header("type", "SendMail")]).await?;
    // The second time, the original is itself a copy.
    for end in ["1", "2"] {
        reject(&cluster, 1).await?;
        cluster.command(&["topic", "delete-records", "jobs", "--before", end])?;
        ensure!(redrive(&cluster, &["--execute"])? == [0, 1, 0]);
    }
    let jobs = take(&cluster, 1, &[])?;
    let expected = json!([
        {"key": "type", "value": "SendMail"},
        {"key": "__dlq.redrive.group", "value": "workers"},
    ]);
    ensure!(jobs[0]["headers"] == expected, "{jobs:?}");
    Ok(())
}
