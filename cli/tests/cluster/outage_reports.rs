//! The commands and the console's overview report the same sizes, lags and brokers, before and during
//! an outage.

use crate::RECOVERY_TIMEOUT;
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tidelog_tests::browser::Browser;
use tidelog_tests::{Cluster, ClusterOptions, dev, wait};

/// The standard output and the standard error of a command that asks broker 1.
fn run(cluster: &Cluster, command: &str) -> Result<(String, String)> {
    let line = format!("{command} --bootstrap {}", cluster.broker(1).kafka);
    let output = dev::run(&Vec::from_iter(line.split(' ')))?;
    let errors = String::from_utf8(output.stderr)?;
    ensure!(output.status.success(), "{command}: {errors}");
    Ok((String::from_utf8(output.stdout)?, errors))
}

fn objects(cluster: &Cluster, command: &str) -> Result<Vec<Value>> {
    let (lines, _) = run(cluster, &format!("{command} --json"))?;
    Ok(lines
        .lines()
        .map(serde_json::from_str)
        .collect::<Result<_, _>>()?)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn sizes_lags_and_dead_brokers_are_reported() -> Result<()> {
    let settings = [
        ("group.initial.rebalance.delay.ms", "0"),
        ("offsets.topic.num.partitions", "6"),
    ];
    let mut cluster = Cluster::start_with(ClusterOptions {
        settings: settings
            .map(|(name, value)| (name.into(), value.into()))
            .into(),
        ..ClusterOptions::default()
    })
    .await?;
    let (_, note) = run(&cluster, "topic create pair -r 2")?;
    ensure!(
        note.contains("unavailable after the loss of either broker"),
        "{note}"
    );
    run(&cluster, "topic delete pair")?;
    let (_, note) = run(&cluster, "topic create orders -p 4 -r 3")?;
    ensure!(!note.contains("two replicas"), "{note}");
    for partition in 0..4 {
        let value = "x".repeat(1000);
        run(
            &cluster,
            &format!("produce orders {value} -p {partition} --compression none"),
        )?;
    }
    wait::until("the size", RECOVERY_TIMEOUT, async || {
        for command in ["topic list orders", "topic describe orders"] {
            let bytes = objects(&cluster, command)?[0]["bytes"].as_i64();
            ensure!(
                (4000..5000).contains(&bytes.context("a size")?),
                "{bytes:?}"
            );
        }
        Ok(Some(()))
    })
    .await?;
    for unread in [3, 2] {
        run(&cluster, "consume orders --group billing -n 1")?;
        let lag = objects(&cluster, "group lag")?;
        ensure!(lag[0]["lag"] == unread, "{lag:?}");
    }

    let mut browser = Browser::new(cluster.broker(1).http);
    cluster.broker_mut(3).kill()?;
    wait::until("one broker down", RECOVERY_TIMEOUT, async || {
        let page = browser.get("/ui/").await?;
        page.has(&[
            "10 under-replicated partitions of 10 in all: orders-0",
            ">10 in all",
        ])?;
        let (status, _) = run(&cluster, "cluster status")?;
        ensure!(
            status.contains("under-replicated  10: orders-0"),
            "{status}"
        );
        let (list, _) = run(&cluster, "broker list")?;
        let states = list.lines().filter_map(|line| line.rsplit(' ').next());
        ensure!(states.eq(["STATE", "up", "up", "down"]), "{list}");
        ensure!(objects(&cluster, "broker list")?.len() == 2);
        ensure!(objects(&cluster, "broker list --all")?[2]["state"] == "down");
        Ok(Some(()))
    })
    .await?;

    cluster.broker_mut(2).kill()?;
    wait::until("two brokers down", RECOVERY_TIMEOUT, async || {
        let page = browser.get("/ui/").await?.text;
        let (_, banner) = page
            .split_once("notice bad\" role=\"status\">")
            .context("a banner")?;
        let (banner, _) = banner.split_once("</div>").context("its end")?;
        ensure!(
            banner.starts_with("<strong>Nothing can be written"),
            "{banner}"
        );
        ensure!(
            banner.contains("Restart") && banner.matches("<li>").count() == 2,
            "{banner}"
        );
        Ok(Some(()))
    })
    .await
}
