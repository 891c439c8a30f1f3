//! The settings of a queue and of its share group.

use super::Site;
use crate::RECOVERY_TIMEOUT;
use crate::amqp::same;
use crate::tool_requests::wait_for_group_config;
use anyhow::{Context, Result, ensure};
use tidelog_client::{ClientConfig, ShareConfig, ShareConsumer};
use tokio::time::timeout;

const LIMIT: &str = "share.delivery.count.limit";
const RENEWS: &str = "share.renew.acknowledge.enable";

pub async fn those_without_effect_are_refused_or_reported(site: &Site) -> Result<()> {
    site.run("topic create q; queue create q -c delivery.limit=2")?;
    for (line, remedy) in [
        (
            "group alter q -c errors.deadletterqueue.topic.name=dlq.q",
            "dead.letter.exchange",
        ),
        (
            "group alter q -c share.delivery.count.limit=2",
            "delivery.limit",
        ),
        (
            "group alter q -c share.auto.offset.reset=latest",
            "queue seek",
        ),
        (
            "queue alter q -c share.retry.backoff.ms=5",
            "use the queue setting retry.delay.ms",
        ),
        (
            "queue alter q -c retry.delay.max.ms=5",
            "needs retry.delay.ms",
        ),
        ("queue alter q -c retention.ms=5", "topic setting"),
        (
            "queue create r -c dead.letter.routing.key=q",
            "needs dead.letter.exchange",
        ),
    ] {
        site.fails(line, remedy)?;
    }
    site.run(&format!(
        "group alter q -c {LIMIT}=3 -c {RENEWS}=false; queue alter q -c delivery.limit=7"
    ))?;
    wait_for_group_config(&site.cluster, "q", LIMIT, "8").await?;
    let is_reported = async || {
        let findings = site.admin.check_cluster().await?;
        anyhow::Ok(findings.iter().any(|it| it.problem.contains(LIMIT)))
    };
    ensure!(is_reported().await?);

    let directory = tempfile::tempdir()?;
    let saved = directory.path().join("saved");
    let saved = saved.to_str().context("the path")?;
    site.cluster.command(&["cluster", "backup", saved])?;
    site.run(&format!("group alter q --delete-config {LIMIT} --delete-config {RENEWS}; queue delete q; topic delete q"))?;
    ensure!(!is_reported().await?);
    site.cluster.command(&["cluster", "restore", saved])?;
    site.prints(
        "produce q a; queue describe q",
        &format!("no effect     {LIMIT}=3"),
    )?;

    let client = ClientConfig::new(&site.cluster.bootstrap());
    let consumer = ShareConsumer::new(client, ShareConfig::new("q"), ["q"]).await?;
    let job = timeout(RECOVERY_TIMEOUT, consumer.next()).await??;
    ensure!(job.extend().await.is_err());
    Ok(job.ack().await?)
}

pub async fn a_declaration_keeps_progress_and_dead_letters(site: &Site) -> Result<()> {
    site.run(
        "topic create mails -p 1; produce mails a; produce mails b; produce mails c;
         topic create dlq.mails -p 1 -c errors.deadletterqueue.group.enable=true; queue create dlq.mails;
         group alter mailers -c share.auto.offset.reset=earliest -c errors.deadletterqueue.topic.name=dlq.mails;
         queue take mailers --topic mails --reject",
    )?;
    site.until_ready("dlq.mails", 1).await?;
    site.fails("queue create mailers", "has progress in topic mails")?;
    site.fails(
        "queue create mailers --topic mails",
        "dead.letter.routing.key=dlq.mails",
    )?;
    site.run("queue create mailers --topic mails -c dead.letter.exchange= -c dead.letter.routing.key=dlq.mails")?;
    same(site.run("queue take mailers --reject")?, "b\n")?;
    site.until_ready("dlq.mails", 2).await?;
    site.until_ready("mailers", 1).await?;
    site.prints("queue redrive mailers --execute", "2 redriven")?;
    same(site.run("queue take mailers -n 3")?, "a\nb\nc\n")?;
    // The originals were delivered again, so the topic's consumers see no copy.
    same(site.run("consume mails")?, "a\nb\nc\n")
}
