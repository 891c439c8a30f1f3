//! The console's group and queue pages: their contents and actions.

use super::RECOVERY_TIMEOUT;
use super::console_stats::wait_for_page;
use super::operator_commands::{json, run};
use anyhow::{Result, ensure};
use tidelog_client::GroupConfig;
use tidelog_tests::browser::Browser;
use tidelog_tests::client_suite::ground::{member, topic, write};
use tidelog_tests::{Cluster, ClusterOptions, wait};

async fn one_broker() -> Result<Cluster> {
    Cluster::start_with(ClusterOptions {
        brokers: 1,
        settings: vec![("group.initial.rebalance.delay.ms".into(), "0".into())],
        ..ClusterOptions::default()
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_are_reset_once_the_members_have_stopped() -> Result<()> {
    let cluster = one_broker().await?;
    let bootstrap = cluster.bootstrap();
    let mut browser = Browser::new(cluster.broker(1).http);
    let topic = topic(&bootstrap, "orders", 1).await?;
    write(&bootstrap, &topic, 1, 0..10).await?;
    let group = GroupConfig::new("billing").with_auto_commit(None);
    let mut consumer = member(&bootstrap, group).await?;
    consumer.subscribe([&*topic]).await?;
    for _ in 0..4 {
        consumer.next_record().await?;
    }
    consumer.commit().await?;

    // Statistics that take too long to load are omitted.
    wait_for_page(&mut browser, "/ui/groups?find=BILL", &["billing", "Stable"]).await?;
    let listed = browser.get("/ui/groups?find=x").await?;
    listed.has(&["No group has"])?;
    let billing = "/ui/groups/billing";
    let shown = [&*topic, "<dt>Lag</dt><dd>6</dd>", "<time datetime="];
    wait_for_page(&mut browser, billing, &shown).await?;

    let reset = "/ui/groups/billing/reset";
    let preview = browser.get(&format!("{reset}?to=earliest")).await?;
    preview.has(&["It has 1 member", "4 records will be read again"])?;
    ensure!(!preview.text.contains("name=\"plan\""), "{}", preview.text);
    let rejected = browser.post(reset, &format!("offsets={topic}+0+0")).await?;
    rejected.has(&["Nothing was changed"])?;

    consumer.close().await?;
    let preview = browser.get(&format!("{reset}?to=by&by=-3")).await?;
    preview.has(&[
        "3 records will be read again",
        &format!("value=\"{topic} 0 1"),
    ])?;
    let changed = browser.confirm(&preview, "").await?;
    changed.has(&["1 partition"])?;
    wait_for_page(&mut browser, billing, &["<dt>Lag</dt><dd>9</dd>"]).await?;

    let deleted = browser
        .change(&format!("{billing}/forget?topic={topic}"), "")
        .await?;
    deleted.has(&["Deleted the offsets of billing in 1 partition"])
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_are_redriven_from_their_page() -> Result<()> {
    let cluster = one_broker().await?;
    let bootstrap = &cluster.bootstrap();
    let mut browser = Browser::new(cluster.broker(1).http);
    let empty = browser.get("/ui/queues").await?;
    empty.has(&["There is no queue yet"])?;
    let enable_dlq = "errors.deadletterqueue.group.enable=true";
    run(bootstrap, &["topic", "create", "jobs"])?;
    run(
        bootstrap,
        &["topic", "create", "dlq.jobs", "--config", enable_dlq],
    )?;
    let dead_letters = "errors.deadletterqueue.topic.name=dlq.jobs";
    for setting in ["share.auto.offset.reset=earliest", dead_letters] {
        run(
            bootstrap,
            &["group", "alter", "workers", "--config", setting],
        )?;
    }
    for value in ["<b>one</b>", "two", "three"] {
        run(bootstrap, &["produce", "jobs", value])?;
    }
    for _ in 0..2 {
        let reject = ["queue", "take", "workers", "--topic", "jobs", "--reject"];
        run(bootstrap, &reject)?;
    }
    let path = "/ui/queues/workers/letters";
    wait::until("dead letters on the page", RECOVERY_TIMEOUT, async || {
        let page = browser.get(path).await?;
        let dead_letters = page.text.matches("name=\"letter\"").count();
        Ok((dead_letters == 2).then_some(()))
    })
    .await?;

    let redrive_path = &format!("{path}/back");
    let preview = browser.get(&format!("{redrive_path}?letter=0:1")).await?;
    preview.has(&["Redrive 1 record?", "value=\"0:1\""])?;
    let redriven = browser.confirm(&preview, "").await?;
    redriven.has(&["Redrove 1 record.", "jobs 0:0"])?;
    ensure!(!redriven.text.contains("jobs 0:1"), "{}", redriven.text);
    let next = browser.get("/ui/queues/workers/next").await?;
    next.has(&["jobs 0:1", "jobs 0:2"])?;
    ensure!(!next.text.contains("jobs 0:0"), "{}", next.text);
    let redriven = browser
        .change(&format!("{redrive_path}?all=yes"), "")
        .await?;
    redriven.has(&["no dead letters to redrive"])?;
    let next = browser.get("/ui/queues/workers/next").await?;
    next.has(&["jobs 0:0", "&#60;b&#62;one&#60;/b&#62;"])?;
    let described = json(bootstrap, &["queue", "describe", "workers"])?;
    ensure!(described[0]["depth"] == 3, "{described:?}");

    let delete = "/ui/groups/workers/delete";
    let kept = browser.change(delete, "name=worker").await?;
    kept.has(&["Nothing was changed"])?;
    let deleted = browser.change(delete, "name=workers").await?;
    deleted.has(&["Deleted queue workers.", "There is no queue yet"])
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn lists_of_queues_do_not_search_for_missing_share_groups() -> Result<()> {
    let cluster = one_broker().await?;
    cluster.command(&["queue", "create", "jobs"])?;
    cluster.command(&["queue", "send", "jobs", "a", "b"])?;
    let broker = cluster.broker(1);
    let before = broker.requests("DescribeGroups").await?;
    let mut browser = Browser::new(broker.http);
    wait_for_page(&mut browser, "/ui/queues", &["Waiting\">2<"]).await?;
    wait_for_page(&mut browser, "/ui/", &["/ui/queues/jobs"]).await?;
    let listed = cluster.command(&["queue", "list", "--json"])?;
    ensure!(listed.contains("\"waiting\":2"), "{listed}");
    ensure!(broker.requests("DescribeGroups").await? == before);

    // The counter does see a search.
    cluster.command(&["queue", "describe", "jobs"])?;
    ensure!(broker.requests("DescribeGroups").await? > before);
    Ok(())
}
