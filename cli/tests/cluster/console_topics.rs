//! The console's topic pages, from creating a topic to deleting it: their contents and actions.

use super::RECOVERY_LIMIT;
use super::operator_commands::json;
use anyhow::{Result, ensure};
use tidelog_client::GroupConfig;
use tidelog_tests::browser::Browser;
use tidelog_tests::client_suite::ground::{member, write};
use tidelog_tests::{Cluster, ClusterOptions, wait};

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_is_made_changed_and_deleted_in_the_browser() -> Result<()> {
    let cluster = Cluster::start_with(ClusterOptions {
        settings: vec![("group.initial.rebalance.delay.ms".into(), "0".into())],
        ..ClusterOptions::default()
    })
    .await?;
    let at = &cluster.bootstrap();
    let mut browser = Browser::new(cluster.broker(1).http);
    let none = browser.get("/ui/topics").await?;
    none.has(&["There is no topic yet", "New topic"])?;
    create(&mut browser).await?;

    // Three brokers lead the topic's partitions, so the page queries each of them.
    write(at, "orders", 3, 0..24).await?;
    let mut consumer = member(at, GroupConfig::new("billing")).await?;
    consumer.subscribe(["orders"]).await?;
    for _ in 0..24 {
        consumer.next_record().await?;
    }
    consumer.commit().await?;
    consumer.close().await?;
    write(at, "orders", 3, 24..30).await?;
    let listed = browser.get("/ui/topics?find=ORD").await?;
    listed.has(&[">orders</a>", "1 topic"])?;
    // Statistics that take too long to load are omitted.
    for (place, figure) in [("?find=ORD", 30), ("/orders/groups", 6)] {
        wait::until("statistics on the page", RECOVERY_LIMIT, async || {
            let page = browser.get(&format!("/ui/topics{place}")).await?;
            let cell = format!("<td class=\"number\">{figure}</td>");
            Ok(page.text.contains(&cell).then_some(()))
        })
        .await?;
    }
    let groups = browser.get("/ui/topics/orders/groups").await?;
    groups.has(&["/ui/groups/billing"])?;

    change_settings(&mut browser, at).await?;
    change_partitions(&mut browser).await?;

    let delete = "/ui/topics/orders/delete";
    let asked = browser.get(delete).await?;
    asked.has(&["20 records in 4 partitions", "billing"])?;
    let id = asked.text.split("name=\"id\" value=\"").nth(1);
    let id = id.and_then(|rest| rest.get(..32)).unwrap_or_default();
    let refused = browser.post(delete, &format!("name=order&id={id}")).await?;
    refused.has(&["Nothing was changed"])?;
    let other = "0".repeat(32);
    let refused = browser
        .post(delete, &format!("name=orders&id={other}"))
        .await?;
    refused.has(&["another topic"])?;
    let deleted = browser
        .post(delete, &format!("name=orders&id={id}"))
        .await?;
    deleted.has(&["Topic orders was deleted."])?;
    ensure!(browser.get(delete).await?.status == 404);
    Ok(())
}

async fn create(browser: &mut Browser) -> Result<()> {
    let new = "/ui/new/topic";
    let wrong = "name=orders&partitions=3&replicas=7&time=30d";
    let refused = browser.post(new, wrong).await?;
    refused.has(&["class=\"notice bad\"", "value=\"30d\"", "value=\"orders\""])?;
    let right = "name=orders&partitions=3&replicas=3&time=30d&cleanup=delete";
    let created = browser.post(new, right).await?;
    // The redirect leads to the new topic's messages.
    ensure!(
        created.place.starts_with("/ui/topics/orders?"),
        "{created:?}"
    );
    ensure!(
        created
            .text
            .contains("Topic orders was created with 3 partitions.")
    );
    let again = browser.post(new, right).await?;
    again.has(&["already exists"])
}

async fn change_settings(browser: &mut Browser, at: &str) -> Result<()> {
    let all = browser.get("/ui/topics/orders/settings").await?;
    all.has(&[
        "Records are deleted 30 days after they were written.",
        "age at which a segment goes",
        "min.insync.replicas",
    ])?;
    let changed = browser
        .get("/ui/topics/orders/settings?only=changed")
        .await?;
    changed.has(&["retention.ms"])?;
    ensure!(!changed.text.contains("min.insync.replicas"));

    let setting = "/ui/topics/orders/settings/retention.ms";
    let wrong = browser.get(&format!("{setting}?value=soon")).await?;
    wrong.has(&["retention.ms must be a number with a unit of time"])?;
    // All records are older than this retention.
    let asked = browser.get(&format!("{setting}?value=0")).await?;
    asked.has(&["30 records older than 0 ms will be deleted"])?;
    let refused = browser.post(setting, "value=0").await?;
    refused.has(&["Nothing was changed", "Name of the topic"])?;
    let set = browser.post(setting, "value=2w").await?;
    set.has(&["retention.ms is 14 days."])?;
    let described = json(at, &["topic", "describe", "orders"])?;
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
    let asked = browser.get(&format!("{setting}?reset=yes")).await?;
    asked.has(&["7 days (604800000)", "Take it back"])?;
    let reset = browser.post(setting, "reset=yes").await?;
    reset.has(&["retention.ms is 7 days."])?;
    let described = json(at, &["topic", "describe", "orders"])?;
    ensure!(value(&described[0]).is_none(), "{described:?}");
    Ok(())
}

async fn change_partitions(browser: &mut Browser) -> Result<()> {
    let partitions = "/ui/topics/orders/partitions";
    let more = &format!("{partitions}/more");
    let refused = browser.get(&format!("{more}?total=3")).await?;
    refused.has(&["There are 3 already"])?;
    let asked = browser.get(&format!("{more}?total=4")).await?;
    asked.has(&["orders gets 1 more: 4 partitions instead of 3."])?;
    let added = browser.post(more, "total=4").await?;
    added.has(&["orders has 4 partitions."])?;

    let records = &format!("{partitions}/delete-records");
    // The preview is not available until the new partition has a leader.
    wait::until("all partitions", RECOVERY_LIMIT, async || {
        let page = browser.get(&format!("{records}?before=1d")).await?;
        let said = "There is no record before that.";
        Ok(page.text.contains(said).then_some(()))
    })
    .await?;
    // Partition 0 has ten records.
    let asked = browser
        .get(&format!("{records}?before=latest&partition=0"))
        .await?;
    asked.has(&["10 records will be gone", "value=\"0:10\""])?;
    let refused = browser.post(records, "offsets=0:10&name=").await?;
    refused.has(&["Nothing was changed"])?;
    let deleted = browser.post(records, "offsets=0:10&name=orders").await?;
    deleted.has(&["1 partition of orders", "20 records"])
}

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
        wait::until(sort, RECOVERY_LIMIT, async || {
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
