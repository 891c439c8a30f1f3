//! Consumer instances.

use super::{Rest, run, text};
use crate::RECOVERY_TIMEOUT;
use anyhow::{Context, Result};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use tidelog_tests::{Cluster, topics, wait};

/// Creates an instance that starts at the oldest record, and returns its path.
pub async fn create(rest: &Rest, group: &str, mut settings: Value) -> Result<String> {
    (settings["format"], settings["auto.offset.reset"]) = ("json".into(), "earliest".into());
    let created = rest.post(&format!("/consumers/{group}"), settings).await?;
    let path = text(&created["base_uri"])?.strip_prefix(&format!("http://{}", rest.address));
    Ok(path
        .context("the address that the client has used")?
        .to_owned())
}

async fn next_value(rest: &Rest, instance: &str) -> Result<Value> {
    let records = rest
        .get(&format!("{instance}/records?timeout=50000&max_bytes=1"))
        .await?;
    assert_eq!(records.as_array().map(Vec::len), Some(1));
    Ok(records[0]["value"].clone())
}

async fn committed(rest: &Rest, instance: &str) -> Result<Value> {
    Ok(rest.get(&format!("{instance}/offsets")).await?["offsets"][0]["offset"].clone())
}

pub async fn an_instance_is_served_by_every_broker(cluster: &Cluster) -> Result<()> {
    topics::create(cluster, "read", 1, 3).await?;
    let [one, two, three] = &[1, 2, 3].map(|id| Rest::of(cluster, id));
    let values = [json!(0), json!("x".repeat(1_000_000)), json!(2), json!(3)];
    one.produce(
        "read",
        values.iter().map(|value| json!({"value": value})).collect(),
    )
    .await?;
    let settings = json!({"name": "c/1", "auto.commit.enable": "false"});
    let instance = &create(one, "a%20b", settings.clone()).await?;
    let [records, offsets] = &["records", "offsets"].map(|call| format!("{instance}/{call}"));
    two.fails("POST /consumers/a%20b", settings, 40902).await?;
    two.fails("POST /consumers/g", json!({"format": "xml"}), 42204)
        .await?;
    two.fails(&format!("GET {records}"), "", 40903).await?;
    two.post(
        &format!("{instance}/subscription"),
        json!({"topics": ["read"]}),
    )
    .await?;
    two.fails(&format!("POST {instance}/assignments"), "", 40901)
        .await?;
    three
        .format("binary")
        .fails(&format!("GET {records}"), "", 40601)
        .await?;
    for (rest, value) in [one, two, three].into_iter().zip(values) {
        assert!(next_value(rest, instance).await? == value);
    }
    assert_eq!(committed(two, instance).await?, Value::Null);
    let first = json!([{"topic": "read", "partition": 0, "offset": 0}]);
    for (body, expected) in [
        (json!({"offsets": first}), 1),
        (json!({"partitions": first}), 0),
        (json!({}), 3),
    ] {
        three.post(offsets, body).await?;
        assert_eq!(committed(two, instance).await?, expected);
    }
    two.post(&format!("{instance}/positions"), json!({"offsets": first}))
        .await?;
    assert_eq!(next_value(three, instance).await?, 0);
    two.call(&format!("DELETE {instance}"), "").await?;
    one.fails(&format!("GET {records}"), "", 40403).await
}

pub async fn auto_commit_covers_only_earlier_responses(cluster: &Cluster) -> Result<()> {
    topics::create(cluster, "auto", 1, 1).await?;
    let [one, two] = &[1, 2].map(|id| Rest::of(cluster, id));
    one.produce("auto", (0..4).map(|n| json!({"value": n})).collect())
        .await?;
    read_two(one, two, [0, 1]).await?;
    read_two(two, one, [2, 3]).await
}

