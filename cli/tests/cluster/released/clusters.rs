//! The migration of three killed brokers whose metadata logs differ, as
//! `tests/released/makers/clusters.py` wrote them.

use std::fs::{self, File};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tidelog_tests::broker::http_get;
use tidelog_tests::txn::read_committed;
use tidelog_tests::{BrokerId, Cluster, wait};

use super::steps::{expect_first_level, run};
use super::{Fixture, peers, tiering};
use crate::RECOVERY_TIMEOUT;
use crate::amqp::same;
use crate::features::NEWEST;
use crate::lost_majority::force_recover;

const VERSIONS: [u32; 2] = [1, 7];
const ORDERS: [&str; 4] = ["checkpoint", "journal", "without 3", "new"];

struct Stopped {
    cluster: Cluster,
    _ports: File,
    _fixture: Fixture,
}

async fn stopped(version: u32) -> Result<Stopped> {
    let fixture = Fixture::unpack_named(&format!("{version}-cluster"))?;
    let ports = peers::reserve_peer_ports(&fixture)?;
    let mut options = peers::options(&fixture, &["broker-1", "broker-2", "broker-3"])?;
    if version > tiering::LAST_WITHOUT {
        let store = tiering::broker_settings(&fixture.directory("store"));
        options.settings.extend(store);
    }
    Ok(Stopped {
        cluster: Cluster::prepare(options).await?,
        _ports: ports,
        _fixture: fixture,
    })
}

/// The level that decides which binaries open the broker's data directory.
fn stored_level(cluster: &Cluster, id: BrokerId) -> Result<u32> {
    let identity = fs::read(cluster.broker(id).data_dir.join("broker.json"))?;
    let identity: Value = serde_json::from_slice(&identity)?;
    Ok(serde_json::from_value(identity["format_version"].clone())?)
}

async fn expect_migrating(cluster: &Cluster, id: BrokerId) -> Result<()> {
    wait::until("the status", RECOVERY_TIMEOUT, async || {
        let (code, text) = http_get(cluster.broker(id).http, "/readyz").await?;
        ensure!(code == 503 && text.contains("status: migrating"), "{text}");
        Ok(Some(()))
    })
    .await
}

fn jobs() -> String {
    String::from_iter((0..10).map(|n| format!("job {n}\n")))
}

async fn expect_whole(cluster: &Cluster, version: u32) -> Result<()> {
    expect_first_level(cluster, version).await?;
    peers::expect_values(cluster, "orders", &ORDERS).await?;
    same(run(cluster, "consume later")?, "without 3\n")?;
    if version > tiering::LAST_WITHOUT {
        same(run(cluster, "queue take jobs -n 10")?, jobs())?;
    }
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_majority_migrates_and_the_third_broker_follows() -> Result<()> {
    for (version, dead) in [(1, 1), (1, 3), (7, 1), (7, 2)] {
        let cluster = &mut stopped(version).await?;
        let cluster = &mut cluster.cluster;
        let running = Vec::from_iter((1..=3).filter(|id| *id != dead));
        for id in &running {
            cluster.start_one(*id)?;
        }
        for id in running {
            cluster.broker_mut(id).wait_ready(RECOVERY_TIMEOUT).await?;
        }
        run(cluster, "produce orders new")?;
        same(stored_level(cluster, dead)?, version)?;
        cluster.restart(dead).await?;
        let whole = expect_whole(cluster, version).await;
        whole.with_context(|| format!("version {version} without broker {dead}"))?;
    }
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_lone_survivor_waits_and_migrates_with_its_forced_recovery() -> Result<()> {
    for version in VERSIONS {
        let cluster = &mut stopped(version).await?;
        let cluster = &mut cluster.cluster;
        cluster.brokers.truncate(1);
        cluster.start_one(1)?;
        expect_migrating(cluster, 1).await?;
        force_recover(cluster, 1, "2,3", "--yes")?;
        cluster.broker_mut(1).kill()?;
        same(stored_level(cluster, 1)?, version)?;
        cluster.restart(1).await?;
        run(cluster, "produce orders new")?;
        cluster.join_through(2, 1).await?;
        expect_whole(cluster, version).await?;
    }
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_migration_survives_a_kill_at_each_step() -> Result<()> {
    fn has_logged(cluster: &Cluster, text: &str) -> bool {
        let mut logs = cluster.brokers.iter().map(|broker| broker.log());
        logs.any(|log| log.is_ok_and(|log| log.contains(text)))
    }
    let steps: [fn(&Cluster) -> bool; 4] = [
        |cluster| has_logged(cluster, "listens for clients"),
        |cluster| has_logged(cluster, "registered as broker"),
        |cluster| (1..=3).any(|id| stored_level(cluster, id).is_ok_and(|it| it == NEWEST)),
        |cluster| has_logged(cluster, "has opened its"),
    ];
    for version in VERSIONS {
        for (number, is_reached) in steps.into_iter().enumerate() {
            let cluster = &mut stopped(version).await?;
            let cluster = &mut cluster.cluster;
            (1..=3).try_for_each(|id| cluster.start_one(id))?;
            // The steps are milliseconds apart.
            let deadline = std::time::Instant::now() + RECOVERY_TIMEOUT;
            while !is_reached(cluster) {
                ensure!(std::time::Instant::now() < deadline, "step {number}");
                tokio::task::yield_now().await;
            }
            (cluster.brokers.iter()).try_for_each(|broker| broker.send_sigkill())?;
            (1..=3).try_for_each(|id| cluster.broker_mut(id).kill())?;
            cluster.start_all().await?;
            run(cluster, "produce orders new")?;
            let whole = expect_whole(cluster, version).await;
            whole.with_context(|| format!("version {version}, killed at step {number}"))?;
        }
    }
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_migration_keeps_the_messages_of_a_queue_and_the_outcome_of_a_transaction() -> Result<()>
{
    let cluster = &mut stopped(7).await?;
    let cluster = &mut cluster.cluster;
    cluster.start_all().await?;
    wait::until("the marker", RECOVERY_TIMEOUT, async || {
        let read = read_committed(cluster.broker(3), "recovered", 0).await?;
        same(read.values, ["plain", "cut"])?;
        same((read.last_stable_offset, read.high_watermark), (3, 3)).map(Some)
    })
    .await?;
    let depth = async |cluster: &Cluster, expected: u64| {
        wait::until("the depth", RECOVERY_TIMEOUT, async || {
            let queue: Value = run(cluster, "queue describe jobs --json")?.parse()?;
            same(queue["depth"].as_u64(), Some(expected)).map(Some)
        })
        .await
    };
    run(cluster, "queue alter jobs --config delivery.limit=9")?;
    run(cluster, "queue send jobs new")?;
    (1..=3).try_for_each(|id| cluster.broker_mut(id).kill())?;
    cluster.start_all().await?;
    depth(cluster, 11).await?;

    let bootstrap = cluster.bootstrap();
    let check =
        tidelog_tests::dev::run(&["cluster", "check", "--json", "--bootstrap", &bootstrap])?;
    let findings = String::from_utf8(check.stdout)?;
    let remedy = "queue alter QUEUE --delete-config former.policies";
    for part in ["version 8: jobs.", "max-length 3", remedy] {
        ensure!(findings.contains(part), "{findings}");
    }
    let remedy = remedy.replace("QUEUE", "jobs");
    ensure!(run(cluster, &remedy).is_err(), "the queue has messages");
    run(cluster, &format!("{remedy} --allow-data-loss"))?;
    depth(cluster, 3).await
}
