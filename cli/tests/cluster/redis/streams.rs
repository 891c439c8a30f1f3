//! Scenarios for a healthy cluster.

use super::client::{column, connect};
use super::run;
use crate::RECOVERY_TIMEOUT;
use anyhow::Result;
use futures_util::future::try_join_all;
use serde_json::{Value, json};
use tidelog_tests::{Cluster, wait};

pub async fn ids_increase_across_brokers(cluster: &Cluster) -> Result<()> {
    let writers =
        [1, 2, 3].map(async |broker| connect(cluster, broker).await?.add("app:log", 2000).await);
    let mut ids = try_join_all(writers).await?.concat();
    ids.sort_by_key(|id| Vec::from_iter(id.split('-').flat_map(str::parse::<u64>)));
    let mut client = connect(cluster, 1).await?;
    assert_eq!(
        column(&client.call("XRANGE app:log - +").await?, 0),
        json!(ids)
    );
    let earlier = client
        .call(&format!("XREVRANGE app:log ({} - COUNT 2", ids[77]))
        .await?;
    assert_eq!(column(&earlier, 0), json!([ids[76], ids[75]]));
    let time = &ids[3000][..13];
    let same_time = Vec::from_iter(ids.iter().filter(|id| id.starts_with(time)));
    assert_eq!(
        column(
            &client
                .call(&format!("XRANGE app:log {time} {time}"))
                .await?,
            0
        ),
        json!(same_time)
    );

    assert_eq!(client.call("XTRIM app:log MAXLEN ~ 5750").await?, 200);
    assert_eq!(
        client.call("XTRIM app:log MAXLEN ~ 0 LIMIT 150").await?,
        100
    );
    assert_eq!(
        client
            .call(&format!("XTRIM app:log MINID {}", ids[305]))
            .await?,
        5
    );
    let cappers = [1, 2, 3].map(async |broker| {
        connect(cluster, broker)
            .await?
            .add("app:log MAXLEN 7", 1000)
            .await
    });
    try_join_all(cappers).await?;
    assert_eq!(client.call("XLEN app:log").await?, 7);
    Ok(())
}

pub async fn blocked_reads_wake(cluster: &Cluster) -> Result<()> {
    let (mut reader, mut writer) = (connect(cluster, 1).await?, connect(cluster, 2).await?);
    reader
        .send("XREAD BLOCK 0 STREAMS absent later 0 0\nPING")
        .await?;
    let ids = writer.add("later", 1).await?;
    assert_eq!(
        reader.receive().await?,
        json!([["later", [[ids[0], ["a", "b"]]]]])
    );
    assert_eq!(reader.receive().await?, "PONG");
    assert_eq!(
        reader.call("XREAD BLOCK 20 STREAMS later $").await?,
        Value::Null
    );

    reader.send("XREAD COUNT 1 BLOCK 0 STREAMS later $").await?;
    let mut woken = Box::pin(reader.receive());
    // The test cannot see when the reader has resolved `$`.
    let reply = loop {
        writer.call("XADD later * value new").await?;
        if let Some(reply) = futures_util::FutureExt::now_or_never(&mut woken) {
            break reply?;
        }
    };
    drop(woken);
    assert_eq!(reply[0][1][0][1], json!(["value", "new"]));

    writer.call("XGROUP CREATE later g $").await?;
    reader
        .send(&"XREADGROUP GROUP g c BLOCK 0 STREAMS later >\n".repeat(2))
        .await?;
    let ids = writer.add("later", 1).await?;
    assert_eq!(column(&reader.receive().await?[0][1], 0), json!(ids));
    assert_eq!(writer.call("DEL later absent later").await?, 1);
    reader.fails("", "NOGROUP").await?;
    assert_eq!(
        writer.call("XADD later * a b\nXINFO GROUPS later").await?,
        json!([])
    );
    Ok(())
}

pub async fn transactions_add_before_they_acknowledge(cluster: &Cluster) -> Result<()> {
    let mut client = connect(cluster, 3).await?;
    let ids = client
        .call("MULTI\nXADD tx * a 1\nXADD tx:2 * a 1\nXADD tx * a 2\nEXEC")
        .await?;
    let read = client
        .call("MULTI\nXRANGE tx - +\nXREAD BLOCK 0 STREAMS tx $\nXLEN tx:2\nEXEC")
        .await?;
    assert_eq!(
        json!([column(&read[0], 0), read[1], read[2]]),
        json!([[ids[0], ids[2]], null, 1])
    );

    // The topic refuses the job's result, so the job must stay pending.
    run(
        cluster,
        "topic create results --config max.message.bytes=1000",
    )?;
    client
        .call("XGROUP CREATE tx g 0\nXREADGROUP GROUP g c STREAMS tx >")
        .await?;
    let job = ids[0].as_str().unwrap();
    let finish = |result: &str| {
        format!("MULTI\nXACK tx g {job}\nXDEL tx {job}\nXADD results * a {result}\nEXEC")
    };
    let mut failing = connect(cluster, 1).await?;
    failing
        .fails(&finish(&"x".repeat(2000)), "not executed")
        .await?;
    assert_eq!(client.call("XPENDING tx g").await?[0], 2);
    assert_eq!(client.call(&finish("x")).await?, json!([1, 1, "0-1"]));
    assert_eq!(client.call("XPENDING tx g").await?[0], 1);

    // A job that is queued again is deleted only after its copy is stored, and the trim follows both.
    client.call("XADD results * a second").await?;
    let requeue =
        |job: &str| format!("MULTI\nXDEL results 0-2\nXADD results MAXLEN 2 * a {job}\nEXEC");
    connect(cluster, 1)
        .await?
        .fails(&requeue(&"x".repeat(2000)), "not executed")
        .await?;
    assert_eq!(client.call(&requeue("again")).await?, json!([1, "0-3"]));
    assert_eq!(
        column(&client.call("XRANGE results - +").await?, 0),
        json!(["0-1", "0-3"])
    );
    Ok(())
}