/// Reads two records with a new instance, and deletes it.
async fn read_two(creator: &Rest, rest: &Rest, commits: [i64; 2]) -> Result<()> {
    let instance = &create(creator, "auto", json!({})).await?;
    let partitions = json!({"partitions": [{"topic": "auto", "partition": 0}]});
    rest.post(&format!("{instance}/assignments"), partitions)
        .await?;
    for commit in commits {
        assert_eq!(next_value(rest, instance).await?, commit);
        assert_eq!(
            committed(rest, instance).await?.as_i64().unwrap_or(0),
            commit
        );
    }
    rest.call(&format!("DELETE {instance}"), "").await.map(drop)
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn instances_and_streams_continue_in_a_recreated_topic() -> Result<()> {
    let cluster = super::cluster(1, &[]).await?;
    let rest = &Rest::of(&cluster, 1);
    topics::create(&cluster, "again", 1, 1).await?;
    let (mut stream, _) = rest.follow("/topics/again/events").await?;
    rest.produce("again", json!([{"value": "old"}])).await?;
    let instance = &create(rest, "again", json!({})).await?;
    let partitions = json!({"partitions": [{"topic": "again", "partition": 0}]});
    rest.post(&format!("{instance}/assignments"), partitions)
        .await?;
    assert_eq!(next_value(rest, instance).await?, "old");
    assert_eq!(stream.event().await?.1["value"], "old");

    run(&cluster, "topic delete again")?;
    topics::create(&cluster, "again", 1, 1).await?;
    rest.produce("again", json!([{"value": "first"}, {"value": "second"}]))
        .await?;
    assert_eq!(next_value(rest, instance).await?, "first");
    stream.after("event: lag").await?;
    assert_eq!(
        stream.event().await?.1,
        json!({"partition": 0, "from": 1, "to": 0})
    );
    assert_eq!(stream.event().await?.1["value"], "first");
    Ok(())
}

/// Subscribes a new instance with the default settings, which start at the end.
async fn subscribe_at_end(rest: &Rest, name: &str) -> Result<String> {
    let settings = json!({"name": name, "format": "json"});
    rest.post("/consumers/latest", settings).await?;
    let instance = format!("/consumers/latest/instances/{name}");
    let topics = json!({"topics": ["wide"]});
    rest.post(&format!("{instance}/subscription"), topics)
        .await?;
    Ok(instance)
}

/// Reads until each of these partitions has returned a record with this value.
async fn read_from(rest: &Rest, instance: &str, value: i32, partitions: &[i64]) -> Result<()> {
    let mut missing = BTreeSet::from_iter(partitions.iter().copied());
    wait::until("a record of each partition", RECOVERY_TIMEOUT, async || {
        let records = rest.get(&format!("{instance}/records")).await?;
        for record in records.as_array().context("records")? {
            if record["value"] == value {
                missing.remove(&record["partition"].as_i64().context("a partition")?);
            }
        }
        Ok(missing.is_empty().then_some(()))
    })
    .await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_starts_at_the_end_skips_no_later_record() -> Result<()> {
    let cluster = super::cluster(1, &[]).await?;
    let rest = &Rest::of(&cluster, 1);
    topics::create(&cluster, "wide", 4, 1).await?;
    let first = subscribe_at_end(rest, "first").await?;
    wait::until("a record of partition 0", RECOVERY_TIMEOUT, async || {
        rest.produce("wide", json!([{"partition": 0, "value": 0}]))
            .await?;
        let records = rest.get(&format!("{first}/records")).await?;
        Ok(records.get(0).map(|_| ()))
    })
    .await?;
    rest.call(&format!("DELETE {first}"), "").await?;

    let records = (0..4).map(|partition| json!({"partition": partition, "value": 1}));
    rest.produce("wide", records.collect()).await?;
    let second = subscribe_at_end(rest, "second").await?;
    read_from(rest, &second, 1, &[0, 1, 2, 3]).await?;

    run(&cluster, "topic alter wide --partitions 5")?;
    run(&cluster, "produce wide 2 --partition 4")?;
    read_from(rest, &second, 2, &[4]).await?;

    run(&cluster, "topic delete wide")?;
    topics::create(&cluster, "wide", 5, 1).await?;
    run(&cluster, "produce wide 3 --partition 1")?;
    read_from(rest, &second, 3, &[1]).await
}
