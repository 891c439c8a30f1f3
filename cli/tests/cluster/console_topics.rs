//! The console's topic pages, from creating a topic to deleting it: their contents and actions.

use super::RECOVERY_TIMEOUT;
use super::console_stats::wait_for_page;
use super::operator_commands::json;
use anyhow::{Result, ensure};
use tidelog_client::GroupConfig;
use tidelog_tests::browser::Browser;
use tidelog_tests::client_suite::ground::{member, write};
use tidelog_tests::{Cluster, ClusterOptions, wait};

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_topic_is_created_altered_and_deleted_in_the_browser() -> Result<()> {
    let cluster = Cluster::start_with(ClusterOptions {
        settings: vec![("group.initial.rebalance.delay.ms".into(), "0".into())],
        ..ClusterOptions::default()
    })
    .await?;
    let bootstrap = &cluster.bootstrap();
    let mut browser = Browser::new(cluster.broker(1).http);
    let none = browser.get("/ui/topics").await?;
    none.has(&["There is no topic yet", "New topic"])?;
    create(&mut browser).await?;

    // Three brokers lead the topic's partitions, so the page queries each of them.
    write(bootstrap, "orders", 3, 0..24).await?;
    let mut consumer = member(bootstrap, GroupConfig::new("billing")).await?;
    consumer.subscribe(["orders"]).await?;
    for _ in 0..24 {
        consumer.next_record().await?;
    }
    consumer.commit().await?;
    consumer.close().await?;
    write(bootstrap, "orders", 3, 24..30).await?;
    let listed = browser.get("/ui/topics?find=ORD").await?;
    listed.has(&[">orders</a>", "1 topic"])?;
    // Statistics that take too long to load are omitted.
    for (path, count) in [("?find=ORD", 30), ("/orders/groups", 6)] {
        wait::until("statistics on the page", RECOVERY_TIMEOUT, async || {
            let page = browser.get(&format!("/ui/topics{path}")).await?;
            let cell = format!("<td class=\"number\">{count}</td>");
            Ok(page.text.contains(&cell).then_some(()))
        })
        .await?;
    }
    let groups = "/ui/topics/orders/groups";
    wait_for_page(&mut browser, groups, &["/ui/groups/billing"]).await?;

    change_settings(&mut browser, bootstrap).await?;
    change_partitions(&mut browser).await?;

    let delete = "/ui/topics/orders/delete";
    let preview = browser.get(delete).await?;
    preview.has(&["which has up to 20 records", "billing"])?;
    let rejected = browser.confirm(&preview, "name=order").await?;
    rejected.has(&["Nothing was changed"])?;
    let rejected = browser.post(delete, "name=orders&plan=0").await?;
    rejected.has(&["orders was recreated"])?;
    let deleted = browser.confirm(&preview, "name=orders").await?;
    deleted.has(&["Deleted topic orders."])?;
    ensure!(browser.get(delete).await?.status == 404);
    Ok(())
}

async fn create(browser: &mut Browser) -> Result<()> {
    let new = "/ui/new/topic";
    let invalid = "name=orders&partitions=3&replicas=7&time=30d";
    let rejected = browser.post(new, invalid).await?;
    rejected.has(&["class=\"notice bad\"", "value=\"30d\"", "value=\"orders\""])?;
    let valid = "name=orders&partitions=3&replicas=3&time=30d&cleanup=delete";
    let created = browser.post(new, valid).await?;
    // The redirect leads to the new topic's messages.
    ensure!(
        created.path.starts_with("/ui/topics/orders?"),
        "{created:?}"
    );
    ensure!(
        created
            .text
            .contains("Created topic orders with 3 partitions.")
    );
    let again = browser.post(new, valid).await?;
    again.has(&["already exists"])
}

