//! Nothing that finishes a message on a standby overtakes the copy of its dead letter.

use super::standby::{amqp, site};
use super::*;
use crate::amqp::client::Client as Amqp;
use crate::amqp::same;
use tidelog_amqp091::codec::method::QueueDelete;
use tidelog_client::StartPosition;

fn partition<'a>(link: &'a Value, topic: &str) -> &'a Value {
    let mut mirrors = link["mirrors"].as_array().into_iter().flatten();
    mirrors
        .find(|it| it["topic"] == topic)
        .map_or(&Value::Null, |it| &it["partitions"][0])
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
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

/// Declares a queue whose dead letters go to the queue `target`.
async fn declare(client: &mut Amqp, queue: &str, target: &str) -> Result<()> {
    let route = [
        ("x-dead-letter-exchange", ""),
        ("x-dead-letter-routing-key", target),
    ];
    client.declare(queue, &route).await.map(drop)
}

async fn delete(client: &mut Amqp, queue: &str) -> Result<()> {
    let method = QueueDelete {
        queue: queue.into(),
        ..Default::default()
    };
    client.call(method).await.map(drop)
}

async fn reject_only_message(client: &mut Amqp, queue: &str) -> Result<()> {
    client.until_count(queue, 1).await?;
    let message = client.get(queue).await?.context("no message")?;
    client.reject(message.tag, false).await
}

/// A source and its standby. The queue `jobs` has one message, and sends its dead letters to `target`.
async fn with_copied_message(target: &str) -> Result<([Cluster; 2], Amqp)> {
    let [east, west] = Cluster::start_linked([site(1, "shared"), site(1, "shared")]).await?;
    let mut client = amqp(&east).await?;
    declare(&mut client, "jobs", target).await?;
    client.publish("jobs", &["finished"]).await?;
    client.until_count("jobs", 1).await?;
    same(client.drain("jobs").await?, ["finished"])?;
    client.publish("jobs", &["copied"]).await?;
    client.until_count("jobs", 1).await?;
    run(&west, "link create l --source c0 --everything")?;
    wait_until_complete(&west).await?;
    Ok(([east, west], client))
}

/// Consumes a message of a new queue, and waits until the standby has finished it too.
async fn wait_for_another_queue(client: &mut Amqp, west: &Cluster) -> Result<()> {
    client.declare("other", &[]).await?;
    client.publish("other", &["finished"]).await?;
    client.until_count("other", 1).await?;
    client.drain("other").await?;
    let standby = admin(west).await?;
    wait::until(
        "the progress of another queue",
        RECOVERY_TIMEOUT,
        async || {
            let progress = standby.share_group_progress("other").await?;
            let mut partitions = progress.into_values().flatten();
            Ok(partitions.any(|it| it.start == Some(1)).then_some(()))
        },
    )
    .await
}

