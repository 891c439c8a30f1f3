//! Request and reply over two topics. The caller sets a reply topic and a correlation id, which the
//! server copies to its reply.
//!
//! `cargo run -p tidelog-client --example request_reply -- localhost:9092`

use std::error::Error;
use tidelog_client::{
    ClientConfig, Consumer, ConsumerConfig, ConsumerRecord, GroupConfig, Producer, ProducerConfig,
    Record, StartPosition,
};

fn header(record: &ConsumerRecord, key: &str) -> Option<String> {
    let header = record.headers.iter().find(|h| h.key == key)?;
    String::from_utf8(header.value.as_deref()?.to_vec()).ok()
}

/// Replies to `count` requests with their text in upper case.
async fn serve(client: ClientConfig, requests: &str, count: usize) -> tidelog_client::Result<()> {
    let config = ConsumerConfig::group(GroupConfig::new(format!("{requests}-servers")));
    let mut consumer = Consumer::new(client.clone(), config).await?;
    consumer.subscribe([requests]).await?;
    let producer = Producer::new(client, ProducerConfig::default()).await?;
    for _ in 0..count {
        let request = consumer.next_record().await?;
        let (Some(to), Some(id)) = (
            header(&request, "reply-to"),
            header(&request, "correlation-id"),
        ) else {
            continue;
        };
        let text =
            String::from_utf8_lossy(request.value.as_deref().unwrap_or_default()).to_uppercase();
        let reply = Record::new(to, text).with_header("correlation-id", id);
        producer.send(reply).await?.await?;
    }
    consumer.close().await
}

/// Sends one request per word, and returns the replies in the same order.
async fn call(
    client: ClientConfig,
    requests: &str,
    replies: &str,
    words: &[&str],
) -> tidelog_client::Result<Vec<String>> {
    // Read the reply topic from its current end.
    let mut consumer = Consumer::new(client.clone(), ConsumerConfig::default()).await?;
    let position = (replies.to_owned(), 0, StartPosition::Latest);
    let end = consumer.offsets([position]).await?[0].2;
    consumer
        .assign([(replies, 0, StartPosition::Offset(end))])
        .await?;
    let producer = Producer::new(client, ProducerConfig::default()).await?;
    for (id, word) in words.iter().enumerate() {
        let request = Record::new(requests, word.to_string())
            .with_header("reply-to", replies.to_owned())
            .with_header("correlation-id", id.to_string());
        producer.send(request).await?;
    }
    producer.flush().await?;
    let mut responses = vec![String::new(); words.len()];
    let mut open = words.len();
    while open > 0 {
        let reply = consumer.next_record().await?;
        let id = header(&reply, "correlation-id").and_then(|id| id.parse::<usize>().ok());
        if let Some(response) = id.and_then(|id| responses.get_mut(id)) {
            *response = String::from_utf8_lossy(&reply.value.unwrap_or_default()).into_owned();
            open -= 1;
        }
    }
    Ok(responses)
}

/// Runs the server and the caller. The topics must exist.
pub async fn run(
    bootstrap: &str,
    requests: &str,
    replies: &str,
) -> Result<Vec<String>, Box<dyn Error>> {
    let client = ClientConfig::new(bootstrap);
    let words = ["tide", "log", "ebb"];
    let (served, responses) = futures_util::join!(
        serve(client.clone(), requests, words.len()),
        call(client.clone(), requests, replies, &words),
    );
    served?;
    Ok(responses?)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let bootstrap = std::env::args()
        .nth(1)
        .unwrap_or_else(|| "localhost:9092".to_owned());
    println!("{:?}", run(&bootstrap, "requests", "replies").await?);
    Ok(())
}
