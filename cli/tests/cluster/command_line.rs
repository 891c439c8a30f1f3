//! Tests `tidelog topic`, `produce`, `consume` and `cluster`, with text and JSON output.

use std::fs;
use std::process::Output;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tidelog_tests::{Cluster, dev, wait};

use super::RECOVERY_TIMEOUT;

/// Runs the binary against a cluster.
async fn run(bootstrap: &str, args: &str) -> Result<Output> {
    let args = format!("{args} --bootstrap {bootstrap}");
    tokio::task::spawn_blocking(move || dev::run(&args.split(' ').collect::<Vec<_>>())).await?
}

/// Runs a command that must succeed and returns its output.
async fn succeeds(bootstrap: &str, args: &str) -> Result<String> {
    let output = run(bootstrap, args).await?;
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    ensure!(output.status.success(), "{args}: {stderr}");
    Ok(String::from_utf8(output.stdout)?)
}

/// Runs a command with JSON output and parses one object per line.
async fn objects(bootstrap: &str, args: &str) -> Result<Vec<Value>> {
    let text = succeeds(bootstrap, &format!("{args} --output json")).await?;
    let lines = text.lines().map(serde_json::from_str);
    lines
        .collect::<Result<_, _>>()
        .with_context(|| format!("{args}: {text}"))
}

/// Repeats a command until its JSON output passes `check`. Changes go to the controller, and the
/// broker that a later command reads from may not have applied them yet.
async fn wait_for_objects(
    bootstrap: &str,
    args: &str,
    check: impl Fn(&[Value]) -> Result<()>,
) -> Result<()> {
    wait::until(args, RECOVERY_TIMEOUT, async || {
        let printed = objects(bootstrap, args).await?;
        check(&printed).with_context(|| format!("{printed:?}"))?;
        Ok(Some(()))
    })
    .await
}

