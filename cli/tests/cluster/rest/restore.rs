//! The webhooks and subscriptions of a topic that is restored beside others.

use super::receiver::{Receiver, status};
use super::{Rest, cluster, column, run};
use anyhow::Result;
use serde_json::{Value, json};

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_restored_topic_has_its_subscriptions_and_a_paused_webhook() -> Result<()> {
    let (cluster, directory) = (&cluster(1, &[]).await?, tempfile::tempdir()?);
    let (rest, backup) = (Rest::of(cluster, 1), directory.path().display());
    let receiver = Receiver::start(|_| status(200)).await?;
    run(cluster, "topic create events --partitions 1")?;
    run(cluster, "queue create eu --topic events")?;
    receiver
        .subscribe(&rest, "hook", "events", json!({}))
        .await?;
    run(cluster, &format!("cluster backup {backup}"))?;
    let restore = |options: &str| -> Result<Value> {
        run(cluster, "topic delete events")?;
        let line = format!("cluster restore {backup} --topic events --json{options}");
        Ok(serde_json::from_str(&run(cluster, &line)?)?)
    };

    let report = restore("")?;
    assert_eq!(report["queues"], 2);
    assert_eq!(report["paused_forwarders"], json!(["webhook.hook"]));
    assert_eq!(rest.get("/webhooks/hook").await?["state"], "paused");
    run(cluster, "produce events 1")?;
    rest.post("/webhooks/hook/resume", "").await?;
    assert_eq!(
        column(&receiver.answered(200, 1).await?, "body"),
        json!([1])
    );

    assert_eq!(
        restore(" --start-forwarders")?["paused_forwarders"],
        json!([])
    );
    assert_eq!(rest.get("/webhooks/hook").await?["state"], "active");
    assert_eq!(restore(" --skip-group webhook.hook")?["queues"], 1);
    assert_eq!(restore(" --skip-queues")?["queues"], 0);
    assert_eq!(rest.get("/webhooks").await?, json!([]));

    // A queue that has taken the name keeps it. The restored progress would prevent its declaration.
    run(cluster, "group delete eu")?;
    run(cluster, "queue create eu --topic events.dlq")?;
    assert_eq!(
        restore(" --allow-partial")?["missing"],
        json!(["queue \"eu\""])
    );
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_restore_is_resumed_only_in_its_own_topics() -> Result<()> {
    let (cluster, directory) = (&cluster(1, &[]).await?, tempfile::tempdir()?);
    let (rest, backups) = (Rest::of(cluster, 1), directory.path().display());
    run(cluster, "topic create events --partitions 1")?;
    run(cluster, "queue create eu --topic events")?;
    for number in [1, 2] {
        run(cluster, &format!("produce events {number}"))?;
        run(cluster, &format!("cluster backup {backups}/{number}"))?;
    }
    run(cluster, "topic delete events")?;
    run(
        cluster,
        &format!("cluster restore {backups}/1 --topic events --skip-queues --skip-group eu"),
    )?;
    let resume = format!("cluster restore {backups}/2 --topic events --resume --json");
    assert!(run(cluster, &resume).is_err());

    // With its limits lifted, the topic is as a restore leaves it after the first record.
    let lifted = [
        "retention.ms=-1",
        "message.timestamp.before.max.ms=9223372036854775807",
        "message.timestamp.after.max.ms=9223372036854775807",
        "max.message.bytes=536870912",
    ];
    run(
        cluster,
        &format!("topic alter events --config {}", lifted.join(" --config ")),
    )?;
    let report: Value = serde_json::from_str(&run(cluster, &resume)?)?;
    assert_eq!(report["queues"], 1);
    run(cluster, &resume)?;
    let offsets = rest.get("/topics/events/partitions/0/offsets").await?;
    assert_eq!(offsets["end_offset"], 2);
    Ok(())
}
