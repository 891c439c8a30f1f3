//! A queue keeps the jobs that its user has not given up.

use super::Site;
use crate::amqp::{self, same};
use crate::amqp10::client::{Client, WIDE};
use anyhow::{Context as _, Result, ensure};
use tidelog_amqp10::codec::Item;
use tidelog_amqp10::codec::descriptor::{ACCEPTED, DISPOSITION, REJECTED, TRANSFER};
use tidelog_amqp10::message::Sections;
use tidelog_tests::browser::Browser;
use tidelog_tests::{ClusterOptions, topics};

const AMQP: &[&str] = &["amqp.listeners"];

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn failed_jobs_reach_a_default_queue_although_a_broker_dies() -> Result<()> {
    let mut site = Site::start(ClusterOptions::default()).await?;
    site.run(
        "queue create jobs -c delivery.limit=1; queue send jobs poison;
         queue take jobs --release",
    )?;
    let leader = topics::leader_of(&site.cluster, "jobs", 0).await?;
    site.cluster.broker_mut(leader).kill()?;
    site.until_counts("jobs", 1, 0).await?;
    site.run("queue take jobs --release; queue send jobs bad; queue take jobs --reject")?;
    site.until_counts("jobs.dlq", 2, 0).await?;
    site.cluster.restart(leader).await?;
    site.run("queue redrive jobs --execute")?;
    site.until_counts("jobs.dlq", 0, 0).await?;
    same(site.run("queue take jobs -n 2")?, "poison\nbad\n")?;

    site.run("queue delete jobs.dlq; queue send jobs again; queue take jobs --reject")?;
    site.run("queue delete jobs")?;
    same(site.run("queue take jobs.dlq")?, "again\n")
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn only_a_request_or_the_rules_of_rabbitmq_discard_a_message() -> Result<()> {
    let site = Site::single(AMQP, &[]).await?;
    site.run(
        "queue create lossy -c dead.letter.discard=true; queue send lossy a;
         queue take lossy --reject; queue create short -c max.length=1; queue send short a b;
         queue create brief --ttl 1ms; queue send brief a",
    )?;
    let mut rabbit = amqp::connect(&site.cluster, 1).await?;
    rabbit.declare("classic", &[]).await?;
    rabbit
        .declare("named", &[("x-dead-letter-exchange", "nowhere")])
        .await?;
    for queue in ["classic", "named"] {
        site.run(&format!(
            "queue send {queue} a; queue take {queue} --reject"
        ))?;
    }
    for (queue, ready) in [
        ("lossy", 0),
        ("short", 1),
        ("brief", 0),
        ("classic", 0),
        ("named", 0),
    ] {
        site.until_counts(queue, ready, 0).await?;
    }
    same(site.admin.list_queues().await?.len(), 5)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_a_jms_client_rejects_is_kept() -> Result<()> {
    let site = Site::single(AMQP, &[]).await?;
    let mut client = Client::connect(site.cluster.broker(1).listener(AMQP[0])?).await?;
    client.attach(0, false, "queue://jms");
    let message = Sections::default().encode();
    same(client.publish(0, &message).await?, Some(ACCEPTED))?;
    client.attach(1, true, "queue://jms");
    client.flow(WIDE, (1, 1), false);
    client.expect(TRANSFER).await?;
    let outcome = Item::composite(REJECTED, Vec::new());
    let fields = vec![true.into(), Item::U32(0), Item::Null, false.into(), outcome];
    client.send(DISPOSITION, fields, &[]);
    client.expect(DISPOSITION).await?;
    site.until_counts("jms.dlq", 1, 0).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn waiting_dead_letters_outlast_a_typo_a_purge_and_a_deletion() -> Result<()> {
    let site = Site::single(AMQP, &[]).await?;
    amqp::connect(&site.cluster, 1)
        .await?
        .declare("q", &[])
        .await?;
    site.run(
        "queue alter q --dead-letter-queue typo; queue send q a b c; queue take q -n 2 --reject",
    )?;
    site.until_counts("q", 1, 2).await?;
    same(
        site.run("queue purge q")?,
        "purged queue q; records removed: 1\n",
    )?;
    site.fails("queue delete q", "queue purge q --dead-letters")?;
    site.fails("queue delete q --if-unused", "wait for a missing target")?;
    site.fails("queue delete q --dry-run", "wait for a missing target")?;
    site.fails(
        "queue alter q --delete-config dead.letter.exchange",
        "--allow-data-loss",
    )?;
    let mut browser = Browser::new(site.cluster.broker(1).http);
    browser
        .get("/ui/queues/q/purge")
        .await?
        .has(&["keeps 2 dead letters", "Also discard the dead letters"])?;
    site.run("queue create failed; queue alter q --dead-letter-queue failed")?;
    site.until_counts("failed", 2, 0).await?;

    site.run("queue delete failed; queue send q d; queue take q --reject")?;
    site.until_counts("q", 0, 1).await?;
    site.run("queue purge q --dead-letters; queue delete q")
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_length_limit_below_the_backlog_needs_consent() -> Result<()> {
    let site = Site::single(&[], &[]).await?;
    site.run("queue create jobs; queue send jobs a b c; queue alter jobs -c max.length=3")?;
    for change in [
        "max.length=1",
        "max.length=1 --dry-run",
        "max.length.bytes=1",
    ] {
        site.fails(
            &format!("queue alter jobs -c {change}"),
            "--allow-data-loss",
        )?;
    }
    let mut browser = Browser::new(site.cluster.broker(1).http);
    browser
        .post("/ui/queues/jobs/settings/max.length", "value=1")
        .await?;
    let queue = site
        .admin
        .describe_queue("jobs")
        .await?
        .context("no queue")?;
    ensure!(queue.settings["max.length"] == "3", "{queue:?}");
    site.run("queue alter jobs -c max.length=1 --allow-data-loss")?;
    site.until_counts("jobs", 1, 0).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_backup_and_an_export_carry_the_choice_and_the_dead_letters() -> Result<()> {
    let (source, dir) = (Site::single(&[], &[]).await?, tempfile::tempdir()?);
    source.run(
        "queue create lossy -c dead.letter.discard=true; queue create jobs; queue send jobs a;
         queue take jobs --reject",
    )?;
    source.until_counts("jobs.dlq", 1, 0).await?;
    let (file, backup) = (dir.path().join("queues.toml"), dir.path().join("backup"));
    std::fs::write(&file, source.run("export --only queue")?)?;
    let (file, backup) = (file.display(), backup.display());
    source.run(&format!("apply {file} --check; cluster backup {backup}"))?;
    for (command, dead_letters) in [
        (format!("apply {file} --execute"), 1),
        (format!("cluster restore {backup}"), 2),
    ] {
        let copy = Site::single(&[], &[]).await?;
        copy.run(&command)?;
        copy.run("queue send jobs b; queue take jobs --reject; queue send lossy c; queue take lossy --reject")?;
        copy.until_counts("jobs.dlq", dead_letters, 0).await?;
        copy.until_counts("lossy", 0, 0).await?;
        same(copy.admin.list_queues().await?.len(), 3)?;
    }
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn an_export_has_the_settings_of_a_default_dead_letter_queue() -> Result<()> {
    let site = Site::single(&[], &[]).await?;
    site.run("queue create jobs; queue send jobs a; queue take jobs --reject")?;
    site.until_counts("jobs.dlq", 1, 0).await?;
    let exported = site.run("queue alter jobs.dlq --ttl 30d; export --only queue")?;
    ensure!(exported.contains("message.ttl.ms"), "{exported}");
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_description_names_the_queue_that_has_the_dead_letters() -> Result<()> {
    let site = Site::single(&[], &[]).await?;
    site.run(
        "topic create jobs.dlq; queue create jobs; queue send jobs a; queue take jobs --reject",
    )?;
    site.until_counts("jobs", 0, 0).await?;
    let described = site.run("queue describe jobs")?;
    let mut lines = described.lines();
    let target = lines.find_map(|line| line.strip_prefix("failures to"));
    let target = target.context("no target")?;
    same(site.run(&format!("queue peek {target}"))?, "a\n")
}
