//! The commands and pages that send, take, replay and redrive records.

use super::queue::Queue;
use super::worker::Worker;
use crate::amqp::same;
use anyhow::Result;
use serde_json::json;

pub async fn take(queue: &Queue<'_>) -> Result<()> {
    queue.produce("a b c d").await?;
    same(queue.run("queue take @ --release")?, "a\n")?;
    same(queue.run("queue take @")?, "a\n")?;
    same(queue.run("queue take @ --reject")?, "b\n")?;
    // No command has used up a delivery of a record that it has not printed.
    let expected = json!({
        "depth": 2, "acknowledged": 1, "rejected": 1, "delivery_limit_reached": 0, "dead_letters": 1,
    });
    queue.until(expected).await?;
    same(queue.run("queue take @ --release")?, "c\n")?;
    same(queue.run("queue take @ -n 2")?, "c\nd\n")
}

/// Fails both deliveries of the queue's only record, which becomes dead letter number `total`.
async fn exhaust(queue: &Queue<'_>, total: u32) -> Result<()> {
    let mut worker = Worker::start(queue).await?;
    worker.receive().await?;
    worker.release().await?;
    worker.receive().await?;
    worker.release_and_stop().await?;
    let expected = json!({"depth": 0, "delivery_limit_reached": total, "dead_letters": total});
    queue.until(expected).await?;
    queue
        .shows("/ui/queues/@", &["Dead letters</a></dt><dd>1<"])
        .await
        .map(drop)
}

pub async fn redrive(queue: &Queue<'_>) -> Result<()> {
    queue.produce("poison").await?;
    exhaust(queue, 1).await?;
    queue.prints("queue redrive @", "add --execute to redrive 1")?;
    queue.run("queue redrive @ --execute")?;
    queue.prints("queue redrive @", "no dead letters")?;
    queue.until(json!({"depth": 1})).await?;

    exhaust(queue, 2).await?;
    queue
        .shows("/ui/queues/@/letters", &[r#"name="letter""#])
        .await?;
    let preview = queue
        .shows("/ui/queues/@/letters/back?all=yes", &["Redrive 1 record?"])
        .await?;
    queue.submit(&preview, "", &["Redrove 1 record."]).await?;
    same(queue.run("queue take @")?, "poison\n")?;
    queue.until(json!({"depth": 0})).await.map(drop)
}

pub async fn send_and_seek(queue: &Queue<'_>) -> Result<()> {
    let steps = [
        ("queue send @ a b", json!({"waiting": 2})),
        ("queue snapshot @ @-saved", json!({"waiting": 2})),
        ("queue seek @ --to latest", json!({"waiting": 0})),
    ];
    if !queue.is_declared() {
        return steps
            .iter()
            .try_for_each(|(line, _)| queue.refuses(line, "not declared"));
    }
    for (line, expected) in steps {
        queue.run(line)?;
        queue.until(expected).await?;
    }
    queue.run("queue send @ later --delay 1h")?;
    queue.until(json!({"waiting": 1, "delayed": 1})).await?;
    queue.run("queue seek @ --to-snapshot @-saved")?;
    queue.until(json!({"waiting": 3})).await.map(drop)
}
