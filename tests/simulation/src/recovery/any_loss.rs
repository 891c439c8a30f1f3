//! A cluster of any shape loses a majority of its voters or of a partition's replicas under load, and
//! the operator follows docs/runbooks/lost-majority.md. Survivors may lag, and may crash during the recovery.

use super::load::Load;
use crate::script::{Site, Testbed};
use crate::shape::{BROKERS_MAX, Shape};
use anyhow::{Result, ensure};
use std::sync::Arc;
use tidelog_proto_recovery::MetadataOutcome;
use tokio::time::sleep;

fn has_majority(members: &[i32], survivors: &[i32]) -> bool {
    2 * members.iter().filter(|b| survivors.contains(b)).count() > members.len()
}

pub async fn run(testbed: Arc<Testbed>) -> Result<()> {
    let mut random = testbed.random();
    let largest = if random.one_in(4) { BROKERS_MAX } else { 7 };
    let mut site = Site::new(testbed, Shape::draw(&mut random, 2..=largest));
    site.set("balance.enable", "false");
    site.form().await?;
    site.set("cluster.formation.enable", "false");
    let load = Load::create(&site).await?;
    site.start_all().await?;
    let voters = site.stable_voters().await?;
    let (lost, survivors) = loop {
        let mut lost = random.shuffled(site.brokers());
        let survivors = lost.split_off(1 + random.below(lost.len() - 1));
        let mut groups = load.partitions.iter().map(|p| &p.replicas).chain([&voters]);
        if groups.any(|members| !has_majority(members, &survivors)) {
            break (lost, survivors);
        }
    };
    println!("the voters are {voters:?}, and {lost:?} are lost");

    let losses = async {
        sleep(random.millis(100, 500)).await;
        for survivor in &survivors {
            load.expect_to_survive_on(&site, *survivor).await;
        }
        site.kill(&survivors[..random.below(2)]).await;
        for broker in &lost {
            sleep(random.millis(0, 300)).await;
            site.lose_disks(&[*broker]).await?;
        }
        Ok(())
    };
    load.during(&site, losses).await?;

    let (command, has_controller) = (site.force_recover(&lost), has_majority(&voters, &survivors));
    if has_controller {
        site.spawn_missing(&survivors).await;
        command.begin().await?;
    } else {
        site.kill(&survivors).await;
        for survivor in &survivors {
            command.order(*survivor).await?;
        }
        site.begin_history(&lost);
        site.spawn_missing(&survivors).await;
    }
    site.crash_some(if has_controller { 100 } else { 1_500 })
        .await?;
    site.start(&survivors).await?;
    let report = command.report().await?;
    ensure!(
        (report.metadata() == MetadataOutcome::Intact) == has_controller,
        "{report:?}"
    );
    let kept = load.check_report(&site, &report).await?;
    site.start_all().await?;
    site.await_healed().await?;
    load.check_replicas(&site, &kept).await
}
