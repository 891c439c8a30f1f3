//! State that a standby or a backup could lack unnoticed, and the check that would notice it.
//! `tests/interop/link/observed` generates many more cases.

use super::standby::{amqp, site};
use super::*;
use crate::amqp::same;
use crate::mqtt::client::{self as mqtt, Client as _};
use crate::redis;
use serde_json::json;
use std::collections::BTreeSet;
use tidelog_values::clock::now_ms;

/// Leaves `b` and `d` in a stream that no longer begins at offset 0.
async fn fill_stream(cluster: &Cluster) -> Result<()> {
    let mut client = redis::client::connect(cluster, 1).await?;
    client.call("XGROUP CREATE feed readers $ MKSTREAM").await?;
    let mut ids = Vec::new();
    for body in ["a", "b", "c", "d"] {
        ids.push(client.call(&format!("XADD feed * body {body}")).await?);
    }
    client.call("XTRIM feed MAXLEN 3").await?;
    client
        .call(&format!("XDEL feed {}", ids[2].as_str().context("no id")?))
        .await
        .map(drop)
}

async fn check_stream(cluster: &Cluster) -> Result<()> {
    let mut client = redis::client::connect(cluster, 1).await?;
    let read = client
        .call("XREADGROUP GROUP readers one STREAMS feed >")
        .await?;
    let entries = read[0][1].as_array().context("no entries")?;
    same(
        json!(Vec::from_iter(entries.iter().map(|it| &it[1][1]))),
        json!(["b", "d"]),
    )
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_check_names_what_differs_and_the_link_remembers_its_result() -> Result<()> {
    let [east, mut west] = Cluster::start_linked([site(1, "shared"), site(1, "shared")]).await?;
    run(&east, "topic create t -p 1")?;
    for _ in 0..3 {
        run(&east, "produce t value")?;
    }
    run(&west, "link create l --source c0 --everything")?;
    wait_until_complete(&west).await?;
    run(&west, "link pause l")?;
    // A paused link cannot know that its source has no further records.
    same(&report(&west, "link describe l")?.1["lag"], &json!(null))?;
    crash(&mut west).await?;
    same(
        &report(&west, "link describe l")?.1["last_check"]["complete"],
        &json!(true),
    )?;

    amqp(&east).await?.declare("billing", &[]).await?;
    admin(&east)
        .await?
        .alter_group_offsets("billing", &at("t", 2))
        .await?;
    fill_stream(&east).await?;
    run(&east, "user add ann --generate")?;
    run(&east, "acl add --user ann --topic t --read")?;
    run(&east, "quota set --user ann --changes 5")?;
    let (is_complete, check) = report(&west, "link check l")?;
    let differences = check["differences"].as_array().context("no differences")?;
    let kinds = BTreeSet::from_iter(differences.iter().filter_map(|it| it["kind"].as_str()));
    let expected = [
        "acl",
        "deleted-entries",
        "offset",
        "queue",
        "quota",
        "topic",
        "user",
    ];
    ensure!(
        !is_complete && kinds.is_superset(&expected.into()),
        "{check}"
    );
    ensure!(
        run(&west, "link describe l")?
            .contains("offset of group \"billing\" in t-0: 2 in the source")
    );
    let (is_complete, failover) = report(&west, "link failover l --force --dry-run")?;
    ensure!(
        !is_complete && missing_in(&failover) == ["link "],
        "{failover}"
    );
    let warns_of_check = |failover: &Value| {
        let warnings = failover["warnings"].to_string();
        warnings.contains("the last check failed")
    };
    ensure!(warns_of_check(&failover), "{failover}");

    run(&west, "link resume l")?;
    wait_until_complete(&west).await?;
    let (_, failover) = report(&west, "link failover l --force --dry-run")?;
    ensure!(!warns_of_check(&failover), "{failover}");
    run(&east, "topic alter t --config max.message.bytes=54321")?;
    run(&west, "link promote l")?;
    ensure!(run(&west, "topic describe t")?.contains("54321"));
    same(
        committed(&admin(&west).await?, "billing", "t").await?,
        Some(2),
    )?;
    check_stream(&west).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_failover_agrees_with_the_check_although_the_controller_has_crashed() -> Result<()> {
    let [mut east, mut west] =
        Cluster::start_linked([site(1, "shared"), site(1, "shared")]).await?;
    run(&east, "queue create jobs")?;
    run(&west, "link create l --source c0 --everything")?;
    // The controller's rounds store the time of the first copy soon, and later times only every 15 s.
    for _ in 0..3 {
        wait_until_complete(&west).await?;
    }
    let began_ms = now_ms();
    wait_until_complete(&west).await?;
    for cluster in [&mut west, &mut east] {
        cluster.brokers[0].kill()?;
    }
    west.start_all().await?;
    let mut described = link::describe(&admin(&west).await?, "l").await?;
    let coverage = described.links.remove(0).coverage.context("no coverage")?;
    ensure!(
        coverage.state_synced_ms >= began_ms,
        "the stored state is {} ms older than the check",
        began_ms - coverage.state_synced_ms
    );
    let (is_complete, failover) = report(&west, "link failover l")?;
    ensure!(
        is_complete && missing_in(&failover).is_empty(),
        "{failover}"
    );
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_check_without_the_source_keeps_earlier_findings_for_the_failover() -> Result<()> {
    let [mut east, west] = Cluster::start_linked([site(1, "shared"), site(1, "shared")]).await?;
    for cluster in [&east, &west] {
        run(cluster, "topic create taken -p 1")?;
    }
    run(
        &west,
        "link create l --source c0 --topics taken --allow-partial",
    )?;
    ensure!(!report(&west, "link check l")?.0);
    east.brokers[0].kill()?;
    // The second round meets a link that has ended.
    for _ in 0..2 {
        ensure!(!report(&west, "link check l --timeout 1s")?.0);
        let (_, failover) = report(&west, "link failover l")?;
        let warnings = failover["warnings"].to_string();
        ensure!(warnings.contains(": topic taken: "), "{failover}");
    }
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_new_controller_follows_a_reset_of_the_sources_group() -> Result<()> {
    let [a, mut b] = Cluster::start_linked([1, 1].map(brokers)).await?;
    run(&a, "topic create t -p 1")?;
    for _ in 0..3 {
        run(&a, "produce t value")?;
    }
    run(&b, "link create l --source c0 --topics t --groups g")?;
    for offset in [3, 1] {
        b.broker_mut(1).kill()?;
        admin(&a)
            .await?
            .alter_group_offsets("g", &at("t", offset))
            .await?;
        b.start_all().await?;
        let local = admin(&b).await?;
        wait::until("the offset", RECOVERY_TIMEOUT, async || {
            Ok((committed(&local, "g", "t").await? == Some(offset)).then_some(()))
        })
        .await?;
    }
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_backup_has_deleted_entries_exact_progress_and_earlier_mqtt_routes() -> Result<()> {
    let mut options = site(1, "shared");
    options
        .settings
        .push(("mqtt.routes".to_owned(), "'#=third'".to_owned()));
    let [mut old, new] = Cluster::start_linked([site(1, "shared"), options]).await?;
    fill_stream(&old).await?;
    let mut sender = mqtt::connect(&old, 1, mqtt::clean("sender")).await?;
    for name in ["trimmed", "v/deleted", "v/kept", "v/replaced"] {
        sender.publish(mqtt::retained(name, "first")).await?;
    }
    let path = &old.broker(1).config_path;
    std::fs::write(
        path,
        std::fs::read_to_string(path)? + "mqtt.routes = '#=second'\n",
    )?;
    crash(&mut old).await?;
    let mut sender = mqtt::connect(&old, 1, mqtt::clean("sender")).await?;
    sender
        .publish(mqtt::retained("v/replaced", "second"))
        .await?;
    sender.publish(mqtt::retained("v/deleted", "")).await?;
    admin(&old)
        .await?
        .delete_records(&at("mqtt", Some(1)))
        .await?;

    // A priority leaves a gap in the progress, and a consumer group has the queue's name.
    let mut client = amqp(&old).await?;
    client
        .declare("billing", &[("x-max-priority", "3")])
        .await?;
    let mut urgent = crate::amqp::client::headers(&[]);
    urgent.priority = Some(2);
    client.publish("billing", &["waiting"]).await?;
    client.publish_to("", "billing", &urgent, "done").await?;
    client.until_count("billing", 2).await?;
    let message = client.get("billing").await?.context("no message")?;
    client.ack(message.tag, false).await?;
    client.close().await?;
    admin(&old)
        .await?
        .alter_group_offsets("billing", &at("billing", 1))
        .await?;

    let dir = tempfile::tempdir()?;
    run(&old, &format!("cluster backup {}", dir.path().display()))?;
    run(&new, &format!("cluster restore {}", dir.path().display()))?;
    check_stream(&new).await?;
    same(amqp(&new).await?.drain("billing").await?, ["waiting"])?;
    same(
        committed(&admin(&new).await?, "billing", "billing").await?,
        Some(1),
    )?;
    let mut reader = mqtt::subscriber(&new, 1, mqtt::clean(""), "v/+", 1).await?;
    let mut values = reader.payloads(2).await?;
    values.sort();
    same(values, ["first", "second"])?;
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_standby_lists_a_full_disk_and_creates_topics_only_for_its_administrators() -> Result<()>
{
    let [east, mut west] = Cluster::start_linked([site(1, "shared"), site(1, "shared")]).await?;
    run(&east, "queue create jobs")?;
    run(&west, "link create l --source c0 --everything")?;
    run(&west, "acl add --user ANONYMOUS --cluster --describe")?;
    run(
        &west,
        "acl add --user ANONYMOUS --topic * --create --describe",
    )?;
    wait_until_complete(&west).await?;
    let settings = [
        ("super.users", "User:operator".to_owned()),
        ("disk.reserve.bytes", (1_u64 << 50).to_string()),
    ];
    secured::reconfigure(&mut west, &settings).await?;
    assert_fails(&west, "topic create early", "is a standby")?;
    run(&east, "queue send jobs 1")?;
    wait_for_link(&west, "the full disk", |link| {
        missing_in(link) == ["partition jobs-0"]
    })
    .await
    .map(drop)
}
