//! Deliveries, order, retries and dead letters.

use super::produce::TRACEPARENT;
use super::receiver::{Receiver, status};
use super::{Rest, column, run, text};
use crate::RECOVERY_TIMEOUT;
use anyhow::Result;
use serde_json::json;
use std::sync::atomic::{AtomicUsize, Ordering};
use tidelog_tests::broker::http_get;
use tidelog_tests::browser::Browser;
use tidelog_tests::cluster::free_port;
use tidelog_tests::{Cluster, topics, wait};

pub async fn records_become_cloud_events(cluster: &Cluster) -> Result<()> {
    topics::create(cluster, "shop.events", 1, 1).await?;
    let (rest, receiver) = (
        Rest::of(cluster, 1),
        Receiver::start(|_| status(200)).await?,
    );
    rest.produce("shop.events", json!([{"value": "earlier"}]))
        .await?;
    receiver
        .subscribe(&rest, "shop", "shop.events", json!({}))
        .await?;
    run(
        cluster,
        &format!(
            "produce shop.events 1 --key é --header ce_type=sold --header traceparent={TRACEPARENT}"
        ),
    )?;
    let whole = json!({"specversion": "1.0", "id": "a", "source": "b", "type": "c"});
    run(
        cluster,
        &format!(
            "produce shop.events {whole} --key é --header content-type=application/cloudevents+json"
        ),
    )?;
    let requests = receiver.answered(200, 2).await?;
    assert_eq!(column(&requests, "body"), json!([1, whole]));
    assert_eq!(column(&requests, "ce-type"), json!(["sold", null]));
    assert_eq!(requests[0]["ce-partitionkey"], "%C3%A9");
    assert_eq!(requests[0]["traceparent"], TRACEPARENT);
    assert!(!text(&requests[0]["webhook-id"])?.contains('.'));

    run(cluster, "queue seek webhook.shop --to earliest")?;
    assert!(
        receiver
            .answered(200, 5)
            .await?
            .iter()
            .any(|request| request["body"] == "earlier")
    );
    for (name, topic, settings, code) in [
        ("shop", "shop.events", json!({}), 409),
        ("a.b", "shop.events", json!({}), 422),
        ("other", "missing", json!({}), 40401),
        ("other", "shop.events", json!({"batch": 5}), 422),
        ("other", "shop.events", json!({"secret": "short"}), 422),
    ] {
        rest.fails(
            "POST /webhooks",
            receiver.definition(name, topic, settings),
            code,
        )
        .await?;
    }
    let unlisted = json!({"url": receiver.url.replace("127.0.0.1", "localhost")});
    rest.fails("POST /webhooks/shop", unlisted, 422).await
}

pub async fn failing_receivers_delay_nobody_else(cluster: &Cluster) -> Result<()> {
    topics::create(cluster, "shared", 1, 1).await?;
    let rest = Rest::of(cluster, 1);
    let (quick, dead) = (
        Receiver::start(|_| status(200)).await?,
        Receiver::start(|_| status(200)).await?,
    );
    let (slow, gone) = (
        Receiver::start(|_| None).await?,
        Receiver::start(|_| status(410)).await?,
    );
    for (name, receiver) in [
        ("slow", &slow),
        ("dead", &dead),
        ("gone", &gone),
        ("quick", &quick),
    ] {
        receiver.subscribe(&rest, name, "shared", json!({})).await?;
    }
    // A socket that is bound but does not listen refuses connections.
    let closed = tokio::net::TcpSocket::new_v4()?;
    closed.bind(([127, 0, 0, 1], free_port()?).into())?;
    rest.post(
        "/webhooks/dead",
        json!({"url": format!("http://{}", closed.local_addr()?)}),
    )
    .await?;
    rest.produce(
        "shared",
        (0..60)
            .map(|n| json!({"key": n % 20, "value": n}))
            .collect(),
    )
    .await?;
    quick.answered(200, 60).await?;
    // The quick receiver has everything before the first request to the slow one has timed out.
    assert!(rest.get("/webhooks/slow").await?["last_failure"].is_null());
    rest.until("/webhooks/gone", "/state", json!("paused"))
        .await?;
    wait::until("a refused connection", RECOVERY_TIMEOUT, async || {
        let described = rest.get("/webhooks/dead").await?;
        let reason = text(&described["last_failure"]["reason"])?;
        Ok(reason.contains("refused").then_some(()))
    })
    .await?;
    rest.until("/webhooks/slow", "/health", json!("slow"))
        .await?;
    assert_eq!(rest.get("/webhooks/quick").await?["health"], "ok");
    slow.set(|_| status(200));
    gone.set(|_| status(200));
    rest.post("/webhooks/gone/resume", "").await?;
    rest.post("/webhooks/dead", json!({"url": dead.url}))
        .await?;
    for receiver in [quick, slow, dead, gone] {
        super::failover::expect_in_order(&receiver, 60, 20).await?;
    }
    Ok(())
}

