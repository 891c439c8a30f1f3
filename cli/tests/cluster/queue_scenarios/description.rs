//! What the commands and the console say about a queue.

use super::queue::{Kind, Queue};
use super::worker::Worker;
use crate::RECOVERY_TIMEOUT;
use crate::amqp::same;
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tidelog_tests::wait;
use tidelog_values::clock::now_ms;

pub async fn numbers(queue: &Queue<'_>) -> Result<()> {
    queue.produce("a b c d").await?;
    queue
        .until(json!({"depth": 4, "waiting": 4, "acknowledged": 0}))
        .await?;
    let mut worker = Worker::start(queue).await?;
    worker.receive().await?;
    worker.acknowledge().await?;
    let received_ms = now_ms();
    worker.receive().await?;
    // A client of SQS is not connected between its requests.
    let workers = u8::from(queue.kind != Kind::Sqs);
    let described = queue
        .until(json!({"workers": workers, "depth": 3, "in_flight": 1}))
        .await?;
    ensure!(described["oldest_ms"].is_i64(), "{described}");
    let held = &described["partitions"][0]["records"][0];
    match queue.kind {
        Kind::Plain | Kind::Kafka => same(&held["member"], "worker")?,
        Kind::Amqp => same(&held["until_ms"], &Value::Null)?,
        // The visibility timeout is ten minutes.
        Kind::Sqs => ensure!(
            held["until_ms"].as_i64() > Some(received_ms + 590_000),
            "{held}"
        ),
    }
    let summary = format!(
        "queue @ workers {workers} depth 3 waiting 2 in flight 1 released 0 acknowledged 1 \
         rejected 0 exhausted 0 dead letters 0"
    );
    queue.prints("queue describe @", &summary)?;
    until_listed(queue, &format!("@ {workers} 3 2 1")).await?;
    same(queue.run("queue peek @")?, "c\nd\n")?;

    let row = [
        &format!("Workers\">{workers}<"),
        "Depth\">3<",
        "Waiting\">2<",
        "flight\">1<",
    ];
    queue.shows("/ui/queues?find=@", &row).await?;
    let workers = format!("{workers} worker");
    let figures = [
        &workers,
        "Depth</dt><dd>3<",
        "Waiting</dt><dd>2<",
        "In flight</dt><dd>1<",
        "Acknowledged</dt><dd>1<",
        "Dead letters</a></dt><dd>0<",
        "@/settings",
    ];
    let page = queue.shows("/ui/queues/@", &figures).await?;
    same(
        page.text.contains("available again"),
        queue.kind != Kind::Amqp,
    )?;
    queue
        .shows("/ui/queues/@/next", &["@ 0:2", "@ 0:3"])
        .await?;
    queue
        .shows("/ui/topics/@/groups", &["/ui/queues/@", &workers, ">3<"])
        .await?;
    worker.release_and_stop().await?;
    idle_numbers(queue).await
}

/// Checks the queue that [`numbers`] has left.
pub async fn idle_numbers(queue: &Queue<'_>) -> Result<()> {
    queue
        .until(json!({"workers": 0, "waiting": 3, "released": 1, "acknowledged": 1}))
        .await?;
    let figures = ["Waiting</dt><dd>3<", "Acknowledged</dt><dd>1<"];
    queue.shows("/ui/queues/@", &figures).await.map(drop)
}

/// The list is incomplete while the new topic of another scenario has no leader.
async fn until_listed(queue: &Queue<'_>, row: &str) -> Result<()> {
    wait::until(row, RECOVERY_TIMEOUT, async || {
        queue.prints("queue list", row).map(Some)
    })
    .await
}

pub async fn topic_deletion(queue: &Queue<'_>) -> Result<()> {
    queue.produce("a").await?;
    queue.run("queue create @-copy --topic @")?;
    queue.produce("b").await?;
    let (reader, deleted) = match queue.is_declared() {
        true => (
            "@ will be deleted, and up to 2 unfinished records",
            "deleted queue @ with topic @ ",
        ),
        false => ("The share group @, which has", ""),
    };
    let preview = [
        reader,
        "@-copy will be deleted, and up to 1 unfinished record",
    ];
    queue.shows("/ui/topics/@/delete", &preview).await?;
    let page = queue
        .shows("/ui/topics?find=@", &["1 subscription"])
        .await?;
    same(page.text.contains(">queue<"), queue.is_declared())?;
    let output = format!("deleted topic @ {deleted}deleted subscription @-copy with topic @");
    queue.prints("topic delete @", &output)?;
    if queue.is_declared() {
        queue.prints(
            "topic delete @-failed --json",
            r#""queues":["@-failed"],"subscriptions":[]"#,
        )?;
    }
    queue.refuses("queue describe @-copy", "does not exist")
}
