//! A broker with a journal volume and the messaging features, and its backup.

use std::fs;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tidelog_client::Admin;
use tidelog_tests::client_suite::ground::client;
use tidelog_tests::{Cluster, ClusterOptions, wait};

use super::VERSION;
use crate::RECOVERY_TIMEOUT;
use crate::amqp::same;
use crate::lost_disk::start_failing;
use crate::mqtt::client::{Client as _, clean, subscriber};
use crate::redis::client::{column, connect};
use crate::released::steps::{raise_and_kill, run};
use crate::released::v7::STAGES;
use crate::released::{Fixture, check_configs, descriptions, tiering};

pub(super) fn options(fixture: &Fixture, directory: &str) -> Result<ClusterOptions> {
    Ok(ClusterOptions {
        listeners: &[
            "amqp.management.listeners",
            "mqtt.listeners",
            "redis.listeners",
        ],
        ..fixture.options(directory)?
    })
}

pub(super) fn active_options(fixture: &Fixture) -> Result<ClusterOptions> {
    let mut options = options(fixture, "active")?;
    let volume = format!("'{}'", fixture.directory("active-journal").display());
    let store = tiering::broker_settings(&fixture.directory("active-store"));
    options.settings.extend(store);
    options.settings.extend([
        ("journal.dir".into(), volume),
        ("broker.rack".into(), "'east'".into()),
    ]);
    Ok(options)
}

/// Checks the messages that the broker, its standby and its backup all have.
pub(super) async fn check_messages(cluster: &Cluster, fixture: &Fixture) -> Result<()> {
    let mut redis = connect(cluster, 1).await?;
    for stage in STAGES {
        let entries = redis.call(&format!("XRANGE {stage}-feed - +")).await?;
        same(
            &column(&entries, 0),
            fixture.value(&format!("streams.{stage}.kept"))?,
        )?;
        let mut reader = subscriber(cluster, 1, clean(""), &format!("state/{stage}"), 1).await?;
        same(reader.payloads(1).await?, ["later"])?;
        same(
            run(cluster, &format!("queue take {stage}-adopted"))?,
            "waiting\n",
        )?;
        // A dated idle time would have ended eight minutes after the release wrote it.
        same(run(cluster, &format!("queue take {stage}-idle"))?, "kept\n")?;
    }
    Ok(())
}

/// A redrive needs the stored signature, and a new dead letter needs the stored owner.
async fn check_dead_letters(cluster: &Cluster, stage: &str) -> Result<()> {
    run(cluster, &format!("queue redrive {stage}-owned --execute"))?;
    run(
        cluster,
        &format!("acl add --user {stage}-owner --topic {stage}-dead --all --deny"),
    )?;
    same(
        run(cluster, &format!("queue take {stage}-owned --reject"))?,
        "signed\n",
    )?;
    wait::until("a waiting dead letter", RECOVERY_TIMEOUT, async || {
        let queue = run(cluster, &format!("queue describe {stage}-owned"))?;
        ensure!(queue.contains(&format!("{stage}-owner")), "{queue}");
        Ok(Some(()))
    })
    .await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_features_of_version_9_continue_from_a_journal_volume() -> Result<()> {
    let fixture = Fixture::unpack(VERSION)?;
    let mut cluster = Cluster::start_with(active_options(&fixture)?).await?;
    let described = fixture.list("active_descriptions")?;
    descriptions::check(&cluster, described).await?;
    raise_and_kill(&mut cluster, VERSION).await?;
    descriptions::check(&cluster, described).await?;
    let admin = Admin::new(client(&cluster.bootstrap())).await?;
    let altered = fixture.value("configs.altered")?.as_array();
    check_configs(&admin, &json!({}), altered.context("a list")?).await?;
    check_messages(&cluster, &fixture).await?;
    for stage in STAGES {
        same(
            run(&cluster, &format!("consume {stage}-future"))?,
            "early\n",
        )?;
        check_dead_letters(&cluster, stage).await.context(stage)?;
    }

    // The release's volume is now an older copy.
    cluster.broker_mut(1).stop().await?;
    let (volume, released) = (
        fixture.directory("active-journal"),
        Fixture::unpack(VERSION)?,
    );
    fs::remove_dir_all(&volume)?;
    fs::rename(released.directory("active-journal"), volume)?;
    let logged = start_failing(&mut cluster, 1).await?;
    ensure!(logged.contains("holds an older copy"), "{logged}");
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_version_9_is_restored() -> Result<()> {
    let fixture = Fixture::unpack(VERSION)?;
    let mut empty = options(&fixture, "active")?;
    empty.data_dirs.clear();
    let cluster = Cluster::start_with(empty).await?;
    let backup = fixture.directory("backup");
    cluster.command(&["cluster", "restore", &backup.to_string_lossy()])?;
    check_messages(&cluster, &fixture).await
}
