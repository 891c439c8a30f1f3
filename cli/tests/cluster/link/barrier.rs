//! Nothing that finishes a message on a standby overtakes the copy of its dead letter.

use super::standby::{amqp, site};
use super::*;
use crate::amqp::same;
use tidelog_client::StartPosition;

fn partition<'a>(link: &'a Value, topic: &str) -> &'a Value {
    let mut mirrors = link["mirrors"].as_array().into_iter().flatten();
    mirrors
        .find(|it| it["topic"] == topic)
        .map_or(&Value::Null, |it| &it["partitions"][0])
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by .ci/full slow"]
async fn deletions_and_gaps_wait_for_the_dead_letters_but_revocations_do_not() -> Result<()> {
    const QUEUES: [&str; 3] = ["deleted", "recreated", "trimmed"];
    let mut options = site(1, "shared");
    options.settings.push((
        "log.retention.check.interval.ms".to_owned(),
        "200".to_owned(),
    ));
    let [mut east, mut west] = Cluster::start_linked([options, site(1, "shared")]).await?;
    let (mut client, source) = (amqp(&east).await?, admin(&east).await?);
    client.declare("dead", &[]).await?;
    let target = [
        ("x-dead-letter-exchange", ""),
        ("x-dead-letter-routing-key", "dead"),
    ];
    for queue in QUEUES {
        client.declare(queue, &target).await?;
        client.publish(queue, &["copied"]).await?;
    }
    run(
        &east,
        "topic alter trimmed --config retention.consumed.ms=0",
    )?;
    run(&east, "user add ann --generate")?;
    run(&west, "link create l --source c0 --everything")?;
    wait_until_complete(&west).await?;

    // The throttle allows a fetch each second, and the backlog outlasts the test.
    run(&west, "link alter l --throttle 100000")?;
    west.broker_mut(1).kill()?;
    client
        .publish("dead", &vec!["x".repeat(100_000); 300])
        .await?;
    client.publish("trimmed", &["not copied"]).await?;
    client.until_count("trimmed", 2).await?;
    for queue in QUEUES.into_iter().chain(["trimmed"]) {
        let message = client.get(queue).await?.context("no message")?;
        client.reject(message.tag, false).await?;
    }
    client.until_count("dead", 304).await?;
    wait::until("the gap", RECOVERY_TIMEOUT, async || {
        let first = vec![("trimmed".to_owned(), 0, StartPosition::Earliest)];
        Ok((source.offsets(first).await?[0].2 == 2).then_some(()))
    })
    .await?;
    client.publish("trimmed", &["later"]).await?;
    run(&east, "queue delete deleted")?;
    run(&east, "queue delete recreated")?;
    client.declare("recreated", &[]).await?;
    run(&east, "user remove ann")?;
    west.start_all().await?;
    wait::until("the revocation", RECOVERY_TIMEOUT, async || {
        Ok((!run(&west, "user list")?.contains("ann")).then_some(()))
    })
    .await?;
    wait_for_link(&west, "the records after the gap", |link| {
        let log = partition(link, "trimmed");
        log["end_offset"] == 3 && log["skipped"] == 1 && missing_in(link) == ["topic recreated"]
    })
    .await?;

    east.broker_mut(1).kill()?;
    assert_fails(&west, "link failover l", "the change is made")?;
    let mut client = amqp(&west).await?;
    for (queue, count) in QUEUES.into_iter().zip([1, 1, 2]) {
        client.until_count(queue, count).await?;
        same(&client.drain(queue).await?[0], "copied")?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by .ci/full slow"]
async fn a_recreated_queue_waits_for_its_recreated_dead_letter_queue() -> Result<()> {
    let [mut east, mut west] =
        Cluster::start_linked([site(1, "shared"), site(1, "shared")]).await?;
    let mut client = amqp(&east).await?;
    let target = [
        ("x-dead-letter-exchange", ""),
        ("x-dead-letter-routing-key", "rejected"),
    ];
    client.declare("rejected", &[]).await?;
    client.declare("jobs", &target).await?;
    client.publish("jobs", &["copied"]).await?;
    client.until_count("jobs", 1).await?;
    run(&west, "link create l --source c0 --everything")?;
    wait_until_complete(&west).await?;

    run(&west, "link alter l --throttle 100000")?;
    west.broker_mut(1).kill()?;
    run(&east, "queue delete rejected")?;
    client.declare("rejected", &[]).await?;
    client
        .publish("rejected", &vec!["x".repeat(100_000); 300])
        .await?;
    let message = client.get("jobs").await?.context("no message")?;
    client.reject(message.tag, false).await?;
    client.until_count("rejected", 301).await?;
    run(&east, "queue delete jobs")?;
    client.declare("jobs", &target).await?;
    west.start_all().await?;
    wait_for_link(&west, "the new dead-letter queue", |link| {
        partition(link, "rejected")["end_offset"].as_i64() > Some(0)
            && missing_in(link) == ["topic jobs"]
    })
    .await?;

    east.broker_mut(1).kill()?;
    assert_fails(&west, "link failover l", "the change is made")?;
    let mut client = amqp(&west).await?;
    client.until_count("jobs", 1).await?;
    same(client.drain("jobs").await?, ["copied"])
}
