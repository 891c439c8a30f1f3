//! Leaves one of the `faults` in place, and demands progress from running and from new `workloads`. The
//! healthy brokers must name the fault and nothing else, no read may be stale, and leaders and replicas
//! must not move without a reason.

mod faults;
mod workloads;

pub use faults::FAULTS;

use crate::run::Cluster as _;
use crate::script::{Site, Testbed, until};
use crate::shape::Shape;
use anyhow::{Context as _, Result, ensure};
use faults::{Blame, Extent, Fault, Kind};
use futures_util::future::try_join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::{Admin, NewTopic, RetryPolicy};
use tidelog_replication::{BrokerId, GroupId, Role};
use tokio::time::sleep;
use workloads::{Load, TOPIC, WORKLOADS};

/// A run mostly waits for timeouts, so it takes longer steps than the others.
pub const TICK: Duration = Duration::from_millis(10);
/// The longest stall that the guarantee permits, and the pause of a writer that a reader waits for.
const STALL_MAX: Duration = Duration::from_secs(15 + 1);
/// A step takes dozens of round trips, each of which a slow or lossy path lengthens.
const SLOW_STEP_MAX: Duration = Duration::from_secs(30);
/// The shortest time for which a fault stays.
const FAULT_TIME: Duration = Duration::from_secs(12);
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// A leader may be suspected, return as the preferred one, and then be found unfit.
const LEADER_CHANGES_MAX: usize = 3;

pub async fn run(testbed: Arc<Testbed>) -> Result<()> {
    let brokers = [3, 3, 3, 4, 5][testbed.random().below(5)];
    let mut site = Site::new(testbed, Shape::plain(brokers));
    site.set("peer.suspicion.timeout.ms", "2000");
    site.set("min.insync.replicas", "2");
    site.set("group.initial.rebalance.delay.ms", "0");
    site.form().await?;
    let controller = site.admin().await?.describe_cluster().await?.controller;
    let fault = Fault::draw(&site, controller.context("a controller")?);
    println!("{fault:?}");
    let topic = NewTopic {
        // A black hole shows only on a path that carries records.
        replication_factor: (fault.kind == Kind::BlackHole).then_some(brokers as i16),
        name: TOPIC.to_owned(),
        partitions: Some(brokers as i32),
        ..NewTopic::default()
    };
    site.create(&topic).await?;
    let mut bootstrap = site.brokers();
    bootstrap.rotate_left(fault.victim as usize - 1);
    let load = Load {
        site: &site,
        bootstrap,
        stall_max: if matches!(fault.kind, Kind::Delay | Kind::Loss) {
            SLOW_STEP_MAX
        } else {
            STALL_MAX
        },
        acknowledged: Default::default(),
        steps: Default::default(),
    };
    let running = try_join_all(WORKLOADS.map(|workload| load.run(workload, "running", u64::MAX)));
    tokio::select! {
        biased;
        stalled = running => stalled.map(drop),
        ended = Box::pin(endure(&load, &fault)) => ended,
    }
}

async fn endure(load: &Load<'_>, fault: &Fault) -> Result<()> {
    let site = load.site;
    await_steps(load).await;
    sleep(site.testbed.random().millis(0, 1_000)).await;
    let before = leaders(site);
    site.testbed.note("the fault begins");
    let expected = fault.blame(site.shape.brokers);
    let progress = async {
        let newcomers = async {
            sleep(site.testbed.random().millis(0, 10_000)).await;
            try_join_all(WORKLOADS.map(|workload| load.run(workload, "new", 1))).await
        };
        tokio::try_join!(fault.inject(site), newcomers, async {
            sleep(FAULT_TIME).await;
            Ok(())
        })?;
        for broker in site
            .brokers()
            .into_iter()
            .filter(|broker| *broker != fault.victim)
        {
            until("the status names the fault", async || {
                let found = blame(site, broker).await?;
                ensure!(
                    expected.as_ref().is_none_or(|expected| *expected == found),
                    "broker {broker} reports {found:?}"
                );
                Ok(())
            })
            .await?;
        }
        await_steps(load).await;
        anyhow::Ok(())
    };
    tokio::select! {
        biased;
        violation = watch(site, fault, before) => violation?,
        violation = watch_reads(load, fault.victim) => violation?,
        done = progress => done?,
    }
    site.testbed.note("the fault ends");
    fault.heal(site);
    // A lossy path stays on probation for longer than a run.
    if fault.kind != Kind::Loss {
        site.start_all().await?;
        site.await_healed().await?;
    }
    await_steps(load).await;
    until("every acknowledged record is stored once", async || {
        load.check_nothing_is_lost().await
    })
    .await
}

