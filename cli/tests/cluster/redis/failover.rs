//! Entries, consumers and pending entries survive their leader, and a crash of all brokers.
//! A backup keeps the position of a group.

use super::client::{Client, column, connect};
use anyhow::Result;
use serde_json::{Value, json};
use tidelog_tests::{Cluster, ClusterOptions, topics};

/// The ids, consumers and delivery counts of the entries that are idle for an hour, and the group.
async fn state(client: &mut Client) -> Result<Value> {
    let idle = client.call("XPENDING jobs g IDLE 3600000 - + 10").await?;
    let (summary, groups) = (
        client.call("XPENDING jobs g").await?,
        client.call("XINFO GROUPS jobs").await?,
    );
    Ok(json!([
        ([0, 1, 3].map(|index| column(&idle, index))),
        summary,
        groups
    ]))
}

pub async fn pending_entries_survive(cluster: &mut Cluster) -> Result<()> {
    let ids = connect(cluster, 1).await?.add("jobs", 4).await?;
    let doomed = topics::leader_of(cluster, "jobs", 0).await?;
    let mut worker = connect(cluster, doomed).await?;
    worker.call("XGROUP CREATE jobs g 0\nXGROUP CREATECONSUMER jobs g idle\nXREADGROUP GROUP g ann STREAMS jobs >").await?;
    worker
        .call(&format!(
            "XACK jobs g {}\nXCLAIM jobs g bob 0 {} IDLE 3600000\nXTRIM jobs MAXLEN 3",
            ids[1], ids[2]
        ))
        .await?;

    let (mut writer, mut reader) = (
        connect(cluster, doomed % 3 + 1).await?,
        connect(cluster, (doomed + 1) % 3 + 1).await?,
    );
    reader
        .send(&"XREADGROUP GROUP g eve COUNT 1 BLOCK 0 STREAMS jobs >\n".repeat(50))
        .await?;
    let mut added: Vec<Value> = writer
        .add("jobs", 25)
        .await?
        .into_iter()
        .map(Value::from)
        .collect();
    writer.send(&"XADD jobs * a b\n".repeat(25)).await?;
    cluster.broker_mut(doomed).kill()?;
    added.extend(writer.receive_all(25).await?);
    let delivered = reader.receive_all(50).await?;
    assert_eq!(
        Vec::from_iter(delivered.iter().map(|reply| reply[0][1][0][0].clone())),
        added
    );
    assert_eq!(writer.call("XLEN jobs").await?, 53);

    let before = state(&mut reader).await?;
    assert_eq!(before[0], json!([[ids[2]], ["bob"], [2]]));
    assert_eq!(
        before[1][3],
        json!([["ann", "2"], ["bob", "1"], ["eve", "50"]])
    );
    assert_eq!(before[2][0][3], 4, "the number of consumers");
    for id in (1..=3).filter(|id| *id != doomed) {
        cluster.broker_mut(id).kill()?;
    }
    cluster.start_all().await?;
    let mut client = connect(cluster, doomed).await?;
    assert_eq!(state(&mut client).await?, before);
    let own = client.call("XREADGROUP GROUP g ann STREAMS jobs 0").await?;
    assert_eq!(own[0][1], json!([[ids[0], null], [ids[3], ["a", "b"]]]));
    let claimed = client
        .call("XAUTOCLAIM jobs g eve 3600000 0 JUSTID")
        .await?;
    assert_eq!(claimed, json!(["0-0", [ids[2]], [ids[0]]]));
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_restored_group_continues_at_its_first_pending_entry() -> Result<()> {
    const READ: &str = "XREADGROUP GROUP g c STREAMS jobs >";
    let start = || {
        Cluster::start_with(ClusterOptions {
            brokers: 1,
            listeners: &["redis.listeners"],
            ..ClusterOptions::default()
        })
    };
    let (source, target, directory) = (start().await?, start().await?, tempfile::tempdir()?);
    let mut client = connect(&source, 1).await?;
    client.add("jobs", 10).await?;
    client.call("XGROUP CREATE jobs g $").await?;
    let done = client.add("jobs", 1).await?;
    // The trim makes the restore renumber the records.
    client
        .call(&format!(
            "XADD jobs * is pending\n{READ}\nXACK jobs g {}\nXADD jobs MAXLEN 4 * is new",
            done[0]
        ))
        .await?;
    let backup = directory.path().join("backup").display().to_string();
    source.command(&["cluster", "backup", &backup])?;
    target.command(&["cluster", "restore", &backup])?;
    let read = connect(&target, 1).await?.call(READ).await?;
    assert_eq!(
        column(&read[0][1], 1),
        json!([["is", "pending"], ["is", "new"]])
    );
    Ok(())
}