pub async fn a_failing_record_holds_back_its_key_or_partition(cluster: &Cluster) -> Result<()> {
    topics::create(cluster, "held", 1, 1).await?;
    let rest = Rest::of(cluster, 1);
    rest.produce(
        "held",
        (0..3).map(|n| json!({"key": n / 2, "value": n})).collect(),
    )
    .await?;
    for (order, passing, expected) in [("key", 1, [2, 0, 1]), ("partition", 0, [0, 1, 2])] {
        let receiver = Receiver::start(|r| status(if r["body"] == 0 { 500 } else { 200 })).await?;
        let settings =
            json!({"order": order, "from": "earliest", "on_failure": "wait", "max_attempts": 1});
        receiver.subscribe(&rest, order, "held", settings).await?;
        let failed = receiver.answered(500, 3).await?;
        assert_eq!(failed[0]["webhook-id"], failed[2]["webhook-id"]);
        receiver.answered(200, passing).await?;
        receiver.set(|_| status(200));
        assert_eq!(
            column(&receiver.answered(200, 3).await?, "body"),
            json!(expected)
        );
    }
    Ok(())
}

pub async fn a_success_in_another_partition_ends_a_failure(cluster: &Cluster) -> Result<()> {
    topics::create(cluster, "recovered", 2, 1).await?;
    let rest = Rest::of(cluster, 1);
    let receiver = Receiver::start(|r| status(if r["body"] == 0 { 500 } else { 200 })).await?;
    let settings = json!({"max_attempts": 1});
    receiver
        .subscribe(&rest, "recovered", "recovered", settings)
        .await?;
    for (partition, health) in [(0, "failing"), (1, "ok")] {
        let records = json!([{"partition": partition, "value": partition}]);
        rest.produce("recovered", records).await?;
        rest.until("/webhooks/recovered", "/health", json!(health))
            .await?;
    }
    Ok(())
}

pub async fn the_last_attempt_makes_a_dead_letter(cluster: &Cluster) -> Result<()> {
    topics::create(cluster, "jobs", 1, 1).await?;
    let (rest, receiver) = (
        Rest::of(cluster, 1),
        Receiver::start(|_| status(307)).await?,
    );
    receiver
        .subscribe(&rest, "jobs", "jobs", json!({"max_attempts": 3}))
        .await?;
    rest.produce("jobs", json!([{"value": 1}])).await?;
    assert_eq!(
        column(&rest.read("jobs.dlq", 1).await?, "value"),
        json!([1])
    );
    assert_eq!(receiver.answered(307, 3).await?.len(), 3);
    for shown in [
        run(cluster, "consume jobs.dlq --from-beginning -n 1 --json")?,
        rest.get("/webhooks/jobs").await?.to_string(),
    ] {
        assert!(shown.contains("HTTP status 307"), "{shown}");
        assert!(!shown.contains("private") && !shown.contains("whsec_"));
    }
    let (_, metrics) = http_get(rest.address, "/metrics").await?;
    assert!(metrics.contains("tidelog_webhook_dead_letters_total 1\n"));

    rest.until("/webhooks/jobs", "/dead_letters", json!(1))
        .await?;
    rest.post("/webhooks/jobs/pause", "").await?;
    let paused = rest.get("/webhooks/jobs").await?;
    assert_eq!(paused["health"], "failing");
    assert!(text(&paused["last_failure"]["reason"])?.contains("307"));
    rest.post("/webhooks/jobs/resume", "").await?;
    let mut browser = Browser::new(rest.address);
    for (path, expected) in [
        ("/ui/webhooks", ">failing<"),
        (
            "/ui/queues/webhook.jobs/letters",
            "rejected: HTTP status 307",
        ),
        (
            "/ui/queues/webhook.jobs/delete",
            "The webhook jobs, which has no",
        ),
        ("/ui/webhooks/jobs/delete", "The topic jobs stays"),
        ("/ui/webhooks/jobs/secret", "Type the webhook name"),
    ] {
        browser.get(path).await?.has(&[expected])?;
    }
    for action in ["delete", "secret"] {
        let unconfirmed = browser
            .post(&format!("/ui/webhooks/jobs/{action}"), "")
            .await?;
        unconfirmed.has(&["Nothing was changed"])?;
    }

    topics::delete(cluster, 1, "jobs.dlq").await?;
    rest.produce("jobs", json!([{"value": 2}])).await?;
    rest.until("/webhooks/jobs", "/state", json!("paused"))
        .await?;
    rest.post("/webhooks/jobs/resume", "").await?;
    assert_eq!(
        column(&rest.read("jobs.dlq", 1).await?, "value"),
        json!([2])
    );
    Ok(())
}