/// Waits until each running workload has completed another step.
async fn await_steps(load: &Load<'_>) {
    let before = *load.steps.lock();
    while load
        .steps
        .lock()
        .iter()
        .zip(before)
        .any(|(now, before)| *now == before)
    {
        sleep(TICK * 10).await;
    }
}

async fn watch_reads(load: &Load<'_>, victim: i32) -> Result<()> {
    loop {
        load.check_for_stale_reads(victim).await?;
        sleep(WATCH_INTERVAL / 2).await;
    }
}

/// Returns only if a healthy broker is blamed, or if leaders move too often.
async fn watch(
    site: &Site,
    fault: &Fault,
    mut last: BTreeMap<GroupId, (i32, BrokerId)>,
) -> Result<()> {
    let changes_max = if fault.keeps_leaders() {
        0
    } else {
        LEADER_CHANGES_MAX
    };
    let mut changes = BTreeMap::<GroupId, usize>::new();
    let healthy = site
        .brokers()
        .into_iter()
        .filter(|broker| *broker != fault.victim);
    for broker in healthy.cycle() {
        sleep(WATCH_INTERVAL).await;
        for (group, now) in leaders(site) {
            let last = last.entry(group).or_insert(now);
            let count = changes.entry(group).or_default();
            *count += usize::from(now > *last && now.1 != last.1);
            ensure!(
                *count <= changes_max,
                "the leader of {group:?} has changed {count} times, last from {last:?} to {now:?}"
            );
            *last = now.max(*last);
        }
        for found in blame(site, broker).await.unwrap_or_default() {
            // Only a broker that is down can be declared dead, and lose its replicas.
            let may_be_down = fault.extent == Extent::Broker || fault.restarts_victim();
            ensure!(
                fault.permits(&found) && (found.0 != "down" || may_be_down),
                "broker {broker} reports {found:?}"
            );
        }
    }
    unreachable!("the cycle has no end")
}

/// The newest epoch of each partition that has a leader, with that leader.
fn leaders(site: &Site) -> BTreeMap<GroupId, (i32, BrokerId)> {
    let mut all = Vec::new();
    for node in site.testbed.nodes().values() {
        for partition in node.partitions() {
            if let Role::Leader { epoch, .. } = partition.role() {
                all.push((partition.spec().group, (epoch, node.broker())));
            }
        }
    }
    all.sort_unstable();
    all.into_iter().collect()
}

/// What `tidelog cluster status` shows at `broker`.
async fn blame(site: &Site, broker: i32) -> Result<Vec<Blame>> {
    let admin = Admin::new(site.client(&[broker]).with_retry(RetryPolicy::never())).await?;
    let up = admin.describe_cluster().await?.brokers;
    let down = site
        .brokers()
        .into_iter()
        .filter(|id| up.iter().all(|broker| broker.id != *id));
    let findings = admin
        .check_recovery()
        .await?
        .into_iter()
        // This finding blames no broker.
        .filter(|found| found.check != tidelog_ops::reserve::TUNNEL_CHECK)
        .map(|found| (found.check, found.brokers));
    Ok(down
        .map(|id| ("down".to_owned(), vec![id]))
        .chain(findings)
        .collect())
}
