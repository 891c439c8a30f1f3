//! The stored formats that `metadata.version` 10 added, as `tests/released/makers/v10/` wrote them.

use anyhow::{Result, ensure};
use tidelog_client::{Admin, TopicPartition};
use tidelog_tests::client_suite::ground::client;
use tidelog_tests::{Cluster, ClusterOptions, wait};

use super::steps::{raise_and_kill, run};
use super::v7::{self, STAGES};
use super::{Fixture, descriptions, peers};
use crate::RECOVERY_TIMEOUT;
use crate::amqp::same;
use crate::mqtt::client::{Client as _, clean, subscriber};
use crate::safe_defaults::replicas;

const VERSION: u32 = 10;
const PRODUCERS: usize = 100;

fn options(fixture: &Fixture, directory: &str) -> Result<ClusterOptions> {
    Ok(ClusterOptions {
        listeners: &["mqtt.listeners"],
        ..fixture.options(directory)?
    })
}

/// Checks the messages that the broker, its standby and its backup all have.
async fn check_messages(cluster: &Cluster) -> Result<()> {
    for stage in STAGES {
        let records = run(cluster, &format!("consume {stage}-producers"))?;
        same(records, "once\n".repeat(PRODUCERS))?;
        let mut reader = subscriber(cluster, 1, clean(""), &format!("state/{stage}"), 1).await?;
        same(reader.payloads(1).await?, ["expiring"])?;
        same(
            run(cluster, &format!("queue take {stage}-dead"))?,
            "moving\n",
        )?;
    }
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_features_of_version_10_continue_from_their_stored_state() -> Result<()> {
    let fixture = Fixture::unpack(VERSION)?;
    let mut cluster = Cluster::start_with(options(&fixture, "active")?).await?;
    let described = fixture.list("active_descriptions")?;
    descriptions::check(&cluster, described).await?;
    raise_and_kill(&mut cluster, VERSION).await?;
    descriptions::check(&cluster, described).await?;
    check_messages(&cluster).await?;
    let admin = Admin::new(client(&cluster.bootstrap())).await?;
    for stage in STAGES {
        let partition = TopicPartition::new(format!("{stage}-producers"), 0);
        same(admin.describe_producers(&partition).await?.len(), PRODUCERS)?;
        let target = format!("--dead-letter-queue {stage}-dead");
        run(&cluster, &format!("queue alter {stage}-waiting {target}"))?;
        wait::until("the waiting letter", RECOVERY_TIMEOUT, async || {
            same(
                run(&cluster, &format!("queue take {stage}-dead"))?,
                "waiting\n",
            )
            .map(Some)
        })
        .await?;
    }
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_standby_and_the_backup_of_version_10_have_the_messages() -> Result<()> {
    let fixture = Fixture::unpack(VERSION)?;
    let mut standby = Cluster::start_with(options(&fixture, "standby")?).await?;
    raise_and_kill(&mut standby, VERSION).await?;
    descriptions::check(&standby, fixture.list("standby_descriptions")?).await?;
    check_messages(&standby).await?;

    let mut empty = options(&fixture, "active")?;
    empty.data_dirs.clear();
    let cluster = Cluster::start_with(empty).await?;
    let backup = fixture.directory("backup");
    cluster.command(&["cluster", "restore", &backup.to_string_lossy()])?;
    check_messages(&cluster).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_version_10_displaced_returns() -> Result<()> {
    let fixture = Fixture::unpack(VERSION)?;
    let _ports = peers::reserve_peer_ports(&fixture)?;
    let mut options = peers::options(&fixture, &["drained-1", "drained-2", "drained-3"])?;
    options
        .settings
        .retain(|(name, _)| name != "balance.enable");
    options
        .settings
        .push(("balance.interval.ms".into(), "200".into()));
    let mut cluster = Cluster::start_with(options).await?;
    raise_and_kill(&mut cluster, VERSION).await?;
    run(&cluster, "broker decommission 3 --cancel")?;
    wait::until("the return", RECOVERY_TIMEOUT, async || {
        let found = replicas(&cluster.bootstrap(), "displaced")?;
        ensure!(found == [[3]], "{found:?}");
        Ok(Some(()))
    })
    .await?;
    same(run(&cluster, "consume displaced")?, "kept\n")
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_leases_of_version_10_keep_their_remaining_time() -> Result<()> {
    let fixture = Fixture::unpack(VERSION)?;
    let (mut cluster, services) = v7::open_directory(&fixture, v7::AHEAD).await?;
    raise_and_kill(&mut cluster, VERSION).await?;
    v7::check_leases(&cluster, &services, &fixture).await
}
