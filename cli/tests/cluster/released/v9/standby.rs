//! A standby with a stored check, and later with a saved topic and a filled gap.

use anyhow::{Result, ensure};
use tidelog_tests::{Cluster, wait};

use super::VERSION;
use super::sites::{active_options, check_messages, options};
use crate::RECOVERY_TIMEOUT;
use crate::amqp::same;
use crate::released::steps::{raise_and_kill, run};
use crate::released::{Fixture, descriptions};

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_standby_of_version_9_continues_to_copy_and_fails_over() -> Result<()> {
    let fixture = Fixture::unpack(VERSION)?;
    let sites = [active_options(&fixture)?, options(&fixture, "standby")?];
    let [mut active, mut standby] = Cluster::start_linked(sites).await?;
    raise_and_kill(&mut standby, VERSION).await?;
    descriptions::check(&standby, fixture.list("standby_descriptions")?).await?;
    run(&active, "produce journal-pinned new")?;
    run(&standby, "link check everything --timeout 60s")?;
    active.broker_mut(1).kill()?;
    run(&standby, "link failover everything")?;
    same(run(&standby, "consume journal-pinned")?, "new\n")?;
    check_messages(&standby, &fixture).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_messages_that_a_standby_of_version_9_saved_return_after_a_failover() -> Result<()> {
    let fixture = Fixture::unpack(VERSION)?;
    let mut standby = Cluster::start_with(options(&fixture, "saving")?).await?;
    raise_and_kill(&mut standby, VERSION).await?;
    wait::until("the counted gap", RECOVERY_TIMEOUT, async || {
        let link = run(&standby, "link describe everything --json")?;
        ensure!(link.contains("\"skipped\":1"), "{link}");
        Ok(Some(()))
    })
    .await?;
    run(&standby, "link failover everything")?;
    wait::until("the saved message", RECOVERY_TIMEOUT, async || {
        Ok(run(&standby, "consume recreated")?
            .ends_with("copied\n")
            .then_some(()))
    })
    .await
}
