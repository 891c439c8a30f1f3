//! A standby whose link misses one topic, and a cluster that a promotion has sealed.

use anyhow::{Result, ensure};
use serde_json::Value;
use tidelog_tests::{Cluster, wait};

use super::{STAGES, VERSION, active_options, fails, raise_and_kill, run};
use crate::RECOVERY_TIMEOUT;
use crate::amqp::same;
use crate::released::{Fixture, descriptions};

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_standby_of_version_8_continues_to_copy_and_fails_over() -> Result<()> {
    let fixture = Fixture::unpack(VERSION)?;
    // Without its source, the link reports only the lag and the missing topic that it has stored.
    let alone = Cluster::start_with(fixture.options("standby")?).await?;
    crate::released::steps::release_moved(&alone)?;
    descriptions::check(&alone, fixture.list("standby_descriptions")?).await?;
    let link: Value = run(&alone, "link describe everything --json")?.parse()?;
    ensure!(link["lag_seconds"].is_number(), "{link}");
    fails(&alone, "queue create new", "standby")?;
    drop(alone);

    let sites = [active_options(&fixture)?, fixture.options("standby")?];
    let [mut active, mut standby] = Cluster::start_linked(sites).await?;
    // The sites are upgraded one after the other.
    raise_and_kill(&mut standby, VERSION).await?;
    run(&standby, "topic delete clash")?;
    for stage in STAGES {
        run(&active, &format!("queue send {stage}-copied new"))?;
        run(&active, &format!("user remove {stage}-copied"))?;
    }
    wait::until("a complete copy", RECOVERY_TIMEOUT, async || {
        run(&standby, "link check everything").map(Some)
    })
    .await?;
    // The link remembers which users it has copied.
    let users = run(&standby, "user list")?;
    ensure!(
        users.contains("local") && !users.contains("copied"),
        "{users}"
    );

    active.broker_mut(1).kill()?;
    run(&standby, "link failover everything")?;
    same(run(&standby, "consume clash")?, "checkpoint\njournal\n")?;
    for stage in STAGES {
        let taken = run(&standby, &format!("queue take {stage}-copied -n 2"))?;
        same(taken, "waiting\nnew\n")?;
    }
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_version_8_sealed_stays_sealed_until_that_is_lifted() -> Result<()> {
    let fixture = Fixture::unpack(VERSION)?;
    let mut sealed = Cluster::start_with(fixture.options("sealed")?).await?;
    raise_and_kill(&mut sealed, VERSION).await?;
    fails(&sealed, "produce moved rejected", "sealed")?;
    fails(&sealed, "queue create new", "sealed")?;
    run(&sealed, "link failover move --lift-seal")?;
    run(&sealed, "produce moved new")?;
    run(&sealed, "queue create new")?;
    same(
        run(&sealed, "consume moved")?,
        "before the promotion\nnew\n",
    )
}