/// Runs a command that must fail and returns its exit code and error output.
async fn fails(bootstrap: &str, args: &str) -> Result<(i32, String)> {
    let output = run(bootstrap, args).await?;
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    ensure!(!output.status.success(), "{args} succeeded: {stderr}");
    ensure!(
        output.stdout.is_empty(),
        "{args} failed but wrote to standard output"
    );
    Ok((output.status.code().context("an exit code")?, stderr))
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn topics_are_created_described_altered_and_deleted() -> Result<()> {
    let cluster = Cluster::start().await?;
    let bootstrap = cluster.bootstrap();
    succeeds(
        &bootstrap,
        "topic create orders --partitions 3 --config retention.ms=60000",
    )
    .await?;
    let checked = "topic create checked --partitions 2 --dry-run";
    succeeds(&bootstrap, checked).await?;
    wait_for_objects(&bootstrap, "topic list", |listed| {
        ensure!(listed.len() == 1);
        ensure!(listed[0]["name"] == "orders" && listed[0]["partitions"] == 3);
        ensure!(listed[0]["replication_factor"] == 3);
        Ok(())
    })
    .await?;

    succeeds(
        &bootstrap,
        "topic alter orders --partitions 4 --config segment.ms=1000",
    )
    .await?;
    succeeds(
        &bootstrap,
        "topic alter orders --delete-config retention.ms",
    )
    .await?;
    wait_for_objects(&bootstrap, "topic describe orders", |reported| {
        let partitions = reported[0]["partitions"].as_array().context("partitions")?;
        ensure!(partitions.len() == 4);
        ensure!(partitions.iter().all(|p| p["leader"].is_number()));
        let configs = reported[0]["configs"].as_array().context("configs")?;
        ensure!(configs.len() == 1 && configs[0]["name"] == "segment.ms");
        Ok(())
    })
    .await?;
    let text = succeeds(&bootstrap, "topic describe orders").await?;
    ensure!(text.contains("segment.ms"), "{text}");

    let (code, stderr) = fails(&bootstrap, "topic create orders").await?;
    ensure!(code == 1 && stderr.contains("already exists"), "{stderr}");
    let (_, stderr) = fails(&bootstrap, "topic create a/b").await?;
    ensure!(stderr.contains("invalid"), "{stderr}");
    let (_, stderr) = fails(&bootstrap, "topic create odd --config retention.mss=1").await?;
    ensure!(stderr.contains("did you mean retention.ms?"), "{stderr}");
    let (code, stderr) = fails(&bootstrap, "topic create none --partitions 0").await?;
    ensure!(
        code == 2 && stderr.contains("--partitions"),
        "{code}: {stderr}"
    );
    let (_, stderr) = fails(&bootstrap, "topic describe nothing").await?;
    ensure!(stderr.contains("tidelog topic create nothing"), "{stderr}");
    let (_, stderr) = fails("127.0.0.1:1", "topic list").await?;
    ensure!(
        stderr.contains("127.0.0.1:1") && stderr.contains("tidelog dev"),
        "{stderr}"
    );

    let (_, stderr) = fails(&bootstrap, "group reset-offsets new --to-file /dev/null").await?;
    ensure!(stderr.contains("/dev/null has no offsets"), "{stderr}");

    succeeds(&bootstrap, "topic delete orders").await?;
    wait_for_objects(&bootstrap, "topic list", |listed| {
        ensure!(listed.is_empty());
        Ok(())
    })
    .await
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn lines_round_trip_as_records() -> Result<()> {
    let cluster = Cluster::start().await?;
    let bootstrap = cluster.bootstrap();
    succeeds(&bootstrap, "topic create lines --partitions 2").await?;
    let file = tempfile::NamedTempFile::new()?;
    let lines: String = (0..1000)
        .map(|n| format!("k{}:value {n} ünï\n", n % 7))
        .collect();
    fs::write(file.path(), &lines)?;
    let path = file.path().display();
    for (codec, header) in [("zstd", "a=1"), ("none", "b=2")] {
        let produce = format!(
            "produce lines --file {path} --key-separator : --compression {codec} --header {header}"
        );
        let done = objects(&bootstrap, &produce).await?;
        ensure!(done[0]["records"] == 1000, "{done:?}");
    }
    let records = objects(&bootstrap, "consume lines --from-beginning").await?;
    ensure!(records.len() == 2000);
    let mut first: Vec<&Value> = records
        .iter()
        .filter(|r| r["headers"][0]["key"] == "a")
        .collect();
    ensure!(first.len() == 1000 && first[0]["headers"][0]["value"] == "1");
    let number =
        |r: &Value| -> Option<u32> { r["value"].as_str()?.split(' ').nth(1)?.parse().ok() };
    first.sort_by_key(|r| number(r));
    for (n, record) in (0..1000).zip(first) {
        ensure!(record["value"] == format!("value {n} ünï"), "{record}");
        ensure!(record["key"] == format!("k{}", n % 7), "{record}");
    }
    let some = succeeds(
        &bootstrap,
        "consume lines --partition 1 --offset -3 --max-records 2 --format %p|%k\\n",
    )
    .await?;
    ensure!(
        some.lines().count() == 2 && some.lines().all(|l| l.starts_with("1|k")),
        "{some}"
    );

    let (_, stderr) = fails(&bootstrap, "produce lines --file /no/such/file").await?;
    ensure!(stderr.contains("/no/such/file"), "{stderr}");
    let (code, _) = fails(&bootstrap, "produce lines --acks some").await?;
    ensure!(code == 2);
    let (_, stderr) = fails(&bootstrap, "consume nothing").await?;
    ensure!(stderr.contains("tidelog topic create nothing"), "{stderr}");
    let (_, stderr) = fails(&bootstrap, "consume lines --partition 0 --offset 999999").await?;
    ensure!(stderr.contains("beyond the end"), "{stderr}");
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_status_reports_a_dead_broker() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let bootstrap = cluster.bootstrap();
    succeeds(&bootstrap, "topic create watched --partitions 6").await?;
    wait_for_objects(&bootstrap, "cluster status", |status| {
        ensure!(status[0]["partitions"] == 6);
        let brokers = status[0]["brokers"].as_array().context("brokers")?;
        ensure!(
            brokers.iter().all(|b| b["leaders"] == 2),
            "leaders are uneven"
        );
        Ok(())
    })
    .await?;
    cluster.broker_mut(3).kill()?;
    wait::until(
        "the status reports the dead broker",
        RECOVERY_TIMEOUT,
        async || {
            let status = objects(&bootstrap, "cluster status").await?;
            let under_replicated = status[0]["partitions_under_replicated"].as_array();
            let leaderless = status[0]["partitions_without_leader"].as_array();
            let reported = under_replicated.is_some_and(|b| b.len() == 6)
                && leaderless.is_some_and(Vec::is_empty);
            Ok(reported.then_some(()))
        },
    )
    .await?;
    let text = succeeds(&bootstrap, "cluster status").await?;
    ensure!(text.contains("under-replicated"), "{text}");
    Ok(())
}
