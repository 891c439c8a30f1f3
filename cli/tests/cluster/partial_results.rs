//! The console and the CLI never present partial results as complete.

use super::RECOVERY_TIMEOUT;
use super::operator_commands::{json, run_failing};
use super::share_fetch::member::Member;
use anyhow::{Result, ensure};
use tidelog_client::{Admin, Assignor, GroupConfig, GroupProtocol, TopicPartition};
use tidelog_tests::broker::http_get;
use tidelog_tests::browser::Browser;
use tidelog_tests::client_suite::ground::{client, create, member, write};
use tidelog_tests::{Cluster, ClusterOptions, group, topics, wait};

async fn one_broker() -> Result<Cluster> {
    Cluster::start_with(ClusterOptions {
        brokers: 1,
        settings: vec![("group.initial.rebalance.delay.ms".into(), "0".into())],
        ..ClusterOptions::default()
    })
    .await
}

/// Reloads a page until it contains all `parts`, and returns its text.
async fn wait_for_page(cluster: &Cluster, path: &str, parts: &[&str]) -> Result<String> {
    let mut browser = Browser::new(cluster.broker(1).http);
    wait::until(path, RECOVERY_TIMEOUT, async || {
        let page = browser.get(path).await?;
        page.has(parts)?;
        Ok(Some(page.text))
    })
    .await
}

fn set_group_config(cluster: &Cluster, group: &str, setting: &str) -> Result<()> {
    let alter = ["group", "alter", group, "--config", setting];
    cluster.command(&alter).map(drop)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn lists_are_marked_incomplete_during_an_outage() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    topics::create(&cluster, "jobs", 1, 3).await?;
    cluster.command(&["produce", "jobs", "job"])?;
    set_group_config(&cluster, "workers", "share.auto.offset.reset=earliest")?;
    cluster.command(&["queue", "take", "workers", "--topic", "jobs"])?;
    cluster.broker_mut(2).kill()?;
    cluster.broker_mut(3).kill()?;

    for path in ["/ui/queues", "/ui/groups", "/ui/topics/jobs/groups"] {
        let page = wait_for_page(&cluster, path, &["This list is incomplete"]).await?;
        let claims_none = page.contains("There is no") || page.contains("No group has");
        ensure!(!claims_none, "{page}");
    }
    wait_for_page(&cluster, "/ui/jump?find=work", &["cannot be listed"]).await?;
    wait_for_page(&cluster, "/ui/", &["cover only 1 of 3 brokers"]).await?;
    let survivor = cluster.broker(1).kafka.to_string();
    for command in [["queue", "list"], ["group", "list"], ["group", "lag"]] {
        let error = run_failing(&survivor, &command)?;
        ensure!(error.contains("the output is incomplete"), "{error}");
    }
    wait::until("the cause", RECOVERY_TIMEOUT, async || {
        let error = run_failing(&survivor, &["group", "list"])?;
        Ok(error.contains("no majority").then_some(()))
    })
    .await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_lag_without_some_partitions_is_a_lower_bound() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let bootstrap = cluster.bootstrap();
    topics::create(&cluster, "orders", 3, 1).await?;
    write(&bootstrap, "orders", 3, 0..30).await?;
    let admin = Admin::new(client(&bootstrap)).await?;
    let offsets = (0..3).map(|index| (TopicPartition::new("orders", index), 0));
    let offsets = offsets.collect();
    admin.alter_group_offsets("billing", &offsets).await?;
    cluster.broker_mut(3).kill()?;

    for path in ["/ui/groups", "/ui/groups/billing"] {
        wait_for_page(&cluster, path, &["at least 20"]).await?;
    }
    let error = cluster.failing_command(&["group", "describe", "billing"])?;
    ensure!(error.contains("is not counted"), "{error}");
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn group_lag_matches_across_cli_console_and_metrics() -> Result<()> {
    let cluster = one_broker().await?;
    let bootstrap = cluster.bootstrap();
    create(&bootstrap, "orders", 4).await?;
    write(&bootstrap, "orders", 4, 0..600).await?;
    let admin = Admin::new(client(&bootstrap)).await?;
    let groups = [
        (
            "classic",
            GroupProtocol::Classic {
                assignors: vec![Assignor::Range],
            },
        ),
        ("modern", GroupProtocol::Consumer { assignor: None }),
    ];
    let mut members = Vec::new();
    for (name, protocol) in groups.clone() {
        let offsets = [(TopicPartition::new("orders", 0), 100)].into();
        admin.alter_group_offsets(name, &offsets).await?;
        let config = GroupConfig::new(name).with_protocol(protocol);
        let mut consumer = member(&bootstrap, config.with_auto_commit(None)).await?;
        consumer.subscribe(["orders"]).await?;
        consumer.next_record().await?;
        members.push(consumer);
    }
    for (name, _) in groups {
        let described = json(&bootstrap, &["group", "describe", name])?;
        ensure!(described[0]["lag"] == 500, "{described:?}");
        let page = format!("/ui/groups/{name}");
        wait_for_page(&cluster, &page, &["<dt>Lag</dt><dd>500</dd>"]).await?;
        let metric = format!("tidelog_consumer_group_lag{{group=\"{name}\"}} 500\n");
        wait::until(&metric, RECOVERY_TIMEOUT, async || {
            let (_, metrics) = http_get(cluster.broker(1).http, "/metrics").await?;
            Ok(metrics.contains(&metric).then_some(()))
        })
        .await?;
        let row = format!("{name}</a></td><td class=\"number\">500<");
        wait_for_page(&cluster, "/ui/", &[&row]).await?;
    }
    let page = wait_for_page(&cluster, "/ui/topics/orders/groups", &[">500<"]).await?;
    ensure!(page.matches(">500<").count() == 2, "{page}");
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_queue_shows_its_current_counts_and_its_backlog() -> Result<()> {
    let cluster = one_broker().await?;
    let bootstrap = cluster.bootstrap();
    create(&bootstrap, "jobs", 1).await?;
    write(&bootstrap, "jobs", 1, 0..14).await?;
    let enable = "errors.deadletterqueue.group.enable=true";
    cluster.command(&["topic", "create", "dlq.jobs", "--config", enable])?;
    set_group_config(&cluster, "workers", "share.auto.offset.reset=earliest")?;
    set_group_config(
        &cluster,
        "workers",
        "errors.deadletterqueue.topic.name=dlq.jobs",
    )?;
    let take = ["queue", "take", "workers", "--topic", "jobs"];
    cluster.command(&[&take[..], &["-n", "4", "--reject"]].concat())?;
    let page = "/ui/queues/workers";
    wait_for_page(&cluster, page, &["Dead letters written</dt><dd>4<"]).await?;
    cluster.command(&["queue", "redrive", "workers", "-n", "3", "--execute"])?;
    wait_for_page(&cluster, "/ui/", &["13 waiting records and no workers"]).await?;
    let idle = wait_for_page(&cluster, page, &["queue peek workers", "<svg"]).await?;
    ensure!(!idle.contains("queue take"), "{idle}");

    let broker = group::coordinator(&cluster, "workers").await?.kafka;
    let mut worker = Member::connect(broker, "jobs", "workers", "worker").await?;
    let mut request = worker.request(Vec::new());
    (request.max_records, request.share_acquire_mode) = (2, 1);
    worker.send(&request).await?;
    let counts = ["Waiting\">11<", "In flight\">2<", "Dead letters\">1<"];
    wait_for_page(&cluster, "/ui/queues", &counts).await?;
    Ok(())
}
