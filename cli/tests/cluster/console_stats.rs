//! The console's overview and broker pages: the cluster state and the statistics of the last hour.

use super::RECOVERY_TIMEOUT;
use super::operator_commands::json;
use super::reassignment::start;
use anyhow::Result;
use tidelog_client::{Admin, ClientConfig, TopicPartition};
use tidelog_tests::browser::Browser;
use tidelog_tests::client_suite::ground::{create, write};
use tidelog_tests::wait;

/// Reloads a page until it contains all of `parts`.
pub(super) async fn wait_for_page(browser: &mut Browser, path: &str, parts: &[&str]) -> Result<()> {
    let what = format!("{parts:?} in {path}");
    wait::until(&what, RECOVERY_TIMEOUT, async || {
        browser.get(path).await?.has(parts).map(Some)
    })
    .await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_console_shows_cluster_state_and_starts_maintenance() -> Result<()> {
    let mut cluster = start().await?;
    let bootstrap = cluster.bootstrap();
    let mut browser = Browser::new(cluster.broker(1).http);
    browser
        .get("/ui/")
        .await?
        .has(&["tidelog topic create greetings"])?;
    create(&bootstrap, "orders", 6).await?;
    write(&bootstrap, "orders", 6, 0..600).await?;
    let admin = Admin::new(ClientConfig::new(&bootstrap)).await?;
    let offsets = (0..6).map(|partition| (TopicPartition::new("orders", partition), 0));
    admin
        .alter_group_offsets("billing", &offsets.collect())
        .await?;
    let healthy = "The cluster is healthy: every partition has a leader";
    wait_for_page(&mut browser, "/ui/", &[healthy]).await?;

    // A broker transfers its leaderships and gets them back.
    let page = browser.get("/ui/brokers/2").await?;
    page.has(&["before a restart or an upgrade. Broker 2 transfers its leadership"])?;
    let begun = browser.post("/ui/brokers/2/maintenance", "to=on").await?;
    begun.has(&["Broker 2 is transferring leadership.", "End maintenance"])?;
    let no_leaders = "It leads 0 partitions";
    wait_for_page(&mut browser, "/ui/brokers/2", &[no_leaders]).await?;
    let ended = browser.post("/ui/brokers/2/maintenance", "to=off").await?;
    ended.has(&["Broker 2 has left maintenance", "Start maintenance"])?;

    // Changes a setting of a broker other than the one that serves the console.
    let setting = "/ui/brokers/3/settings/message.max.bytes";
    let rejected = browser.post(setting, "value=much").await?;
    rejected.has(&["message.max.bytes must be", "value=\"much\""])?;
    let changed = browser.post(setting, "value=2MiB").await?;
    changed.has(&["message.max.bytes of broker 3 is now 2097152."])?;
    wait_for_page(
        &mut browser,
        "/ui/brokers/3/settings",
        &["message.max.bytes", "2 MiB"],
    )
    .await?;

    write(&bootstrap, "orders", 6, 600..660).await?;
    // The produced records and the lag appear once all brokers have sampled them.
    let stats = ["Busiest topics", "orders</a>", "billing</a>", "660"];
    wait_for_page(&mut browser, "/ui/", &stats).await?;
    // Each broker samples on its own schedule, so the figures above may all be from the other two.
    wait_for_page(&mut browser, "/ui/brokers/1", &["<svg", "Produce latency"]).await?;

    // A reassignment to an unreachable broker makes no progress until it is cancelled.
    cluster.join(4).await?;
    cluster.broker_mut(4).kill()?;
    wait_for_page(&mut browser, "/ui/", &["Broker 4 is unreachable", "3 of 4"]).await?;
    let unreachable = browser.get("/ui/brokers/4").await?;
    unreachable.has(&["The other brokers cannot reach this broker"])?;
    json(&bootstrap, &["topic", "move", "orders:0", "--to", "4,2,3"])?;
    let reassignments = browser.get("/ui/brokers/moves").await?;
    reassignments.has(&["1 partition being reassigned", ">1, 2, 3<", ">4, 2, 3<"])?;
    let form = "topic=orders&partition=0";
    let cancelled = browser.post("/ui/brokers/moves/cancel", form).await?;
    cancelled.has(&["Cancelled the reassignment of orders-0."])?;
    let nothing = "No reassignments are in progress";
    wait_for_page(&mut browser, "/ui/brokers/moves", &[nothing]).await
}