pub async fn batches_are_retried_whole_or_in_parts(cluster: &Cluster) -> Result<()> {
    topics::create(cluster, "bulk", 1, 1).await?;
    let (rest, receiver) = (
        Rest::of(cluster, 1),
        Receiver::start(|_| status(500)).await?,
    );
    rest.produce(
        "bulk",
        (0..100)
            .map(|n| json!({"key": n % 25, "value": n}))
            .collect(),
    )
    .await?;
    receiver
        .subscribe(
            &rest,
            "bulk",
            "bulk",
            json!({"batch_size": 10, "from": "earliest"}),
        )
        .await?;
    let failed = receiver.answered(500, 3).await?;
    assert!(text(&failed[0]["content-type"])?.starts_with("application/cloudevents-batch+json"));
    assert!(failed.iter().any(|request| request["body"][1].is_object()));
    assert!(failed.iter().all(|request| request["body"][10].is_null()));
    receiver.set(|_| status(200));
    super::failover::expect_in_order(&receiver, 100, 25).await
}

pub async fn a_late_410_does_not_pause_a_resumed_webhook(cluster: &Cluster) -> Result<()> {
    /// The receiver consults its policy twice for each request that it answers.
    static CALLS: AtomicUsize = AtomicUsize::new(0);
    topics::create(cluster, "late", 1, 1).await?;
    let (rest, receiver) = (Rest::of(cluster, 1), Receiver::start(|_| None).await?);
    receiver.subscribe(&rest, "late", "late", json!({})).await?;
    let records = json!([{"key": 0, "value": 0}, {"key": 1, "value": 1}]);
    rest.produce("late", records).await?;
    rest.until("/webhooks/late", "/in_flight", json!(2)).await?;
    receiver.set(|request| status(410).filter(|_| request["body"] == 0));
    rest.until("/webhooks/late", "/state", json!("paused"))
        .await?;
    rest.until("/webhooks/late", "/in_flight", json!(1)).await?;
    receiver.set(|request| status(200).filter(|_| request["body"] == 0));
    rest.post("/webhooks/late/resume", "").await?;
    receiver.answered(200, 1).await?;
    receiver.set(|_| match CALLS.fetch_add(1, Ordering::Relaxed) {
        0 | 1 => status(410),
        _ => status(200),
    });
    receiver.answered(410, 2).await?;
    receiver.answered(200, 2).await?;
    assert_eq!(rest.get("/webhooks/late").await?["state"], "active");
    Ok(())
}

pub async fn dead_letters_have_the_retention_of_their_topic(cluster: &Cluster) -> Result<()> {
    run(cluster, "topic create brief --config retention.ms=7654321")?;
    let (rest, receiver) = (
        Rest::of(cluster, 1),
        Receiver::start(|_| status(200)).await?,
    );
    receiver
        .subscribe(&rest, "brief", "brief", json!({}))
        .await?;
    let described = run(cluster, "topic describe brief.dlq --json")?;
    assert!(described.contains("7654321"), "{described}");
    Ok(())
}
