//! `cluster backup` and `cluster restore`, and other commands that read a file.

use super::*;
use serde_json::Value;
use std::fs;
use std::path::Path;
use tidelog_client::{ConfigResource, ConfigSource};

/// The settings that a topic has of its own.
async fn own_settings(cluster: &Cluster, topic: &str) -> Result<Vec<String>> {
    let resource = ConfigResource::Topic(topic.to_owned());
    let all = admin(cluster).await?.describe_configs(&resource).await?;
    let own = all
        .into_iter()
        .filter(|it| it.source == ConfigSource::Topic);
    Ok(own
        .map(|it| format!("{}={}", it.name, it.value.unwrap_or_default()))
        .collect())
}

/// Gives a backup the form that older builds wrote.
fn remove_inherited_values(backup: &Path) -> Result<()> {
    crate::backup::edit_manifest(backup, |manifest| {
        for topic in manifest["topics"].as_array_mut().into_iter().flatten() {
            topic.as_object_mut().and_then(|it| it.remove("inherited"));
        }
    })
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_restore_keeps_the_old_retention_or_refuses_records_that_would_expire() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let restore = format!("cluster restore {}", dir.path().display());
    let [source, mut target] = Cluster::start_linked([
        brokers(1, &[("log.retention.hours", "2160")]),
        brokers(3, &[]),
    ])
    .await?;
    run(&source, "topic create events jobs -p 1")?;
    run(&source, "queue create jobs")?;
    write_old_records(&source, "events").await?;
    run(&source, &format!("cluster backup {}", dir.path().display()))?;
    target.broker_mut(3).kill()?;
    wait_for_two_brokers(&target).await?;
    run(&target, &restore)?;
    assert_eq!(
        own_settings(&target, "events").await?,
        ["retention.ms=7776000000"]
    );
    // A limit of the topic's own would also delete unfinished jobs.
    assert_eq!(own_settings(&target, "jobs").await?, ["retention.ms=-1"]);

    // Where the defaults are the same, a topic keeps following them.
    run(&source, "topic delete events")?;
    let restore = format!("{restore} --topic events");
    run(&source, &restore)?;
    assert_eq!(own_settings(&source, "events").await?, [""; 0]);

    remove_inherited_values(dir.path())?;
    run(&source, "topic delete events")?;
    run(&source, &restore)?;
    run(&target, "topic delete events")?;
    for (options, expected) in [
        ("", "all records of these topics: events."),
        (" --dry-run", "all records of these topics: events."),
        (
            " --allow-partial --config segment.ms=1h",
            "--config TOPIC:retention.ms",
        ),
        (" --config evens:retention.ms=-1", "no topic \"evens\""),
        (
            " --config retention.ms=-1 --config retension.ms=-1",
            "retension.ms",
        ),
    ] {
        refuses(&target, &format!("{restore}{options}"), expected)?;
    }
    ensure!(!has_topic(&target, "events").await?);
    run(
        &target,
        &format!("{restore} --config events:retention.ms=60d --config retention.ms=1d"),
    )?;
    assert_eq!(
        own_settings(&target, "events").await?,
        ["retention.ms=5184000000"]
    );
    Ok(())
}

