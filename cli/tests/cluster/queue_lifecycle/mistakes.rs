//! An ordinary mistake with a queue is reported, and loses no job.

use super::Site;
use crate::{RECOVERY_TIMEOUT, amqp};
use anyhow::{Result, ensure};
use tidelog_tests::browser::Browser;
use tidelog_tests::wait;

pub async fn dead_letters_wait_for_a_missing_target(site: &Site) -> Result<()> {
    site.run("queue create unpaid")?;
    site.warns(
        "queue create bills -c dead.letter.exchange=unpaid",
        "so dead letters wait",
    )?;
    site.run("queue send bills a b; queue take bills -n 2 --reject")?;
    let mut client = amqp::connect(&site.cluster, 1).await?;
    client
        .declare("lossy", &[("x-dead-letter-exchange", "nowhere")])
        .await?;
    let mut browser = Browser::new(site.cluster.broker(1).http);
    wait::until("the reports", RECOVERY_TIMEOUT, async || {
        let findings = site.admin.check_cluster().await?;
        for parts in [["wait,", "bills"], ["are discarded,", "lossy"]] {
            let is_reported = findings
                .iter()
                .any(|it| parts.iter().all(|part| it.problem.contains(part)));
            ensure!(is_reported, "{findings:?}");
        }
        let overview = browser.get("/ui/").await?;
        overview.has(&[
            "In queue bills, dead letters wait",
            "their target is missing",
        ])?;
        let list = browser.get("/ui/queues").await?;
        list.has(&["dead letters stuck", "dead-letter target missing"])?;
        Ok(Some(()))
    })
    .await?;
    site.fails("queue delete bills --dry-run", "2 dead letters that wait")?;
    site.run("queue alter bills --dead-letter-queue unpaid")?;
    site.until_ready("unpaid", 2).await?;
    let history = "rejected in bills at ";
    site.prints("consume unpaid --long", history)?;
    let page = browser
        .get("/ui/topics/unpaid/message?partition=0&offset=0")
        .await?;
    page.has(&[history, &format!("{} · ", site.cluster.broker(1).kafka)])?;
    site.warns("queue delete unpaid", "bills will lose the target")
}

pub async fn a_redrive_displaces_no_healthy_job(site: &Site) -> Result<()> {
    site.run(
        "queue create spill; queue create narrow --dead-letter-queue spill;
         queue send narrow a b c; queue take narrow -n 3 --reject",
    )?;
    site.until_ready("spill", 3).await?;
    site.run(
        "queue delete narrow; queue create narrow --dead-letter-queue spill -c max.length=3;
         queue send narrow x y",
    )?;
    site.until_ready("narrow", 2).await?;
    site.warns("queue redrive narrow", "space for 1 of 3")?;
    site.warns("queue redrive narrow", "from an earlier queue")?;
    site.fails("queue redrive narrow --execute", "length limit")?;
    site.until_ready("spill", 2).await?;
    site.prints("queue take narrow -n 3", "x\ny\na\n")
}
