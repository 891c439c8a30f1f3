//! Ids stay unique through concurrent registrations, leader kills, compaction and restarts.

use super::{Registry, avro, cluster, cluster_with};
use crate::RECOVERY_TIMEOUT;
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tidelog_tests::wire::Wire;
use tidelog_tests::{read, topics, wait};

/// Registers new schemas until `stop`, and returns the acknowledged ids and names. Each is read at
/// once through another broker, if that one is up.
async fn register_until(
    (writer, reader): (Registry, Registry),
    prefix: String,
    count: Arc<AtomicUsize>,
    stop: Arc<AtomicBool>,
) -> Result<Vec<(i64, String)>> {
    let mut acknowledged = Vec::new();
    for number in (0..).take_while(|_| !stop.load(Ordering::Relaxed)) {
        let name = format!("{prefix}N{number}");
        let line = format!("POST /subjects/{name}/versions");
        let Ok((status, body)) = writer.send(&line, &avro(&name, &[])).await else {
            tokio::time::sleep(Duration::from_millis(20)).await;
            continue;
        };
        let Some(id) = body["id"].as_i64() else {
            ensure!(status >= 500, "{body}");
            continue;
        };
        let line = format!("GET /schemas/ids/{id}");
        if let Ok((..500, body)) = reader.send(&line, &Value::Null).await {
            ensure!(body == avro(&name, &[]), "{name} has id {id}: {body}");
        }
        acknowledged.push((id, name));
        count.fetch_add(1, Ordering::Relaxed);
    }
    Ok(acknowledged)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn three_brokers_register_concurrently_while_leaders_die() -> Result<()> {
    let mut cluster = cluster(3).await?;
    let stop = Arc::new(AtomicBool::new(false));
    let counts = [(); 3].map(|()| Arc::new(AtomicUsize::new(0)));
    let mut writers = Vec::new();
    for (broker, count) in (1..).zip(&counts) {
        for writer in 0..2 {
            let ends = [broker, broker % 3 + 1].map(|id| Registry::of(&cluster, id));
            let prefix = format!("B{broker}W{writer}");
            let work = register_until(ends.into(), prefix, count.clone(), stop.clone());
            writers.push(tokio::spawn(work));
        }
    }
    // No broker starves, although the leader needs no round trip.
    let progress = async |except: i32| {
        let count = |broker: i32| counts[broker as usize - 1].load(Ordering::Relaxed);
        let goals = [1, 2, 3].map(|broker| (broker, count(broker) + 20));
        wait::until("each broker registers", RECOVERY_TIMEOUT, async || {
            let is_done =
                |&(broker, goal): &(i32, usize)| broker == except || count(broker) >= goal;
            Ok(goals.iter().all(is_done).then_some(()))
        })
        .await
    };
    progress(0).await?;
    for _ in 0..2 {
        let leader = topics::leader_of(&cluster, "_schemas", 0).await?;
        cluster.broker_mut(leader).kill()?;
        progress(leader).await?;
        cluster.restart(leader).await?;
        progress(0).await?;
    }
    stop.store(true, Ordering::Relaxed);
    let mut names = BTreeMap::new();
    for writer in writers {
        for (id, name) in writer.await?? {
            let other = names.insert(id, name);
            ensure!(other.is_none(), "id {id} was given twice");
        }
    }
    for broker in 1..=3 {
        let registry = Registry::of(&cluster, broker);
        for (id, name) in &names {
            let stored = registry.get(&format!("/schemas/ids/{id}")).await?;
            assert_eq!(stored, avro(name, &[]));
        }
    }
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_id_of_a_deleted_schema_is_not_reused_after_compaction() -> Result<()> {
    let mut cluster = cluster_with(1, &[("log.cleaner.backoff.ms", "50")]).await?;
    let registry = Registry::of(&cluster, 1);
    registry.register("kept", &avro("Kept", &[])).await?;
    let highest = registry.register("gone", &avro("Gone", &[])).await?;
    registry.delete("/subjects/gone").await?;
    registry.delete("/subjects/gone?permanent=true").await?;
    let settings = [
        "segment.ms=1",
        "delete.retention.ms=0",
        "min.cleanable.dirty.ratio=0",
    ];
    for setting in settings {
        cluster.command(&["topic", "alter", "_schemas", "--config", setting])?;
    }
    let address = cluster.broker(1).kafka;
    wait::until("compaction", RECOVERY_TIMEOUT, async || {
        registry
            .call("PUT /config", &json!({"compatibility": "FULL"}))
            .await?;
        let mut wire = Wire::connect(address).await?;
        let first = read::fetch(&mut wire, "_schemas", 0, 0).await?.records;
        let text = String::from_utf8_lossy(&first.unwrap_or_default()).into_owned();
        Ok((text.contains("Kept") && !text.contains("Gone")).then_some(()))
    })
    .await?;
    cluster.broker_mut(1).kill()?;
    cluster.restart(1).await?;
    assert_eq!(
        registry.get("/subjects?deleted=true").await?,
        json!(["kept"])
    );
    assert_eq!(
        registry.register("new", &avro("New", &[])).await?,
        highest + 1
    );
    Ok(())
}