async fn change_settings(browser: &mut Browser, bootstrap: &str) -> Result<()> {
    let all = browser.get("/ui/topics/orders/settings").await?;
    all.has(&[
        "Records are deleted 30 days after they were written.",
        "age at which a segment is deleted",
        "min.insync.replicas",
    ])?;
    let changed = browser
        .get("/ui/topics/orders/settings?only=changed")
        .await?;
    changed.has(&["retention.ms"])?;
    ensure!(!changed.text.contains("min.insync.replicas"));

    let setting = "/ui/topics/orders/settings/retention.ms";
    let invalid = browser.get(&format!("{setting}?value=soon")).await?;
    invalid.has(&["retention.ms must be a number with a unit of time"])?;
    // All records are older than this retention.
    let preview = browser.get(&format!("{setting}?value=0")).await?;
    preview.has(&["30 records older than 0 ms will be deleted"])?;
    let rejected = browser.post(setting, "value=0").await?;
    rejected.has(&["Nothing was changed", "Type the topic name to confirm"])?;
    let set = browser.post(setting, "value=2w").await?;
    set.has(&["retention.ms is now 14 days."])?;
    let described = json(bootstrap, &["topic", "describe", "orders"])?;
    let value = |described: &serde_json::Value| {
        let configs = described["configs"].as_array().cloned().unwrap_or_default();
        let mut configs = configs.into_iter();
        configs
            .find(|config| config["name"] == "retention.ms")
            .map(|c| c["value"].clone())
    };
    ensure!(
        value(&described[0]) == Some("1209600000".into()),
        "{described:?}"
    );
    let preview = browser.get(&format!("{setting}?reset=yes")).await?;
    preview.has(&["7 days (604800000)", "Remove override"])?;
    let reset = browser.post(setting, "reset=yes").await?;
    reset.has(&["retention.ms is now 7 days."])?;
    let described = json(bootstrap, &["topic", "describe", "orders"])?;
    ensure!(value(&described[0]).is_none(), "{described:?}");
    Ok(())
}

async fn change_partitions(browser: &mut Browser) -> Result<()> {
    let partitions = "/ui/topics/orders/partitions";
    let more = &format!("{partitions}/more");
    let rejected = browser.get(&format!("{more}?total=3")).await?;
    rejected.has(&["Not possible"])?;
    let rejected = browser.get(&format!("{more}?total=50000")).await?;
    rejected.has(&["max.topic.partitions"])?;
    let preview = browser.get(&format!("{more}?total=4")).await?;
    preview.has(&["orders will have 4 partitions instead of 3"])?;
    let added = browser.post(more, "total=4").await?;
    added.has(&["orders now has 4 partitions."])?;

    let records = &format!("{partitions}/delete-records");
    // The preview is not available until the new partition has a leader.
    wait::until("all partitions", RECOVERY_TIMEOUT, async || {
        let page = browser.get(&format!("{records}?before=1d")).await?;
        let expected = "There are no records before that position.";
        Ok(page.text.contains(expected).then_some(()))
    })
    .await?;
    // Partition 0 has ten records.
    let preview = browser
        .get(&format!("{records}?before=latest&partition=0"))
        .await?;
    preview.has(&["10 records will be permanently deleted", "value=\"0:10\""])?;
    let rejected = browser.post(records, "offsets=0:10&name=").await?;
    rejected.has(&["Nothing was changed"])?;
    let form = format!("offsets=0:10&name=orders&plan={}", preview.field("plan")?);
    let deleted = browser.post(records, &form).await?;
    deleted.has(&["1 partition of orders"])?;
    wait_for_page(browser, partitions, &["20 records"]).await
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn topics_are_sorted_by_records_or_size_and_compacted_ones_are_marked() -> Result<()> {
    let cluster = Cluster::start_with(tidelog_tests::ClusterOptions {
        brokers: 1,
        ..Default::default()
    })
    .await?;
    let compact = "cleanup.policy=compact";
    cluster.command(&["topic", "create", "empty", "--config", compact])?;
    cluster.command(&["topic", "create", "large", "many"])?;
    cluster.command(&["produce", "large", &"x".repeat(5_000)])?;
    for value in ["a", "b"] {
        cluster.command(&["produce", "many", value])?;
    }
    let mut browser = Browser::new(cluster.broker(1).http);
    for (sort, expected) in [
        ("records", ["many", "large", "empty"]),
        ("size", ["large", "many", "empty"]),
    ] {
        wait::until(sort, RECOVERY_TIMEOUT, async || {
            let page = browser.get(&format!("/ui/topics?sort={sort}")).await?;
            page.has(&["empty</a> <span class=\"tag\">compacted"])?;
            ensure!(page.text.matches(">compacted<").count() == 1);
            let positions = expected.map(|name| page.text.find(&format!(">{name}</a>")));
            Ok((positions[0].is_some() && positions.is_sorted()).then_some(()))
        })
        .await?;
    }
    Ok(())
}