async fn wait_until_nothing_is_saved(cluster: &Cluster) -> Result<()> {
    wait::until(
        "the end of the saved topics",
        RECOVERY_TIMEOUT,
        async || Ok((!run(cluster, "topic list")?.contains("link-saved-")).then_some(())),
    )
    .await
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_has_moved_into_the_successor_of_its_queue_survives_a_failover() -> Result<()>
{
    let ([mut east, mut west], mut client) = with_copied_message("retry").await?;
    let large = "y".repeat(120_000);
    client
        .publish("jobs", &["finished", &large, "last"])
        .await?;
    client.until_count("jobs", 4).await?;
    let copied = client.get("jobs").await?.context("no message")?;
    let finished = client.get("jobs").await?.context("no message")?;
    client.ack(finished.tag, false).await?;
    client.until_count("jobs", 2).await?;
    wait_until_complete(&west).await?;
    run(&west, "link alter l --throttle 100000")?;
    west.broker_mut(1).kill()?;
    declare(&mut client, "retry", "jobs").await?;
    client.reject(copied.tag, false).await?;
    client.until_count("retry", 1).await?;
    delete(&mut client, "jobs").await?;
    client.declare("jobs", &[]).await?;
    client
        .publish("jobs", &vec!["x".repeat(100_000); 300])
        .await?;
    client.until_count("jobs", 300).await?;
    reject_only_message(&mut client, "retry").await?;
    client.until_count("jobs", 301).await?;
    delete(&mut client, "retry").await?;
    run(&east, "topic alter jobs --config max.message.bytes=110000")?;
    west.start_all().await?;
    wait_for_link(&west, "the successor", |link| {
        partition(link, "jobs")["end_offset"].as_i64() > Some(5)
    })
    .await?;

    east.broker_mut(1).kill()?;
    crash(&mut west).await?;
    report(&west, "link failover l")?;
    let mut client = amqp(&west).await?;
    client.declare("jobs", &[]).await?;
    wait_for_warning(&west, "the refused messages follow").await?;
    run(&west, "topic alter jobs --config max.message.bytes=200000")?;
    wait_until_nothing_is_saved(&west).await?;
    let mut bodies = client.drain("jobs").await?;
    bodies.retain(|body| !body.starts_with('x'));
    same(bodies, ["copied", "last", &large])
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_progress_waits_for_a_dead_letter_queue_that_cannot_be_copied() -> Result<()> {
    let ([mut east, mut west], mut client) = with_copied_message("dead").await?;
    run(&west, "topic create dead")?;
    west.broker_mut(1).kill()?;
    client.declare("dead", &[]).await?;
    // Neither the first fetch nor the last records have the dead letter.
    client
        .publish("dead", &vec!["x".repeat(100_000); 60])
        .await?;
    client.until_count("dead", 60).await?;
    reject_only_message(&mut client, "jobs").await?;
    client.until_count("dead", 61).await?;
    client.publish("dead", &["published"; 200]).await?;
    client.until_count("dead", 261).await?;
    west.start_all().await?;
    wait_for_warning(&west, "is not copied until topic dead is").await?;
    wait_for_another_queue(&mut client, &west).await?;

    east.broker_mut(1).kill()?;
    assert_fails(&west, "link failover l", "the change is made")?;
    let mut client = amqp(&west).await?;
    client.until_count("jobs", 1).await?;
    same(client.drain("jobs").await?, ["copied"])
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_busy_topic_that_cannot_be_copied_does_not_stop_the_progress() -> Result<()> {
    let mut options = site(1, "shared");
    let interval = (
        "log.retention.check.interval.ms".to_owned(),
        "500".to_owned(),
    );
    options.settings.push(interval);
    let [east, west] = Cluster::start_linked([options, site(1, "shared")]).await?;
    let mut client = amqp(&east).await?;
    client.declare("jobs", &[]).await?;
    client.publish("jobs", &["first", "second"]).await?;
    client.until_count("jobs", 2).await?;
    run(&west, "link create l --source c0 --everything")?;
    wait_until_complete(&west).await?;
    run(&west, "topic create busy")?;
    run(
        &east,
        "topic create busy --partitions 1 -c retention.ms=1000 -c segment.ms=500",
    )?;
    let (source, standby) = (admin(&east).await?, admin(&west).await?);
    wait::until("the progress", RECOVERY_TIMEOUT, async || {
        ensure!(
            write(&east, "busy", Batch::of(&[b"published"]))
                .await?
                .is_ok()
        );
        let first = vec![("busy".to_owned(), 0, StartPosition::Earliest)];
        if source.offsets(first).await?[0].2 > 0 {
            client.drain("jobs").await?;
        }
        let progress = standby.share_group_progress("jobs").await?;
        let mut partitions = progress.into_values().flatten();
        Ok(partitions.any(|it| it.start == Some(2)).then_some(()))
    })
    .await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_moves_through_many_deleted_queues_survives_a_failover() -> Result<()> {
    // The message's history has an entry for each name, and must fit into a frame.
    let hop = |number: u32| format!("hop{}", number % 16);
    let ([mut east, west], mut client) = with_copied_message(&hop(0)).await?;
    declare(&mut client, &hop(0), &hop(1)).await?;
    reject_only_message(&mut client, "jobs").await?;
    let (standby, mut number) = (admin(&west).await?, 0);
    // The standby may finish the original if it happens to copy a queue in time.
    wait::until(
        "many barriers, or the original's end",
        RECOVERY_TIMEOUT,
        async || {
            declare(&mut client, &hop(number + 1), &hop(number + 2)).await?;
            reject_only_message(&mut client, &hop(number)).await?;
            client.until_count(&hop(number + 1), 1).await?;
            delete(&mut client, &hop(number)).await?;
            number += 1;
            let progress = standby.share_group_progress("jobs").await?;
            let is_finished = progress
                .into_values()
                .flatten()
                .any(|it| it.start == Some(2));
            let coverage = link::describe(&standby, "l")
                .await?
                .links
                .remove(0)
                .coverage;
            let is_held = coverage.and_then(|it| it.state_lag_ms) > Some(12_000);
            Ok((is_finished || is_held).then_some(()))
        },
    )
    .await?;

    east.broker_mut(1).kill()?;
    let (_, link) = report(&west, "link describe l")?;
    let is_saved = run(&west, "topic list")?.contains("link-saved-");
    report(&west, "link failover l")?;
    let has_dead_letter = (0..=number).any(|it| partition(&link, &hop(it))["end_offset"] == 1);
    match has_dead_letter || is_saved {
        true => Ok(()),
        false => amqp(&west).await?.until_count("jobs", 1).await,
    }
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn short_lived_and_recreated_queues_do_not_stop_the_progress() -> Result<()> {
    let ([east, west], mut client) = with_copied_message("dead").await?;
    run(&west, "link pause l")?;
    delete(&mut client, "jobs").await?;
    client.declare("jobs", &[]).await?;
    client.publish("jobs", &["finished"; 3]).await?;
    client.until_count("jobs", 3).await?;
    client.drain("jobs").await?;
    client.declare("brief0", &[]).await?;
    run(&west, "link resume l")?;
    let (standby, mut number) = (admin(&west).await?, 0);
    wait::until(
        "the successor's progress",
        RECOVERY_TIMEOUT * 2,
        async || {
            let next = format!("brief{}", number + 1);
            declare(&mut client, &next, "dead").await?;
            client.publish(&next, &["published"]).await?;
            client.until_count(&next, 1).await?;
            delete(&mut client, &format!("brief{number}")).await?;
            number += 1;
            let progress = standby.share_group_progress("jobs").await?;
            Ok(progress
                .into_values()
                .flatten()
                .find(|it| it.start == Some(3)))
        },
    )
    .await?;

    wait_until_nothing_is_saved(&west).await?;
    drop(east);
    report(&west, "link failover l")?;
    same(amqp(&west).await?.count("jobs").await?, 0)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_redriven_message_is_reopened_before_its_dead_letter_is_removed() -> Result<()> {
    let [mut east, mut west] =
        Cluster::start_linked([site(1, "shared"), site(1, "shared")]).await?;
    for command in [
        "topic create dead --partitions 1",
        "topic create jobs --partitions 1",
        "queue create dead",
        "queue create jobs -c dead.letter.exchange= -c dead.letter.routing.key=dead",
        "queue send jobs redriven finished",
        "queue take jobs --reject",
        "queue take jobs",
    ] {
        run(&east, command)?;
    }
    amqp(&east).await?.until_count("dead", 1).await?;
    run(&west, "link create l --source c0 --everything")?;
    wait_until_complete(&west).await?;
    west.broker_mut(1).kill()?;
    for command in [
        "queue redrive jobs --execute",
        "queue delete dead",
        "topic delete dead",
        "topic create dead --partitions 2",
    ] {
        run(&east, command)?;
    }
    west.start_all().await?;
    // The rest of the progress follows a round later.
    wait_for_link(&west, "the successor", |link| {
        link["mirrors"][0]["partitions"][1].is_object()
    })
    .await?;

    east.broker_mut(1).kill()?;
    report(&west, "link failover l")?;
    let mut client = amqp(&west).await?;
    client.until_count("jobs", 1).await?;
    same(client.drain("jobs").await?, ["redriven"])
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_redriven_message_that_dies_into_an_uncopied_queue_survives_a_failover() -> Result<()> {
    let ([mut east, mut west], mut client) = with_copied_message("dead").await?;
    client.declare("dead", &[]).await?;
    reject_only_message(&mut client, "jobs").await?;
    client.until_count("dead", 1).await?;
    wait_until_complete(&west).await?;
    run(&west, "topic create uncopied")?;
    west.broker_mut(1).kill()?;
    client.declare("uncopied", &[]).await?;
    run(&east, "queue redrive jobs --execute")?;
    run(
        &east,
        "queue alter jobs -c dead.letter.routing.key=uncopied",
    )?;
    reject_only_message(&mut client, "jobs").await?;
    client.until_count("uncopied", 1).await?;
    west.start_all().await?;
    wait_for_warning(&west, "is not copied until topic uncopied is").await?;
    wait_for_another_queue(&mut client, &west).await?;

    east.broker_mut(1).kill()?;
    assert_fails(&west, "link failover l", "the change is made")?;
    let mut client = amqp(&west).await?;
    client.until_count("dead", 1).await?;
    same(client.drain("dead").await?, ["copied"])
}