async fn wait_for_two_brokers(cluster: &Cluster) -> Result<()> {
    tidelog_tests::wait::until("two live brokers", crate::RECOVERY_TIMEOUT, async || {
        let described = admin(cluster).await?.describe_cluster().await?;
        Ok((described.brokers.len() == 2 && described.controller.is_some()).then_some(()))
    })
    .await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_refuses_records_that_would_expire() -> Result<()> {
    let store = tempfile::tempdir()?;
    let url = format!("'file://{}'", store.path().display());
    let tiered = [
        ("remote.storage.url", &*url),
        ("remote.log.storage.system.enable", "true"),
        ("remote.log.manager.task.interval.ms", "50"),
    ];
    let [source, target] =
        Cluster::start_linked([1, 1].map(|count| brokers(count, &tiered))).await?;
    // The source's next retention check is minutes away.
    run(
        &source,
        "topic create events -p 1 -c remote.storage.enable=true -c segment.ms=1",
    )?;
    write_old_records(&source, "events").await?;
    let recover = "topic recover events --read-only";
    let decided = format!("{recover} --config retention.ms=-1");
    tidelog_tests::wait::until("the upload", crate::RECOVERY_TIMEOUT, async || {
        run(&target, &format!("{decided} --dry-run")).map(Some)
    })
    .await?;
    refuses(&target, recover, "--config retention.ms=")?;
    ensure!(!has_topic(&target, "events").await?);
    run(&target, &decided).map(drop)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_hidden_topic_or_an_unenforced_acl_stops_a_copy() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let [backup, restore] =
        ["backup", "restore"].map(|verb| format!("cluster {verb} {}", dir.path().display()));
    let [source, target] =
        Cluster::start_linked([brokers(1, &AUTHORIZER), brokers(1, &[])]).await?;
    run(&source, "topic create orders payroll")?;
    run(&source, "acl add --user bob --topic payroll --read")?;
    for line in [&*backup, "export --only topic", "export pay* --only topic"] {
        refuses(&source, line, "lacks Describe on payroll")?;
    }
    run(&source, "export ord* --only topic")?;
    run(&source, &format!("{backup} --allow-partial"))?;

    refuses(
        &target,
        &format!("{restore} --allow-partial"),
        "--skip-acls",
    )?;
    refuses(&target, &format!("{restore} --topic orders"), "--skip-acls")?;
    refuses(
        &target,
        &format!("{restore} --skip-acls"),
        "--allow-partial",
    )?;
    ensure!(!has_topic(&target, "orders").await?);
    run(&target, &format!("{restore} --skip-acls --allow-partial"))?;
    ensure!(has_topic(&target, "orders").await?);
    Ok(())
}

#[cfg(feature = "rest")]
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_whole_restore_pauses_its_webhooks() -> Result<()> {
    use crate::rest::receiver::{Receiver, status};
    let (dir, receiver) = (
        tempfile::tempdir()?,
        Receiver::start(|_| status(200)).await?,
    );
    let targets = format!("'{}'", receiver.address);
    let settings = [("rest.enable", "true"), ("webhook.targets", &*targets)];
    let [source, paused, started] =
        Cluster::start_linked([1; 3].map(|count| brokers(count, &settings))).await?;
    run(&source, "topic create events")?;
    let rest = source.broker(1).http;
    run(
        &source,
        &format!(
            "webhook create hook --topic events --to {} --url http://{rest}",
            receiver.url
        ),
    )?;
    run(&source, &format!("cluster backup {}", dir.path().display()))?;
    for (target, options, expected) in [
        (&paused, " --dry-run", 1),
        (&paused, "", 1),
        (&started, " --start-forwarders", 0),
    ] {
        let report = run(
            target,
            &format!("cluster restore {} --json{options}", dir.path().display()),
        )?;
        let report: Value = serde_json::from_str(&report)?;
        assert_eq!(
            report["paused_forwarders"].as_array().map(Vec::len),
            Some(expected),
            "{options}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_line_of_a_file_of_offsets_changes_nothing() -> Result<()> {
    let (cluster, file) = (
        Cluster::start_with(brokers(1, &[])).await?,
        tempfile::NamedTempFile::new()?,
    );
    run(&cluster, "topic create orders")?;
    fs::write(&file, "orders,0,0\nodrers,0,0\n")?;
    let reset = format!(
        "group reset-offsets g --execute --to-file {}",
        file.path().display()
    );
    refuses(&cluster, &reset, "line 2")?;
    refuses(&cluster, &format!("{reset} --strict"), "line 2")?;
    let admin = admin(&cluster).await?;
    ensure!(admin.group_offsets("g").await?.is_empty());
    run(&cluster, &format!("{reset} --allow-partial"))?;
    ensure!(admin.group_offsets("g").await?.len() == 1);
    Ok(())
}
