//! The console's overview and broker pages: the cluster state and the statistics of the last hour.

use super::RECOVERY_LIMIT;
use super::operator_commands::json;
use super::reassignment::start;
use anyhow::Result;
use tidelog_client::{Admin, ClientConfig, TopicPartition};
use tidelog_tests::browser::Browser;
use tidelog_tests::client_suite::ground::{create, write};
use tidelog_tests::wait;

/// Reloads a page until it contains all of `parts`.
async fn shows(browser: &mut Browser, place: &str, parts: &[&str]) -> Result<()> {
    let what = format!("{parts:?} in {place}");
    wait::until(&what, RECOVERY_LIMIT, async || {
        let page = browser.get(place).await?;
        Ok(parts
            .iter()
            .all(|part| page.text.contains(part))
            .then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn people_see_how_the_cluster_is_and_take_a_broker_out_of_duty() -> Result<()> {
    let mut cluster = start().await?;
    let at = cluster.bootstrap();
    let mut browser = Browser::new(cluster.broker(1).http);
    browser
        .get("/ui/")
        .await?
        .has(&["tidelog topic create greetings"])?;
    create(&at, "orders", 6).await?;
    write(&at, "orders", 6, 0..600).await?;
    let admin = Admin::new(ClientConfig::new(&at)).await?;
    let places = (0..6).map(|partition| (TopicPartition::new("orders", partition), 0));
    admin
        .alter_group_offsets("billing", &places.collect())
        .await?;
    let well = "The cluster is healthy: every partition has a leader";
    shows(&mut browser, "/ui/", &[well]).await?;

    // A broker transfers its leaderships and gets them back.
    let page = browser.get("/ui/brokers/2").await?;
    page.has(&["Before a restart or an upgrade: broker 2 hands over what it leads"])?;
    let begun = browser.post("/ui/brokers/2/maintenance", "to=on").await?;
    begun.has(&["Broker 2 hands over what it leads.", "End maintenance"])?;
    let handed_over = "It leads 0 partitions";
    shows(&mut browser, "/ui/brokers/2", &[handed_over]).await?;
    let ended = browser.post("/ui/brokers/2/maintenance", "to=off").await?;
    ended.has(&["Broker 2 may lead again", "Begin maintenance"])?;

    // Changes a setting of a broker other than the one that serves the console.
    let setting = "/ui/brokers/3/settings/message.max.bytes";
    let refused = browser.post(setting, "value=much").await?;
    refused.has(&["message.max.bytes must be", "value=\"much\""])?;
    let changed = browser.post(setting, "value=2MiB").await?;
    changed.has(&["message.max.bytes of broker 3 is 2097152."])?;
    shows(
        &mut browser,
        "/ui/brokers/3/settings",
        &["message.max.bytes", "2 MiB"],
    )
    .await?;

    write(&at, "orders", 6, 600..660).await?;
    // The produced records and the lag appear once all brokers have sampled them.
    let figures = ["Busiest topics", "orders</a>", "billing</a>", "660"];
    shows(&mut browser, "/ui/", &figures).await?;
    browser
        .get("/ui/brokers/1")
        .await?
        .has(&["<svg", "Produce latency"])?;

    // A reassignment to an unreachable broker makes no progress until it is cancelled.
    cluster.join(4).await?;
    cluster.broker_mut(4).kill()?;
    shows(&mut browser, "/ui/", &["Broker 4 is unreachable", "3 of 4"]).await?;
    let away = browser.get("/ui/brokers/4").await?;
    away.has(&["The others cannot speak to it"])?;
    json(&at, &["topic", "move", "orders:0", "--to", "4,2,3"])?;
    let moves = browser.get("/ui/brokers/moves").await?;
    moves.has(&["1 partition on the way", ">1, 2, 3<", ">4, 2, 3<"])?;
    let form = "topic=orders&partition=0";
    let cancelled = browser.post("/ui/brokers/moves/cancel", form).await?;
    cancelled.has(&["orders-0 goes back to where it was."])?;
    let nothing = "No partition is on its way";
    shows(&mut browser, "/ui/brokers/moves", &[nothing]).await
}
