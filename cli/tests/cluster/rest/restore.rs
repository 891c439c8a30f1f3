//! The webhooks and subscriptions of a topic that is restored beside others.

use super::receiver::{Receiver, status};
use super::{Rest, cluster, column, run};
use anyhow::Result;
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by .ci/full slow"]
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
    assert_eq!(restore("")?["missing"], json!(["queue \"eu\""]));
    Ok(())
}
