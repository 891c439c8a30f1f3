//! `tidelog cluster check`, and the same findings in the console.

use super::RECOVERY_TIMEOUT;
use super::console_stats::wait_for_page;
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tidelog_tests::browser::Browser;
use tidelog_tests::{Cluster, dev, wait};

/// The findings, without those about the disk of the machine that runs the test.
pub fn findings(cluster: &Cluster) -> Result<Vec<Value>> {
    let bootstrap = cluster.bootstrap();
    let check = [
        "cluster",
        "check",
        "--ignore",
        "disk,syncs",
        "--output",
        "json",
    ];
    let output = dev::run(&[&check[..], &["--bootstrap", &bootstrap]].concat())?;
    let lines = String::from_utf8(output.stdout)?;
    let findings = lines.lines().map(serde_json::from_str);
    let findings = findings.collect::<Result<Vec<Value>, _>>()?;
    let expected_code = i32::from(!findings.is_empty());
    ensure!(
        output.status.code() == Some(expected_code),
        "{:?}",
        output.status
    );
    Ok(findings)
}

/// Waits until the findings are those of `checks`.
async fn await_findings(cluster: &Cluster, checks: &[&str]) -> Result<Vec<Value>> {
    wait::until(
        &format!("the findings are {checks:?}"),
        RECOVERY_TIMEOUT,
        async || {
            let found = findings(cluster)?;
            ensure!(
                found.iter().map(|f| &f["check"]).eq(checks.iter()),
                "{found:?}"
            );
            Ok(Some(found))
        },
    )
    .await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn each_finding_names_the_remedy_that_removes_it() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let run = |cluster: &Cluster, line: &str| cluster.command(&line.split(' ').collect::<Vec<_>>());
    await_findings(&cluster, &[]).await?;

    run(
        &cluster,
        "topic create orders --partitions 2 --replication-factor 1",
    )?;
    run(&cluster, "cluster feature set group.version 0 --downgrade")?;
    let found = await_findings(&cluster, &["features", "replicas"]).await?;
    ensure!(found[1]["topics"] == json!(["orders"]), "{found:?}");
    let parts = [
        "Before production",
        "2 partitions would be lost",
        "Topics: orders.",
        "risks.md#one-failure-would-stop-writes",
    ];
    wait_for_page(&mut Browser::new(cluster.broker(1).http), "/ui/", &parts).await?;
    for finding in &found {
        let remedy = finding["remedy"].as_str().unwrap_or_default();
        let command = remedy.split('`').nth(1).unwrap_or_default();
        let command = command
            .replace("tidelog ", "")
            .replace("TOPIC...", "orders");
        run(&cluster, &command)?;
    }
    await_findings(&cluster, &[]).await?;

    cluster.broker_mut(3).kill()?;
    let found = await_findings(&cluster, &["quorum", "unchecked"]).await?;
    ensure!(
        found.iter().all(|found| found["brokers"] == json!([3])),
        "{found:?}"
    );

    // The metadata of a broker that waits for the other seeds lists no broker.
    for id in [1, 2] {
        cluster.broker_mut(id).kill()?;
    }
    std::fs::remove_dir_all(&cluster.broker(1).data_dir)?;
    cluster.start_one(1)?;
    let found = await_findings(&cluster, &["unchecked"]).await?;
    ensure!(found[0]["brokers"] == json!([2, 3]), "{found:?}");
    Ok(())
}
