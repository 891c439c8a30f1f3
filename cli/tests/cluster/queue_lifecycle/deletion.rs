//! A queue's share group and progress are deleted with it.

use super::Site;
use crate::RECOVERY_TIMEOUT;
use crate::amqp::same;
use anyhow::{Result, ensure};
use std::time::Duration;
use tidelog_client::{ClientConfig, ShareConfig, ShareConsumer};
use tidelog_tests::{group, wait};
use tokio::time::timeout;

pub async fn a_worker_that_outlives_its_queue_repeats_no_job(site: &Site) -> Result<()> {
    site.run(
        "topic create live -p 1; produce live old; queue create live;
         group alter live -c share.auto.offset.reset=earliest",
    )?;
    let client = ClientConfig::new(&site.cluster.bootstrap());
    let consumer = ShareConsumer::new(client, ShareConfig::new("live"), ["live"]).await?;
    timeout(RECOVERY_TIMEOUT, consumer.next())
        .await??
        .ack()
        .await?;
    site.run("queue delete live")?;
    let job = wait::until("a new job", RECOVERY_TIMEOUT, async || {
        site.run("produce live new")?;
        Ok(timeout(Duration::from_millis(300), consumer.next())
            .await
            .ok())
    });
    ensure!(job.await??.offset > 0);
    Ok(())
}

pub async fn the_group_goes_although_its_coordinator_dies(site: &mut Site) -> Result<()> {
    site.run("topic create g -p 1; produce g 1; queue create g; queue take g")?;
    let coordinator = group::coordinator(&site.cluster, "g").await?.id;
    site.cluster.broker_mut(coordinator).kill()?;
    site.prints("queue delete g", "topic g keeps its records")?;
    wait::until("the deletion of the group", RECOVERY_TIMEOUT, async || {
        site.fails("queue describe g", "does not exist").map(Some)
    })
    .await?;
    same(site.run("queue create g; queue take g")?, "1\n")?;
    site.prints(
        "queue redrive work --dead-letter-topic audit -n 1 --execute",
        "1 redriven",
    )
}
