//! The commands and pages that create, change, purge and delete a queue.

use super::queue::Queue;
use super::worker::Worker;
use crate::RECOVERY_TIMEOUT;
use crate::amqp::same;
use anyhow::{Context, Result, ensure};
use serde_json::json;
use tidelog_tests::wait;

pub async fn create(queue: &Queue<'_>) -> Result<()> {
    let preview = async |fields: &str, expected: &str| {
        let path = format!("/ui/new/queue?preview=yes&{fields}");
        queue.shows(&path, &[expected]).await
    };
    if queue.is_declared() {
        preview("name=@", "exists with other settings").await?;
    }
    preview("name=@-new&settings=delay=1", "delay.ms").await?;
    preview(
        "name=@-new&target=%3Cb%3E",
        "&#60;b&#62;&#39; does not exist",
    )
    .await?;
    let page = preview(
        "name=@-new&partitions=2",
        "new topic @-new with 2 partitions",
    )
    .await?;
    queue.refuses("queue describe @-new", "does not exist")?;
    queue.submit(&page, "", &["Created queue @-new."]).await?;
    // A consumer group of the same name does not hide the queue.
    queue.run("group reset-offsets @-new --topic @-new --to earliest --execute")?;
    queue
        .shows("/ui/queues?find=@-new", &[">@-new</a>"])
        .await?;
    let fields = "name=@-some&topic=@&filter=size=1&limit=3&target=@-new&settings=delay.ms=1m";
    let page = preview(fields, "produced to @ from now on").await?;
    queue.submit(&page, "", &["Created queue @-some."]).await?;
    queue.prints("queue describe @-some", "subscribes to @ filter size=1")?;
    // The filter finishes the second record, which must not hide the first.
    queue.run("produce @ small --header size=1")?;
    queue.produce("other").await?;
    same(queue.run("queue peek @-some")?, "small\n")?;
    let settings = "key=@-new setting delay.ms=60000 setting delivery.limit=3";
    queue.prints("queue describe @-some", settings)?;
    queue
        .shows(
            "/ui/queues/@-new/delete",
            &["subscription @-some will lose the target"],
        )
        .await?;
    queue
        .shows("/ui/queues/@-some/delete", &["The topic @ stays"])
        .await
        .map(drop)
}

pub async fn settings(queue: &Queue<'_>) -> Result<()> {
    // Both values allow three deliveries.
    let (own, group) = (("delivery.limit", 2), ("share.delivery.count.limit", 3));
    let ((name, value), (other, _)) = if queue.is_declared() {
        (own, group)
    } else {
        (group, own)
    };
    let page = queue
        .shows(
            "/ui/queues/@/settings",
            &[name, "share.record.lock.duration.ms"],
        )
        .await?;
    ensure!(!page.text.contains(&format!(">{other}<")), "{}", page.text);
    let path = format!("/ui/queues/@/settings/{name}?value=");
    queue.shows(&format!("{path}many"), &["notice bad"]).await?;
    let preview = queue
        .shows(
            &format!("{path}{value}"),
            &[&format!("New</dt><dd>{value}<")],
        )
        .await?;
    queue
        .submit(&preview, "name=@", &[&format!("{name} is set to {value}.")])
        .await?;
    queue.produce("a").await?;
    let mut worker = Worker::start(queue).await?;
    for _ in 0..3 {
        worker.receive().await?;
        worker.release().await?;
    }
    queue.until(json!({"delivery_limit_reached": 1})).await?;
    match queue.is_declared() {
        true => declared_settings(queue, &page.text).await,
        false => queue.refuses("queue alter @ --ttl 1h", "not declared"),
    }
}

async fn declared_settings(queue: &Queue<'_>, page: &str) -> Result<()> {
    queue.refuses(
        "group alter @ --config share.delivery.count.limit=7",
        "delivery.limit",
    )?;
    queue.refuses(
        "group alter @ --config errors.deadletterqueue.topic.name=dlq.@",
        "dead.letter.exchange",
    )?;
    // The console offers every setting that the broker accepts.
    let error = queue
        .cluster
        .failing_command(&["queue", "alter", &queue.name, "-c", "x=1"])?;
    let (_, names) = error
        .split_once("the settings are ")
        .context(error.clone())?;
    for name in names
        .split(", ")
        .filter_map(|name| name.split_whitespace().next())
    {
        ensure!(
            page.contains(&format!("/settings/{name}\"")),
            "the page lacks {name}"
        );
    }
    queue.run("queue alter @ --ttl 2h")?;
    let path = "/ui/queues/@/settings/message.ttl.ms";
    let parts = ["Current</dt><dd>2 hours<", "older than 1 hour"];
    let preview = queue.shows(&format!("{path}?value=1h"), &parts).await?;
    queue.submit(&preview, "", &["Nothing was changed"]).await?;
    queue
        .submit(&preview, "name=@", &["is set to 1 hour."])
        .await?;
    queue.prints("queue describe @", "message.ttl.ms=3600000")?;
    let preview = queue
        .shows(&format!("{path}?reset=yes"), &["not set"])
        .await?;
    queue.submit(&preview, "", &["is reset"]).await?;
    same(
        queue.run("queue describe @")?.contains("message.ttl.ms"),
        false,
    )
}

pub async fn purge(queue: &Queue<'_>) -> Result<()> {
    if !queue.is_declared() {
        queue
            .shows("/ui/queues/@/purge", &["reset its offsets"])
            .await?;
        return queue.refuses("queue purge @", "not declared");
    }
    queue.produce("a b c").await?;
    let mut worker = Worker::start(queue).await?;
    worker.receive().await?;
    let parts = ["2 waiting records of", "keep 1 record in flight"];
    let preview = queue.shows("/ui/queues/@/purge", &parts).await?;
    queue
        .submit(&preview, "name=other", &["Nothing was changed"])
        .await?;
    queue
        .submit(&preview, "name=@", &["Purged 2 records"])
        .await?;
    queue.produce("d").await?;
    queue.prints("queue purge @ --json", r#""records":1"#)?;
    let expected = json!({"depth": 1, "in_flight": 1, "discarded": {"purged": 3}});
    queue.until(expected).await.map(drop)
}

pub async fn delete(queue: &Queue<'_>) -> Result<()> {
    queue.produce("a b").await?;
    queue.run("queue take @")?;
    let effect: &[&str] = match queue.is_declared() {
        true => &["1 unfinished record", "will be permanently deleted"],
        false => &["Its offsets in 1 partition of @", "Type the queue name"],
    };
    let preview = queue.shows("/ui/queues/@/delete", effect).await?;
    queue
        .submit(&preview, "name=other", &["Nothing was"])
        .await?;
    queue
        .submit(&preview, "name=@", &["Deleted queue @."])
        .await?;
    until_gone(queue).await?;

    queue.create().await?;
    if queue.is_declared() {
        queue
            .submit(&preview, "name=@", &["@ was recreated"])
            .await?;
    }
    // Only the topic of a plain share group is older than its queue, and has stayed.
    let depth = if queue.is_declared() { 0 } else { 2 };
    queue
        .until(json!({"depth": depth, "acknowledged": 0}))
        .await?;
    queue.prints("queue delete @", "deleted queue @")?;
    until_gone(queue).await
}

async fn until_gone(queue: &Queue<'_>) -> Result<()> {
    wait::until("the queue is gone", RECOVERY_TIMEOUT, async || {
        queue.refuses("queue describe @", "does not exist")?;
        let page = queue.browser().get(&queue.expand("/ui/queues/@")).await?;
        same(page.status, 404).map(Some)
    })
    .await
}
