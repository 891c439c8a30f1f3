//! The console's group and queue pages: their contents and actions.

use super::RECOVERY_LIMIT;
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
async fn a_group_is_set_back_once_its_members_have_stopped() -> Result<()> {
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

    let listed = browser.get("/ui/groups?find=BILL").await?;
    listed.has(&["billing", "Stable"])?;
    let listed = browser.get("/ui/groups?find=x").await?;
    listed.has(&["No group has"])?;
    let shown = browser.get("/ui/groups/billing").await?;
    shown.has(&[&topic, "<dt>Lag</dt><dd>6</dd>", "<time datetime="])?;

    let reset = "/ui/groups/billing/reset";
    let asked = browser.get(&format!("{reset}?to=earliest")).await?;
    asked.has(&["It has 1 member", "4 records read again"])?;
    ensure!(!asked.text.contains("name=\"plan\""), "{}", asked.text);
    let refused = browser.post(reset, &format!("plan={topic}+0+0")).await?;
    refused.has(&["has members. Stop them first."])?;

    consumer.close().await?;
    let asked = browser.get(&format!("{reset}?to=by&by=-3")).await?;
    asked.has(&["3 records read again", &format!("value=\"{topic} 0 1")])?;
    let plan = format!("plan={topic}+0+1%0D%0A");
    let changed = browser.post(reset, &plan).await?;
    changed.has(&["1 partition", "<dt>Lag</dt><dd>9</dd>"])?;

    let form = format!("topic={topic}");
    let forgotten = browser.post("/ui/groups/billing/forget", &form).await?;
    forgotten.has(&["Deleted the offsets of billing in 1 partition"])
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_come_back_from_their_page() -> Result<()> {
    let cluster = one_broker().await?;
    let at = &cluster.bootstrap();
    let mut browser = Browser::new(cluster.broker(1).http);
    let empty = browser.get("/ui/queues").await?;
    empty.has(&["There is no queue yet"])?;
    let open = "errors.deadletterqueue.group.enable=true";
    run(at, &["topic", "create", "jobs"])?;
    run(at, &["topic", "create", "dlq.jobs", "--config", open])?;
    let letters = "errors.deadletterqueue.topic.name=dlq.jobs";
    for setting in ["share.auto.offset.reset=earliest", letters] {
        run(at, &["group", "alter", "workers", "--set", setting])?;
    }
    for value in ["<b>one</b>", "two", "three"] {
        run(at, &["produce", "jobs", value])?;
    }
    for _ in 0..2 {
        let reject = ["queue", "take", "workers", "--topic", "jobs", "--reject"];
        run(at, &reject)?;
    }
    let path = "/ui/queues/workers/letters";
    wait::until("dead letters on the page", RECOVERY_LIMIT, async || {
        let page = browser.get(path).await?;
        let letters = page.text.matches("name=\"letter\"").count();
        Ok((letters == 2).then_some(()))
    })
    .await?;

    let back = &format!("{path}/back");
    let asked = browser.get(&format!("{back}?letter=0:1")).await?;
    asked.has(&["Redrive 1 record?", "value=\"0:1\""])?;
    let brought = browser.post(back, "letter=0:1").await?;
    brought.has(&["Redrove 1 record.", "jobs 0:0"])?;
    ensure!(!brought.text.contains("jobs 0:1"), "{}", brought.text);
    let next = browser.get("/ui/queues/workers/next").await?;
    next.has(&["jobs 0:1", "jobs 0:2"])?;
    ensure!(!next.text.contains("jobs 0:0"), "{}", next.text);
    let brought = browser.post(back, "all=yes").await?;
    brought.has(&["no dead letters to redrive"])?;
    let next = browser.get("/ui/queues/workers/next").await?;
    next.has(&["jobs 0:0", "&#60;b&#62;one&#60;/b&#62;"])?;
    let described = json(at, &["queue", "describe", "workers"])?;
    ensure!(described[0]["depth"] == 3, "{described:?}");

    let delete = "/ui/groups/workers/delete";
    let kept = browser.post(delete, "name=worker").await?;
    kept.has(&["Nothing is deleted"])?;
    let deleted = browser.post(delete, "name=workers").await?;
    deleted.has(&["is deleted", "There is no queue yet"])
}
