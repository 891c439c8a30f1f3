//! Runs the client's examples as they were released. The present ones, which may differ by now, have
//! checks of their own in the client's suite.

use super::ground::{create, fresh, read_committed, topic, value, write, write_records};
use anyhow::{Result, anyhow, ensure};
use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use tidelog_client::{Record, Verdict};
use tokio::sync::watch;

macro_rules! example {
    ($name:ident, $path:literal) => {
        #[expect(dead_code, reason = "its main is not called")]
        #[path = $path]
        mod $name;
    };
}

example!(produce_example, "examples/produce.rs");
example!(consume_example, "examples/consume.rs");
example!(group_example, "examples/group.rs");
example!(exactly_once_example, "examples/exactly_once.rs");
example!(outbox_example, "examples/outbox.rs");
example!(saga_example, "examples/saga.rs");
example!(request_reply_example, "examples/request_reply.rs");
example!(event_sourcing_example, "examples/event_sourcing.rs");
example!(retry_dlq_example, "examples/retry_dlq.rs");
example!(admin_example, "examples/admin.rs");
example!(queue_example, "examples/queue.rs");

/// Runs an example to completion on its own thread, because the errors that examples return are not
/// `Send`.
async fn run<T: Send + 'static>(
    example: impl AsyncFnOnce() -> Result<T, Box<dyn Error>> + Send + 'static,
) -> Result<T> {
    let runtime = tokio::runtime::Handle::current();
    let running = tokio::task::spawn_blocking(move || {
        let result = runtime.block_on(example());
        result.map_err(|error| anyhow!("{error}"))
    });
    running.await?
}

pub async fn released_produce_and_consume(bootstrap: &str) -> Result<()> {
    let (servers, topic) = (bootstrap.to_owned(), topic(bootstrap, "example", 3).await?);
    let (written, mut read) = run(async move || {
        let written = produce_example::run(&servers, &topic, 200).await?;
        Ok((written, consume_example::run(&servers, &topic).await?))
    })
    .await?;
    read.sort_by_key(|value| value.parse::<u32>().unwrap_or(u32::MAX));
    let expected: Vec<_> = (0..200).map(|n: u32| n.to_string()).collect();
    ensure!(written == 200 && read == expected, "{written}, {read:?}");
    Ok(())
}

/// Collects what an example reports.
#[derive(Clone)]
struct Reports<T>(Arc<watch::Sender<Vec<T>>>);

impl<T: Clone> Reports<T> {
    fn new() -> Reports<T> {
        Reports(Arc::new(watch::Sender::new(Vec::new())))
    }

    fn push(&self, report: T) {
        self.0.send_modify(|reports| reports.push(report));
    }

    async fn reach(&self, count: usize) {
        // The sender outlives the wait, which therefore cannot fail.
        let _ = self
            .0
            .subscribe()
            .wait_for(|reports| reports.len() >= count)
            .await;
    }

    fn all(&self) -> Vec<T> {
        self.0.borrow().clone()
    }
}

pub async fn released_group(bootstrap: &str) -> Result<()> {
    let servers = bootstrap.to_owned();
    let topic = topic(bootstrap, "example-group", 2).await?;
    write(bootstrap, &topic, 2, 0..20).await?;
    let mut read = run(async move || {
        let read = Reports::new();
        for count in [12, 20] {
            let process = |value: &str| read.push(value.to_owned());
            group_example::run(&servers, &topic, process, read.reach(count)).await?;
        }
        Ok(read.all())
    })
    .await?;
    read.sort_by_key(|value| value.parse::<u32>().unwrap_or(u32::MAX));
    let expected: Vec<_> = (0..20).map(|n: u32| n.to_string()).collect();
    ensure!(read == expected, "{read:?}");
    Ok(())
}

pub async fn released_exactly_once(bootstrap: &str) -> Result<()> {
    let servers = bootstrap.to_owned();
    let input = topic(bootstrap, "example-once", 2).await?;
    let output = topic(bootstrap, "example-doubles", 2).await?;
    write(bootstrap, &input, 2, 0..40).await?;
    let records = run(async move || {
        let stop = read_committed(&servers, &output, 40);
        exactly_once_example::run(&servers, (&input, &output), "first", stop).await?;
        Ok(read_committed(&servers, &output, 0).await?)
    })
    .await?;
    let mut read: Vec<_> = records.iter().map(value).collect();
    read.sort_by_key(|value| value.parse::<u32>().unwrap_or(u32::MAX));
    let expected: Vec<_> = (0..40).map(|n: u32| (2 * n).to_string()).collect();
    ensure!(read == expected, "{read:?}");
    Ok(())
}

/// The second run finds no event marked as sent, as after a crash.
pub async fn released_outbox(bootstrap: &str) -> Result<()> {
    const EVENTS: [&str; 3] = ["order-1 created", "order-1 paid", "order-1 shipped"];
    let servers = bootstrap.to_owned();
    let topic = topic(bootstrap, "example-outbox", 1).await?;
    let (seen, written) = run(async move || {
        let mut seen = Vec::new();
        for count in [2, 3] {
            let directory = tempfile::tempdir()?;
            std::fs::write(
                directory.path().join("events"),
                EVENTS[..count].join("\n") + "\n",
            )?;
            let events = Reports::new();
            let process = |event: &str| events.push(event.to_owned());
            let outbox = (directory.path(), topic.as_str());
            outbox_example::run(&servers, outbox, process, events.reach(count)).await?;
            seen = events.all();
        }
        Ok((seen, read_committed(&servers, &topic, 0).await?.len()))
    })
    .await?;
    ensure!(
        seen == EVENTS && written == 5,
        "{seen:?} of {written} records"
    );
    Ok(())
}

