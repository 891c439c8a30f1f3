//! Any broker's console can read, search, tail and produce the messages of all brokers.

use super::RECOVERY_TIMEOUT;
use anyhow::{Result, ensure};
use std::time::Duration;
use tidelog_client::{Producer, ProducerConfig, Record};
use tidelog_tests::browser::{Browser, Page};
use tidelog_tests::client_suite::ground::{client, create};
use tidelog_tests::{Cluster, ClusterOptions, wait};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Larger than one message between brokers.
const LARGE: usize = 3 << 20;

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn any_broker_reads_and_writes_messages_of_any_size_and_leader() -> Result<()> {
    let cluster = Cluster::start_with(ClusterOptions {
        settings: vec![("message.max.bytes".into(), (2 * LARGE).to_string())],
        ..ClusterOptions::default()
    })
    .await?;
    let address = &cluster.bootstrap();
    // Each broker leads one of the topic's partitions.
    create(address, "orders", 3).await?;
    let config = ProducerConfig::default().with_batch_bytes(2 * LARGE);
    let producer = Producer::new(client(address), config).await?;
    for partition in 0..3 {
        let large = format!("large-{partition}{}", "x".repeat(LARGE - 7));
        let record = Record::new("orders", large).with_partition(partition);
        producer.send(record).await?.await?;
    }
    let mut browser = Browser::new(cluster.broker(1).http);
    let page = browser.get("/ui/topics/orders").await?;
    page.has(&["large-0x", "large-1x", "large-2x", "text, 3 MiB"])?;
    ensure!(page.text.len() < 20_000, "{} bytes", page.text.len());
    for partition in 0..3 {
        let location = format!("partition={partition}&offset=0");
        let message = "/ui/topics/orders/message";
        let page = load_page(&mut browser, &format!("{message}?{location}")).await?;
        page.has(&["Download it to see the full content"])?;
        ensure!(page.text.len() < 100_000, "{} bytes", page.text.len());
        let all = load_page(&mut browser, &format!("{message}/value?{location}")).await?;
        ensure!(all.text.len() == LARGE, "{} bytes", all.text.len());
    }
    write_and_find(&mut browser).await?;
    watch(&cluster, &producer).await
}

/// Retries a page until it loads, because a leader on a busy machine may not respond in time.
async fn load_page(browser: &mut Browser, location: &str) -> Result<Page> {
    wait::until(location, RECOVERY_TIMEOUT, async || {
        let page = browser.get(location).await?;
        Ok((page.status == 200).then_some(page))
    })
    .await
}

/// Follows a search until it has covered the whole range, and returns the concatenated pages.
async fn search(browser: &mut Browser, request: &str) -> Result<String> {
    let mut next = format!("/ui/topics/orders/search?{request}");
    let mut found = String::new();
    wait::until("the end of a search", RECOVERY_TIMEOUT, async || {
        let page = browser.get(&next).await?;
        page.has(&["</html>"])?;
        found += &page.text;
        let rest = page.text.split("class=\"button main\" href=\"").nth(1);
        if let Some((rest, _)) = rest.and_then(|rest| rest.split_once('"')) {
            next = rest.replace("&#38;", "&");
        }
        Ok(page
            .text
            .contains("in the range were searched")
            .then_some(()))
    })
    .await?;
    Ok(found)
}

async fn write_and_find(browser: &mut Browser) -> Result<()> {
    let produce = "/ui/topics/orders/produce";
    let form =
        "key=ann&value=%7B%22user%22%3A%7B%22id%22%3A17%7D%7D&headers=a%3A+%3Ci%3E&partition=1";
    let written = browser.post(produce, form).await?;
    written.has(&["Written to partition 1 at offset 1.", "&#60;i&#62;"])?;
    let again = browser
        .get(&format!("{produce}?partition=1&offset=1"))
        .await?;
    again.has(&["value=\"ann\"", "a: &#60;i&#62;"])?;
    let rejected = browser
        .post(produce, "value_kind=hex&value=0&partition=1")
        .await?;
    rejected.has(&["Nothing was written: the value is not valid hex"])?;
    let tombstone = browser
        .post(produce, "key=ann&value_kind=none&partition=1")
        .await?;
    tombstone.has(&["This is a tombstone"])?;

    let found = search(browser, "find=user.id+%3D+17&kind=json").await?;
    ensure!(found.contains("offset=1\">1</a>"), "{found}");
    let found = search(browser, "find=user.id+%3E%3D+16.5&kind=json").await?;
    ensure!(found.contains("offset=1\">1</a>"), "{found}");
    let found = search(browser, "find=large-%5B12%5D&kind=pattern&order=oldest").await?;
    for hit in ["<mark>large-1</mark>", "<mark>large-2</mark>"] {
        ensure!(found.contains(hit), "{hit} is not in {found}");
    }
    ensure!(!found.contains("<mark>large-0"), "{found}");
    let later = browser.get("/ui/topics/orders?partition=1&from=1").await?;
    later.has(&["tombstone", "ann"])?;
    ensure!(!later.text.contains("large"), "{}", later.text);
    let wrong = browser.get("/ui/topics/orders?from=soon").await?;
    wrong.has(&["Invalid position “soon”"])
}

/// Opens the event stream that the page's script uses, and produces until a message arrives.
async fn watch(cluster: &Cluster, producer: &Producer) -> Result<()> {
    let address = cluster.broker(1).http;
    let mut stream = TcpStream::connect(address).await?;
    let request = format!("GET /ui/topics/orders/tail/events HTTP/1.1\r\nHost: {address}\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut received = Vec::new();
    wait::until("a message on the page", RECOVERY_TIMEOUT, async || {
        let record = Record::new("orders", "live").with_partition(2);
        producer.send(record).await?.await?;
        let read = stream.read_buf(&mut received);
        let _ = tokio::time::timeout(Duration::from_millis(100), read).await;
        let text = String::from_utf8_lossy(&received);
        Ok(text.contains("\"value\":\"live\"").then_some(()))
    })
    .await
}