pub async fn databases_have_their_own_keys(cluster: &Cluster) -> Result<()> {
    let (mut first, mut second) = (connect(cluster, 1).await?, connect(cluster, 1).await?);
    second
        .call("SELECT 2\nCLIENT SETNAME second\nXADD same * db 2")
        .await?;
    assert_eq!(first.call("EXISTS same").await?, 0);
    assert_eq!(first.call("KEYS *same").await?, json!([]));
    assert_eq!(second.call("KEYS *").await?, json!(["same"]));
    assert_eq!(second.call("DBSIZE").await?, 1);
    assert_eq!(first.call("XLEN redis-db2.same").await?, 1);

    second.send("XREAD BLOCK 0 STREAMS same $").await?;
    wait::until("a blocked client", RECOVERY_TIMEOUT, async || {
        let list = first.call("CLIENT LIST").await?;
        let fields = [" name=second ", " flags=b ", " db=2 ", " cmd=xread "];
        let mut lines = list.as_str().unwrap().lines();
        Ok(lines
            .any(|line| fields.iter().all(|field| line.contains(field)))
            .then_some(()))
    })
    .await
}

pub async fn kafka_topics_are_streams(cluster: &Cluster) -> Result<()> {
    run(
        cluster,
        "topic create wide --partitions 2 --config max.message.bytes=1000",
    )?;
    let mut client = connect(cluster, 2).await?;
    for key in ["wide", "wide#2"] {
        client
            .fails(&format!("XADD {key} * a b"), "'wide#0' to 'wide#1'")
            .await?;
    }
    client
        .send(&format!(
            "XADD wide#1 * a b\nXADD wide#1 * a {:02000}\nXADD wide#1 * a c",
            0
        ))
        .await?;
    assert_eq!(client.receive().await?, "0-1");
    client.fails("", "ERR").await?;
    assert_eq!(client.receive().await?, "0-2");
    let read = client.call("XGROUP CREATE wide#0 g 0\nXGROUP CREATE wide#1 g 0-1\nXREADGROUP GROUP g c STREAMS wide#0 wide#1 > >").await?;
    assert_eq!(read, json!([["wide#1", [["0-2", ["a", "c"]]]]]));
    client.fails("DEL wide#1", "topic delete").await
}

pub async fn operators_move_groups(cluster: &Cluster) -> Result<()> {
    const READ: &str = "XREADGROUP GROUP g c COUNT 2 STREAMS moved >";
    let mut client = connect(cluster, 1).await?;
    client.add("moved", 5).await?;
    let first = client
        .call(&format!("XGROUP CREATE moved g 0\n{READ}"))
        .await?;
    run(cluster, "queue purge redis.moved.g")?;
    assert_eq!(client.call(READ).await?, Value::Null);
    assert_eq!(client.call("XPENDING moved g").await?[0], 2);
    let described = run(cluster, "queue describe redis.moved.g --json")?;
    let described: Value = serde_json::from_str(&described)?;
    let counts = ["depth", "waiting", "in_flight", "workers"].map(|name| described[name].clone());
    assert_eq!(counts, [2, 0, 2, 1]);
    run(cluster, "queue seek redis.moved.g --to earliest")?;
    assert_eq!(client.call("XPENDING moved g").await?[0], 0);
    assert_eq!(client.call(READ).await?, first);
    run(cluster, "queue delete moved")?;
    wait::until("the deletion of the topic", RECOVERY_TIMEOUT, async || {
        Ok((!run(cluster, "topic list")?.contains("moved")).then_some(()))
    })
    .await
}

pub async fn bad_input_is_refused(cluster: &Cluster) -> Result<()> {
    let mut client = connect(cluster, 1).await?;
    for (command, error) in [
        ("SET a b", "ERR unknown command 'SET'"),
        ("XSETID s 1", "ERR unknown command"),
        ("XADD s 1-1 a b", "explicit IDs"),
        ("XADD s * a b c", "wrong number"),
        (&format!("XADD {:0256} * a b", 0), "255 bytes"),
        ("FLUSHDB", "redis.flush.enable"),
        ("SELECT 16", "out of range"),
        ("HELLO 4", "NOPROTO"),
    ] {
        client.fails(command, error).await?;
    }
    client.write(b"*1\r\n$5\r\na\r\n+b\r\n").await?;
    client.fails("", "'a  +b'").await?;
    assert_eq!(client.call("EXISTS s").await?, 0);
    for wire in [
        "*1\r\n$16777217\r\n",
        "*9999999999\r\n",
        "*1\r\n:1\r\n",
        "POST / HTTP/1.1\r\nPING\r\n",
    ] {
        let mut client = connect(cluster, 1).await?;
        client
            .write(format!("XADD s * a b\r\n{wire}").as_bytes())
            .await?;
        client.receive().await?;
        client.fails("", "Protocol error").await?;
        client.fails("", "closed").await?;
    }
    Ok(())
}