pub async fn released_saga(bootstrap: &str) -> Result<()> {
    let servers = bootstrap.to_owned();
    let topic = topic(bootstrap, "example-saga", 2).await?;
    let orders = ["plain", "rare"].map(|order| Record::new(&*topic, "ordered").with_key(order));
    write_records(bootstrap, orders).await?;
    let records = run(async move || {
        saga_example::run(
            &servers,
            &topic,
            "first",
            read_committed(&servers, &topic, 7),
        )
        .await?;
        Ok(read_committed(&servers, &topic, 0).await?)
    })
    .await?;
    let events = |order: &str| {
        let of_order = records
            .iter()
            .filter(|r| r.key.as_deref() == Some(order.as_bytes()));
        of_order.map(value).collect::<Vec<_>>()
    };
    let (plain, rare) = (events("plain"), events("rare"));
    ensure!(plain == ["ordered", "paid", "reserved"], "{plain:?}");
    ensure!(
        rare == ["ordered", "paid", "out-of-stock", "refunded"],
        "{rare:?}"
    );
    Ok(())
}

pub async fn released_request_reply(bootstrap: &str) -> Result<()> {
    let servers = bootstrap.to_owned();
    let requests = topic(bootstrap, "example-requests", 2).await?;
    let replies = topic(bootstrap, "example-replies", 1).await?;
    let responses =
        run(async move || request_reply_example::run(&servers, &requests, &replies).await);
    let responses = responses.await?;
    ensure!(responses == ["TIDE", "LOG", "EBB"], "{responses:?}");
    Ok(())
}

pub async fn released_event_sourcing(bootstrap: &str) -> Result<()> {
    let (servers, topic) = (bootstrap.to_owned(), fresh("example-accounts"));
    let accounts = run(async move || event_sourcing_example::run(&servers, &topic).await).await?;
    ensure!(
        accounts.balances["ann"] == 155 && accounts.balances["bob"] == -55,
        "{accounts:?}"
    );
    ensure!(accounts.replayed == 1, "{accounts:?}");
    Ok(())
}

pub async fn released_retry_dlq(bootstrap: &str) -> Result<()> {
    let servers = bootstrap.to_owned();
    let topic = topic(bootstrap, "example-tasks", 1).await?;
    let dead_letters = format!("{topic}.dlq");
    create(bootstrap, &format!("{topic}.retry.1"), 1).await?;
    create(bootstrap, &dead_letters, 1).await?;
    let tasks = ["a 0", "b 1", "c 3", "d 6"].map(|task| Record::new(&*topic, task));
    write_records(bootstrap, tasks).await?;
    let name = topic.clone();
    let (done, dead_letters) = run(async move || {
        let done = Reports::new();
        let report = |task: &str, attempts| done.push(format!("{task}: {attempts}"));
        let stop = read_committed(&servers, &dead_letters, 1);
        retry_dlq_example::run(&servers, &topic, report, stop).await?;
        Ok((
            done.all(),
            read_committed(&servers, &dead_letters, 1).await?,
        ))
    })
    .await?;
    ensure!(done == ["a 0: 1", "b 1: 2", "c 3: 4"], "{done:?}");
    let headers = dead_letters[0].headers.iter().map(|header| {
        let value = header.value.as_deref().unwrap_or_default();
        (header.key.as_str(), String::from_utf8_lossy(value))
    });
    let headers: BTreeMap<_, _> = headers.collect();
    ensure!(
        headers["dlq.topic"] == name && headers["dlq.offset"] == "3",
        "{headers:?}"
    );
    ensure!(headers["dlq.reason"] == "attempt 6 failed", "{headers:?}");
    Ok(())
}

pub async fn released_queue(bootstrap: &str) -> Result<()> {
    let servers = bootstrap.to_owned();
    let topic = topic(bootstrap, "example-images", 2).await?;
    let jobs = ["small", "large", "text", "tiny"].map(|image| Record::new(&*topic, image));
    write_records(bootstrap, jobs).await?;
    let mut outcome = run(async move || {
        let finished = Reports::new();
        let reports = finished.clone();
        let report = move |image: &str, verdict, deliveries| {
            reports.push((image.to_owned(), verdict, deliveries));
        };
        queue_example::run(&servers, &topic, report, finished.reach(4)).await?;
        Ok(finished.all())
    })
    .await?;
    outcome.sort_by(|a, b| a.0.cmp(&b.0));
    let expected = [
        ("large", Verdict::Done, 2),
        ("small", Verdict::Done, 1),
        ("text", Verdict::Reject, 1),
        ("tiny", Verdict::Done, 1),
    ];
    let expected = expected.map(|(image, verdict, count)| (image.to_owned(), verdict, count));
    ensure!(outcome == expected, "{outcome:?}");
    Ok(())
}

pub async fn released_admin(bootstrap: &str) -> Result<()> {
    let (servers, topic) = (bootstrap.to_owned(), fresh("example-admin"));
    let (partitions, retention) =
        run(async move || admin_example::run(&servers, &topic).await).await?;
    ensure!(
        partitions == 4 && retention.as_deref() == Some("3600000"),
        "{retention:?}"
    );
    Ok(())
}
